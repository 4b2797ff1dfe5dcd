//! Finds a command `check` that a package has added to Celery (`celery/bin/celery.py`). It takes precedence.

use std::path::Path;
use std::process::{Command, Stdio};

use celeriac_python::host::find_python;

use crate::python::parse::parse;

/// The exit code of [`PROGRAM`] if there is such a command.
const FOUND: i32 = 42;

/// A command has its own name, whatever that of its entry point is. The alarm ends an import that hangs.
const PROGRAM: &str = "
import os, sys
sys.path[:] = [*filter(None, sys.path), os.getcwd()]
import signal
signal.alarm(60)
from importlib.metadata import entry_points
found = entry_points()
group = 'celery.commands'
for entry in found.select(group=group) if hasattr(found, 'select') else found.get(group, ()):
    try:
        name = entry.load().name
    except Exception:
        name = entry.name
    if name == 'check':
        os._exit(42)
os._exit(0)
";

/// Whether the interpreter that these global options name has such a command.
pub fn is_installed(globals: &[String]) -> bool {
    let given = parse(globals).unwrap_or_default();
    let Ok(python) = find_python(given.text("executable").map(Path::new)) else { return false };
    let mut command = Command::new(python);
    command.args(["-c", PROGRAM]).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    command.status().is_ok_and(|status| status.code() == Some(FOUND))
}
