//! The random token that protects a monitor without a configured login. It is stored in a file, so that open pages and
//! scripts keep working after a restart.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use uuid::Uuid;

use crate::error::Error;

/// Reads the token beside a history, or makes one.
pub(crate) fn of_history(history: &Path) -> Result<String, Error> {
    let mut path = history.as_os_str().to_owned();
    path.push("-token");
    let path = PathBuf::from(path);
    let stored = fs::read_to_string(&path).ok().and_then(|text| Uuid::try_parse(text.trim()).ok());
    let token = stored.map_or_else(|| create(&path), |token| Ok(token.simple().to_string()));
    token.map_err(|error| Error::Open { path: path.display().to_string(), reason: error.to_string() })
}

fn create(path: &Path) -> io::Result<String> {
    // An existing file may be readable by others, so it is replaced instead of overwritten.
    let _ = fs::remove_file(path);
    let token = Uuid::new_v4().simple().to_string();
    writeln!(File::options().write(true).create_new(true).mode(0o600).open(path)?, "{token}")?;
    Ok(token)
}
