//! A file by which a worker tells the judges of its machine that the log lacks the ends of its last tasks.

use std::fs::{self, File};
use std::path::PathBuf;
use std::{env, io};

use xxhash_rust::xxh3::xxh3_64;

use crate::settings::recovery::UNUSED;

const PREFIX: &str = "celeriac-unrecorded-";

pub(super) fn leave(worker: &str) {
    if let Err(error) = File::create_new(path(worker)).and_then(|_| remove_outdated()) {
        tracing::debug!("cannot leave a note for the next worker: {error}");
    }
}

pub(super) fn exists(worker: &str) -> bool {
    path(worker).exists()
}

/// A judge cannot remove a file, because its successor may get the same records. They do not outlast the log.
fn remove_outdated() -> io::Result<()> {
    let is_outdated = |file: &fs::DirEntry| {
        let age = || file.metadata().ok()?.modified().ok()?.elapsed().ok();
        file.file_name().to_string_lossy().starts_with(PREFIX) && age().is_some_and(|age| age > UNUSED)
    };
    for file in fs::read_dir(env::temp_dir())?.flatten().filter(is_outdated) {
        let _ = fs::remove_file(file.path()); // it may be another user's
    }
    Ok(())
}

fn path(worker: &str) -> PathBuf {
    env::temp_dir().join(format!("{PREFIX}{:016x}", xxh3_64(worker.as_bytes())))
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use super::*;

    #[test]
    fn a_new_file_removes_those_that_have_outlasted_the_log() {
        let [old, recent, new] = [(); 3].map(|()| uuid::Uuid::new_v4().to_string());
        for (worker, age) in [(&old, UNUSED * 2), (&recent, UNUSED / 2)] {
            File::create(path(worker)).unwrap().set_modified(SystemTime::now() - age).unwrap();
        }
        leave(&new);
        assert_eq!([&old, &recent, &new].map(|worker| exists(worker)), [false, true, true]);
        [recent, new].iter().for_each(|worker| fs::remove_file(path(worker)).unwrap());
    }
}
