//! The task `similar` of the Django project in this folder, in Rust.

use std::process::ExitCode;

/// The pairs of names that differ by at most `limit` letters.
#[celeriac::task(name = "catalog.tasks.similar")]
fn similar(names: Vec<String>, limit: usize) -> Vec<(String, String)> {
    let mut pairs = Vec::new();
    for (index, one) in names.iter().enumerate() {
        let others = names[index + 1..].iter().filter(|other| distance(one, other) <= limit);
        pairs.extend(others.map(|other| (one.clone(), other.clone())));
    }
    pairs
}

/// The number of letters to insert, delete or replace.
fn distance(one: &str, other: &str) -> usize {
    let mut row: Vec<_> = (0..=other.chars().count()).collect();
    for (index, letter) in one.chars().enumerate() {
        let mut diagonal = std::mem::replace(&mut row[0], index + 1);
        for (column, theirs) in (1..).zip(other.chars()) {
            let best =
                (diagonal + usize::from(letter != theirs)).min(row[column] + 1).min(row[column - 1] + 1);
            diagonal = std::mem::replace(&mut row[column], best);
        }
    }
    row[row.len() - 1]
}

fn main() -> Result<ExitCode, celeriac::ConfigError> {
    Ok(celeriac::cli::main(celeriac::App::builder("catalog-rust").task(similar).build()?))
}
