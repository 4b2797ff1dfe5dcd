#![no_main]

// Its crate would bring the whole worker into this build, so this program stands in for it.
extern crate self as celeriac_python;

#[path = "../../crates/python/src/host"]
#[allow(dead_code, reason = "the rest of its crate uses more of it")]
pub mod host {
    pub mod marshal;
}
#[path = "../src/marshal.rs"]
mod marshal;

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    marshal::read(data);
});
