//! What a running worker prints. Like the log, it goes through the spool `OUTPUT`, a queue that keeps a stalled reader
//! of the output from blocking the worker.

use std::io::{self, Write};
use std::sync::{Arc, Once};

use celeriac_worker::spool::{Destination, OUTPUT};

/// A standard stream.
#[derive(Debug, Clone, Copy)]
pub enum Output {
    /// Standard output.
    Stdout,
    /// Standard error.
    Stderr,
}

impl Output {
    /// Prints a line.
    pub fn print(self, line: &str) {
        OUTPUT.write(&Arc::new(self), format!("{line}\n"));
    }

    /// Prints a line before an exit, and waits for that unless the reader has stalled.
    pub fn print_last(self, line: &str) {
        self.print(line);
        OUTPUT.flush();
    }
}

impl Destination for Output {
    fn write(&self, text: &str) {
        // There is nowhere to report an error.
        let _ = match self {
            Output::Stdout => io::stdout().write_all(text.as_bytes()),
            Output::Stderr => io::stderr().write_all(text.as_bytes()),
        };
    }

    fn dropped(&self, count: u64) {
        self.write(&(dropped_lines(count) + "\n"));
    }
}

pub(super) fn dropped_lines(count: u64) -> String {
    format!("The log has stalled: {count} lines were dropped")
}

/// Installs a panic hook that first waits for the queued lines, so that the panic's message comes after them. If the
/// reader is too slow, the message is queued too, because printing it directly could block.
pub(super) fn catch_up_before_panics() {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let print = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            if cfg!(panic = "abort") {
                OUTPUT.flush()
            } else {
                OUTPUT.catch_up()
            }
            if OUTPUT.is_behind() { Output::Stderr.print(&panic.to_string()) } else { print(panic) }
        }));
    });
}
