//! Starts Python on a script `bin/celery` with the user's arguments, which instrumentation reads before any code of ours
//! runs.
//!
//! The script is a folder of the package's zip. Celery's own may be missing, and could only be taken over through
//! `PYTHONPATH`, which `python -I` ignores and other programs inherit.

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
/// Bytes for the path of Celery's script, and for a title without its arguments. A command line cannot grow later.
const ROOM: usize = 512;
/// A title repeats the arguments, and is cut beyond this.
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

/// What `pgrep -f` may search for. It stays in the command line (`python/celeriac/system/identity.py`).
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
    // A process that a wrapper leaves behind would keep a pipe open.
    let mut output = File::from(memfd_create("celeriac", MemfdFlags::CLOEXEC)?);
    let mut compiler = Command::new(python);
    compiler.args(["-S", "-c", COMPILE, BOOTSTRAP]).stdin(Stdio::null()).stderr(Stdio::null());
    let _ = compiler.stdout(output.try_clone()?).status();
    let mut bytecode = Vec::new();
    output.rewind()?;
    output.take(LONGEST_BYTECODE).read_to_end(&mut bytecode)?;
    Ok(bytecode)
}
