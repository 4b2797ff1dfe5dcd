//! Installs what the tests need and is not there yet.

mod conda;
mod packages;
pub mod python;
mod rabbitmq;
mod subcommands;

use std::env;
use std::path::PathBuf;

use anyhow::Result;
use celeriac_testkit::rabbitmq_root;

use self::packages::{install, installed};
use self::python::has_ensurepip;
pub use self::python::{celery, interpreter, tools};
pub use self::subcommands::nextest;

/// Debian packages, each with a program that tells whether it is there.
const PACKAGES: [(&str, &str); 8] = [
    ("rabbitmq-server", "/usr/lib/rabbitmq/bin/rabbitmq-server"),
    ("redis-server", "redis-server"),
    ("redis-tools", "redis-cli"),
    ("postgresql", "pg_ctlcluster"),
    ("pgbouncer", "/usr/sbin/pgbouncer"),
    ("openssl", "openssl"),
    ("util-linux", "setpriv"),
    ("faketime", "faketime"),
];

/// Installs what is missing and returns the Python interpreter that has Celery.
///
/// # Errors
/// Names the packages to install when it may not install them itself.
pub fn setup() -> Result<PathBuf> {
    need(&PACKAGES)?;
    if env::var_os("CELERIAC_TEST_PYTHON").is_none()
        && !interpreter().is_ok_and(|python| has_ensurepip(&python))
    {
        install(&["python3-venv"])?;
    }
    if let Some(root) = rabbitmq_root() {
        rabbitmq::install_into(&root)?;
    }
    python::for_tests()
}

/// Installs those of some Debian packages whose programs are missing.
///
/// # Errors
/// Names them when it may not install them itself.
pub fn need(packages: &[(&str, &str)]) -> Result<()> {
    let missing: Vec<_> =
        packages.iter().filter(|(_, program)| !installed(program)).map(|(package, _)| *package).collect();
    if missing.is_empty() { Ok(()) } else { install(&missing) }
}
