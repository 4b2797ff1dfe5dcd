//! What the commands share: their output, and their end at a signal.

use std::cell::Cell;
use std::io::Write;
use std::time::Duration;

use celeriac::cli::parts::{Align, align_columns, escape_controls};

use crate::error::Error;
use crate::text::cut;

/// How long an interrupted command may take to finish its current tasks, and to give the others back.
const STOP_GRACE: Duration = Duration::from_secs(3);

/// Runs `work`, whose flag is set at `stop`. Returns `None` if the work has not ended within the grace period after that.
pub(crate) async fn until_stopped<T>(
    stop: impl Future<Output = ()>,
    work: impl AsyncFnOnce(&Cell<bool>) -> T,
) -> Option<T> {
    let is_stopping = Cell::new(false);
    let interrupted = async {
        stop.await;
        is_stopping.set(true);
        tokio::time::sleep(STOP_GRACE).await;
    };
    tokio::select! {
        done = work(&is_stopping) => Some(done),
        () = interrupted => None,
    }
}

/// Writes rows in aligned columns.
pub(crate) fn table(rows: Vec<Vec<String>>, out: &mut Vec<u8>) -> Result<(), Error> {
    let rows: Vec<Vec<_>> =
        rows.iter().map(|row| row.iter().map(|cell| printable(&cut(cell, 100), false)).collect()).collect();
    Ok(align_columns(&rows, Align::Left, usize::MAX).iter().try_for_each(|line| writeln!(out, "{line}"))?)
}

pub(crate) fn json(value: &impl serde::Serialize, out: &mut Vec<u8>) -> Result<(), Error> {
    serde_json::to_writer(&mut *out, value).map_err(std::io::Error::from)?;
    Ok(writeln!(out)?)
}

/// Keeps text from tasks from controlling the terminal.
pub(crate) fn printable(text: &str, has_lines: bool) -> String {
    escape_controls(text, if has_lines { &['\n'] } else { &[] }).into_owned()
}
