//! Writes the output of the commands.

use std::io::Write;

use crate::error::Error;
use crate::text::cut;

/// Writes rows in aligned columns.
pub fn table(rows: Vec<Vec<String>>, out: &mut Vec<u8>) -> Result<(), Error> {
    let rows: Vec<Vec<_>> =
        rows.iter().map(|row| row.iter().map(|cell| printable(&cut(cell, 100), false)).collect()).collect();
    let width = |column: usize| rows.iter().filter_map(|row| Some(row.get(column)?.chars().count())).max();
    let widths: Vec<_> = (0..).map_while(width).collect();
    for row in &rows {
        let cells: Vec<_> = row.iter().zip(&widths).map(|(cell, width)| format!("{cell:width$}")).collect();
        writeln!(out, "{}", cells.join("  ").trim_end())?;
    }
    Ok(())
}

pub fn json(value: &impl serde::Serialize, out: &mut Vec<u8>) -> Result<(), Error> {
    serde_json::to_writer(&mut *out, value).map_err(std::io::Error::from)?;
    Ok(writeln!(out)?)
}

/// Keeps text from tasks from controlling the terminal.
pub fn printable(text: &str, has_lines: bool) -> String {
    let is_plain = |character: char| !character.is_control() || has_lines && character == '\n';
    text.chars()
        .map(|one| if is_plain(one) { one.to_string() } else { one.escape_default().to_string() })
        .collect()
}
