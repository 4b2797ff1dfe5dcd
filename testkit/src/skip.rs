//! Tests that cannot run on this machine. Rust's test harness has no such outcome.

use std::env;
use std::fs::File;
use std::io::Write;

/// The variable that names the file in which `cargo xtask test` collects the reasons, a line for each test.
pub const SKIPPED: &str = "CELERIAC_TEST_SKIPPED";

/// Reports the calling test as skipped; the test then returns.
///
/// # Panics
/// When the file cannot be written.
pub fn skip(reason: &str) {
    eprintln!("skipped: {reason}");
    if let Some(path) = env::var_os(SKIPPED) {
        let mut file = File::options().append(true).create(true).open(path).expect(SKIPPED);
        file.write_all(format!("{reason}\n").as_bytes()).expect(SKIPPED);
    }
}
