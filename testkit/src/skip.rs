//! Tests that cannot run on this machine. Rust's test harness has no such outcome.

use std::io::{self, Write};
use std::thread;

/// How the line of a skipped test starts. The name of the test follows, then `: ` and the reason.
pub const SKIPPED: &str = "skipped ";

/// Reports the calling test as skipped; the test then returns. `cargo xtask test` does not count it as passed.
pub fn skip(reason: &str) {
    let line = format!("\n{SKIPPED}{}: {reason}\n", thread::current().name().unwrap_or("a test"));
    // The harness would hide `eprintln!`. One write keeps other threads out of the line.
    let _ = io::stderr().write_all(line.as_bytes());
}
