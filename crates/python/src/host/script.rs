//! Starts Python so that its command line looks like that of `celery`: a script `bin/celery` with the user's arguments.
//! Instrumentation reads the command line before any code of celeriac runs.
//!
//! The script is a folder with a `__main__.py` in the package's zip. Celery's own script is not used: it may be
//! missing, and celeriac could only hook into it through `PYTHONPATH`, which `python -I` ignores and other programs
//! inherit.

use std::env;
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{self, Read, Seek};
use std::path::Path;
use std::process::{Command, Stdio};

use rustix::fs::{MemfdFlags, memfd_create};

use super::package::{BOOTSTRAP, hand_over, package};

/// Prints its argument as a `.pyc` file that is not checked against the source (PEP 552).
const COMPILE: &str = "\
import marshal, sys, _frozen_importlib_external as imports
code = compile(sys.argv[1], '<celeriac>', 'exec')
sys.stdout.buffer.write(imports.MAGIC_NUMBER + bytes([1] + 11 * [0]) + marshal.dumps(code))";
const LONGEST_BYTECODE: u64 = 1 << 16;
/// Spare bytes in the command line, which cannot grow later. Python overwrites them with the path of Celery's script,
/// or with the fixed part of a process title.
const ROOM: usize = 512;
/// The most bytes that are reserved for a process title, which repeats the arguments.
const LONGEST_TITLE: usize = 4096;

/// The command for an interpreter that imports the app, and that sees itself as `celery WORDS`. `entry` has the
/// arguments of [`BOOTSTRAP`] after the package.
pub fn python_as_celery(python: &Path, entry: &[&OsStr], words: &[impl AsRef<OsStr>]) -> io::Result<Command> {
    let package = package(&[
        ("bin/celery/__main__.py", BOOTSTRAP.as_bytes()),
        ("bin/celery/__main__.pyc", &bytecode(python)?),
        ("bin/celery/entry", entry.join(OsStr::new("\0")).as_encoded_bytes()),
    ])?;
    let length: usize = words.iter().map(|word| word.as_ref().len() + 1).sum();
    // Python ignores an unknown `-X` option. This one only reserves the room that a process title later overwrites.
    let mut title = OsString::from("title= ");
    title.push(typed_command(words));
    title.push(" ".repeat(LONGEST_TITLE.min(ROOM + length)));
    let mut command = Command::new(python);
    let package = hand_over(&mut command, package);
    command.arg("-X").arg(title).arg(format!("{package}/bin/celery")).args(words);
    Ok(command)
}

/// The command as the user has typed it, such as `celeriac -A proj worker`. It stays in the command line, so that
/// `pgrep -f` finds the process (`python/celeriac/system/identity.py`).
fn typed_command(words: &[impl AsRef<OsStr>]) -> OsString {
    let program = env::args_os().next().filter(|program| Path::new(program).ends_with("celeriac"));
    let mut typed = program.unwrap_or_else(|| "celeriac".into());
    for word in words.iter().map(AsRef::as_ref) {
        if typed.len() + word.len() > LONGEST_TITLE {
            break;
        }
        typed.extend([OsStr::new(" "), word]);
    }
    typed
}

/// Has this Python compile the script under the name `<celeriac>`.
///
/// It would otherwise name the script's code by a path that ends with the process, and the report of coverage.py would fail
/// for lack of that file. If the result is no bytecode, Python takes the source.
fn bytecode(python: &Path) -> io::Result<Vec<u8>> {
    // Not a pipe: if `python` is a wrapper script that leaves a process behind, a pipe would never reach its end.
    let mut output = File::from(memfd_create("celeriac", MemfdFlags::CLOEXEC)?);
    let mut compiler = Command::new(python);
    compiler.args(["-S", "-c", COMPILE, BOOTSTRAP]).stdin(Stdio::null()).stderr(Stdio::null());
    let _ = compiler.stdout(output.try_clone()?).status();
    let mut bytecode = Vec::new();
    output.rewind()?;
    output.take(LONGEST_BYTECODE).read_to_end(&mut bytecode)?;
    Ok(bytecode)
}
