#![no_main]

// The property tests cover the plain types.
libfuzzer_sys::fuzz_target!(init: celeriac_amqp::use_python_types(), |data: &[u8]| {
    celeriac_amqp::fuzz_frames(data);
});
