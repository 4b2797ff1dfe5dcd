//! An *owner* is a connection to the SQLite broker that can hold leases on messages. Others requeue these when it dies.
//!
//! It holds a lock on a file of its own beside the database. The operating system releases the lock when the
//! process ends, in whatever way. This does not depend on a clock, so a suspended machine or a long pause
//! takes no leases from a living owner.

use std::fs::{File, OpenOptions};
use std::io;
use std::path::{Path, PathBuf};

use uuid::Uuid;

/// The owner of this connection. It ends when it is dropped.
#[derive(Debug)]
pub(crate) struct Owner {
    pub id: i64,
    path: PathBuf,
    /// The file with the lock.
    _file: File,
}

impl Owner {
    pub(crate) fn new(database: &Path) -> io::Result<Self> {
        // The shift makes the random id fit into a signed SQLite integer without becoming negative.
        let id = (Uuid::new_v4().as_u64_pair().0 >> 1).cast_signed();
        let path = lock_path(database, id);
        let file = OpenOptions::new().write(true).create_new(true).open(&path)?;
        file.try_lock().map_err(io::Error::from)?;
        Ok(Owner { id, path, _file: file })
    }
}

impl Drop for Owner {
    fn drop(&mut self) {
        // If this fails, the connection that finds the owner dead removes the file.
        let _ = std::fs::remove_file(&self.path);
    }
}

/// Whether the process of an owner lives, which it does while its file is locked. An unreadable file counts as locked.
pub(crate) fn is_alive(database: &Path, id: i64) -> bool {
    match File::open(lock_path(database, id)) {
        Ok(file) => file.try_lock_shared().is_err(),
        Err(error) => error.kind() != io::ErrorKind::NotFound,
    }
}

/// Removes the lock file of a dead owner.
pub(crate) fn remove_lock_file(database: &Path, id: i64) {
    let _ = std::fs::remove_file(lock_path(database, id));
}

fn lock_path(database: &Path, id: i64) -> PathBuf {
    let mut path = database.as_os_str().to_owned();
    path.push(format!("-owner-{id:016x}"));
    path.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_owner_lives_until_it_is_dropped() {
        let folder = celeriac_testkit::TempDir::new();
        let database = folder.path().join("jobs.db");
        let owner = Owner::new(&database).unwrap();
        let other = Owner::new(&database).unwrap();
        assert!(is_alive(&database, owner.id));
        let (id, path) = (owner.id, owner.path.clone());
        drop(owner);
        assert!(!is_alive(&database, id));
        assert!(!path.exists());
        // A killed process leaves the file without the lock.
        File::create(&path).unwrap();
        assert!(!is_alive(&database, id));
        remove_lock_file(&database, id);
        assert!(!path.exists());
        assert!(is_alive(&database, other.id));
    }
}
