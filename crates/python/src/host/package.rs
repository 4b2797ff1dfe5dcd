//! The package `python/celeriac`, which is built into this program and given to Python as a zip in memory.
//! `package` is a symbolic link to it, because a packaged crate has only its own folder.

use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, Cursor, Write};
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use rustix::fs::{MemfdFlags, SealFlags, fcntl_add_seals, memfd_create};
use rustix::io::{FdFlags, fcntl_setfd};
use zip::ZipWriter;
use zip::write::SimpleFileOptions;

/// The script of every interpreter. Its arguments are the path of the package, and either the descriptor of a worker's
/// socket, or a module of the package and its arguments.
pub const BOOTSTRAP: &str = include_str!("../../package/bootstrap.py");
/// The script that makes an interpreter run Celery's workers by celeriac, if the package is in its path.
const SITE: &[u8] = include_bytes!("../../package/start/sitecustomize.py");

/// The metadata by which pytest finds celeriac's plugin. The name `celeriac` would hide an installed distribution.
const PLUGIN: &[(&str, &[u8])] = &[
    ("celeriac_run-0.dist-info/METADATA", b"Metadata-Version: 2.1\nName: celeriac-run\nVersion: 0\n"),
    ("celeriac_run-0.dist-info/entry_points.txt", b"[pytest11]\nceleriac = celeriac.pytest_plugin\n"),
];

/// The path and the content of each file of the package, as `build.rs` lists them.
const FILES: &[(&str, &[u8])] = include!(concat!(env!("OUT_DIR"), "/files.rs"));

/// Writes the package to the folder for temporary files, and returns its entry for `PYTHONPATH`. An interpreter with
/// that entry runs Celery's workers by celeriac. A memfd would not do, because commands close descriptors and change
/// their user.
///
/// # Errors
/// When it cannot be written, or other users could change it.
pub fn package_file() -> io::Result<PathBuf> {
    let uid = rustix::process::geteuid().as_raw();
    let folder = std::path::absolute(std::env::temp_dir())?.join(format!("celeriac-{uid}"));
    match DirBuilder::new().mode(0o755).create(&folder) {
        Ok(()) => fs::set_permissions(&folder, Permissions::from_mode(0o755))?,
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
        Err(error) => return Err(error),
    }
    let found = folder.symlink_metadata()?;
    let others_can_write = found.mode() & 0o022 != 0;
    if !found.is_dir() || found.uid() != uid || others_can_write {
        return Err(io::Error::other(format!(
            "{} is not a private directory of this user; remove it or set TMPDIR",
            folder.display()
        )));
    }
    // If a launcher's own `sitecustomize` hides this one, the app's `import celery` runs the second copy.
    let content =
        zip(&[FILES, PLUGIN, &[("sitecustomize.py", SITE), ("fallback/celery/__init__.py", SITE)]].concat())?;
    let path = folder.join(format!("{}-{:08x}.zip", env!("CARGO_PKG_VERSION"), crc32fast::hash(&content)));
    // Running workers read the same file, so it is replaced in one step.
    let draft = path.with_extension(std::process::id().to_string());
    fs::write(&draft, content)?;
    fs::set_permissions(&draft, Permissions::from_mode(0o644))?;
    fs::rename(&draft, &path)?;
    Ok(path)
}

/// A descriptor of the zip with `more` files, which is sealed against changes.
pub(super) fn package(more: &[(&str, &[u8])]) -> io::Result<OwnedFd> {
    let mut file = File::from(memfd_create("celeriac", MemfdFlags::CLOEXEC | MemfdFlags::ALLOW_SEALING)?);
    file.write_all(&zip(&[FILES, more].concat())?)?;
    fcntl_add_seals(&file, SealFlags::SHRINK | SealFlags::GROW | SealFlags::WRITE | SealFlags::SEAL)?;
    Ok(file.into())
}

/// Lets the command inherit the package, and returns the path that it has there.
pub(super) fn hand_over(command: &mut Command, package: OwnedFd) -> String {
    // Some sandboxes lack the link `/dev/fd`.
    let folder = if Path::new("/dev/fd").exists() { "/dev/fd" } else { "/proc/self/fd" };
    let path = format!("{folder}/{}", package.as_raw_fd());
    inherit(command, package);
    path
}

#[expect(unsafe_code, reason = "code between fork and exec needs it")]
pub(super) fn inherit(command: &mut Command, fd: OwnedFd) {
    // SAFETY: the closure only makes a system call, on a descriptor that it owns, and does not allocate.
    unsafe { command.pre_exec(move || Ok(fcntl_setfd(&fd, FdFlags::empty())?)) };
}

/// Builds a zip. Its files are not compressed, and have a fixed date, so equal files give an equal zip.
fn zip(files: &[(&str, &[u8])]) -> io::Result<Vec<u8>> {
    let mut zip = ZipWriter::new(Cursor::new(Vec::new()));
    for (name, content) in files {
        zip.start_file(name, SimpleFileOptions::DEFAULT)?;
        zip.write_all(content)?;
    }
    Ok(zip.finish()?.into_inner())
}

#[cfg(test)]
mod tests {
    use celeriac_testkit::Python;

    use super::*;

    #[test]
    fn python_can_read_the_sealed_zip() {
        let fd = package(&[]).unwrap();
        let path = format!("/proc/{}/fd/{}", std::process::id(), fd.as_raw_fd());
        let script = "import sys, zipfile; z = zipfile.ZipFile(sys.argv[1]); print(z.testzip(), len(z.namelist()), \
                      z.read('celeriac/bootstrap.py').decode(), sep='|', end='')";
        let shown = Python::find().run(script, &[&path], &[]);
        assert_eq!(shown, format!("None|{}|{BOOTSTRAP}", FILES.len()));
        assert!(rustix::io::write(&fd, b"x").is_err() && rustix::fs::ftruncate(&fd, 0).is_err());
    }
}
