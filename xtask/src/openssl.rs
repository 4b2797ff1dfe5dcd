//! Lets debug builds link the system's OpenSSL. To compile it takes minutes, and needs make and Perl.

use std::ffi::OsString;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

use anyhow::Result;
use celeriac_testkit::workspace_root;

use crate::cargo::succeeds;

const NO_VENDOR: &str = "OPENSSL_NO_VENDOR";
const PREFIX: &str = "OPENSSL_DIR";
const LIBRARIES: [&str; 2] = ["libssl.so", "libcrypto.so"];
/// openssl-sys declares the functions itself, and reads the headers only for the version and for disabled features.
/// Every `libssl.so.3` has the interface of 3.0.0.
const VERSION: &str =
    "#define OPENSSL_VERSION_MAJOR 3\n#define OPENSSL_VERSION_MINOR 0\n#define OPENSSL_VERSION_PATCH 0\n";

/// The variables that builds need for it. There are none if the user has chosen, or the system lacks OpenSSL 3.
///
/// # Errors
/// When `target` is not writable.
pub fn variables() -> Result<Vec<(&'static str, OsString)>> {
    if env::var_os(NO_VENDOR).is_some() {
        return Ok(Vec::new());
    }
    if env::var_os(PREFIX).is_some()
        || succeeds(Command::new("pkg-config").args(["--atleast-version=3", "openssl"]))
    {
        return Ok(vec![(NO_VENDOR, "1".into())]);
    }
    let [Some(ssl), Some(crypto)] = LIBRARIES.map(installed) else { return Ok(Vec::new()) };
    let prefix = workspace_root().join("target/openssl");
    // A newer header would rebuild all that depends on it.
    if !LIBRARIES.iter().all(|name| prefix.join("lib").join(name).exists()) {
        write_prefix(&prefix, [ssl, crypto])?;
    }
    Ok(vec![(NO_VENDOR, "1".into()), (PREFIX, prefix.into())])
}

/// Where the C compiler finds version 3 of a library. Python's module `ssl` needs it, so most systems have it.
fn installed(library: &str) -> Option<PathBuf> {
    let found = Command::new("cc").arg(format!("-print-file-name={library}.3")).output().ok()?;
    Some(PathBuf::from(String::from_utf8(found.stdout).ok()?.trim())).filter(|path| path.is_absolute())
}

/// Writes what the system's development package would have.
fn write_prefix(prefix: &Path, libraries: [PathBuf; 2]) -> Result<()> {
    if prefix.exists() {
        fs::remove_dir_all(prefix)?;
    }
    let (headers, links) = (prefix.join("include/openssl"), prefix.join("lib"));
    fs::create_dir_all(&headers)?;
    fs::write(headers.join("opensslv.h"), VERSION)?;
    fs::write(headers.join("opensslconf.h"), "")?;
    fs::create_dir(&links)?;
    for (name, library) in LIBRARIES.into_iter().zip(libraries) {
        symlink(library, links.join(name))?;
    }
    Ok(())
}
