//! Detects state files of Python workers.

use std::io::Read;
use std::ops::RangeInclusive;
use std::path::Path;

/// The extensions that Python's `dbm` adds to a name.
const EXTENSIONS: [&str; 4] = ["db", "dat", "dir", "pag"];
/// The magic numbers with which gdbm files start, in either byte order.
const GDBM: RangeInclusive<u32> = 0x1357_9acd..=0x1357_9acf;

/// Checks whether a path can be a state file, without opening it as a database. An error is the reason why not.
pub(super) fn check(path: &Path) -> Result<(), String> {
    if path.is_dir() {
        return Err("it is a folder".to_owned());
    }
    if let Ok(mut file) = std::fs::File::open(path) {
        let mut head = [0; 4];
        let is_gdbm =
            |head| GDBM.contains(&u32::from_le_bytes(head)) || GDBM.contains(&u32::from_be_bytes(head));
        if file.read_exact(&mut head).is_ok() && is_gdbm(head) {
            return Err(PYTHON.to_owned());
        }
        return Ok(());
    }
    let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty());
    if let Some(folder) = folder.filter(|folder| !folder.is_dir()) {
        return Err(format!("the folder {} does not exist", folder.display()));
    }
    match EXTENSIONS.iter().map(|added| path.with_added_extension(added)).find(|sibling| sibling.exists()) {
        Some(sibling) => Err(format!("{} exists: {PYTHON}", sibling.display())),
        None => Ok(()),
    }
}

/// The error for a state file of Celery.
pub(super) const PYTHON: &str =
    "it is the statedb of a Python worker, which cannot be read here; name another file";
