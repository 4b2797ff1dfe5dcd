//! Adopts what the app has changed in its process during its import (`python/celeriac/report/process.py`).
//!
//! Celery's worker runs in that process, so it sees the credentials that `load_dotenv` has set, Django's time zone, and
//! a `chdir`. The messenger is another process, and has to copy the environment, the folder and the resource limits.

use std::collections::HashMap;
use std::env;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;

use celeriac_protocol::Value;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// The variables that are read before the app loads, because health checks already answer then.
const READ_EARLIER: [&str; 3] = ["CELERIAC_HTTP", "CELERIAC_LIVENESS_FILE", "CELERIAC_LIVENESS_TIMEOUT"];

/// Applies the field `process` of the report to this process. Call it before any connection opens.
pub fn adopt(report: &Value) {
    let Some(process) = report.as_map().and_then(|report| report.get("process")?.as_map()) else { return };
    if let Some(variables) = process.get("variables").and_then(Value::as_list) {
        let before = READ_EARLIER.map(env::var_os);
        set_environment(&variables.iter().filter_map(variable).collect());
        for (name, old) in READ_EARLIER.iter().zip(before) {
            if env::var_os(name).is_some_and(|new| Some(new) != old) {
                eprintln!(
                    "celeriac: the app sets {name}, which has no effect; set it before the command starts"
                );
            }
        }
    }
    if let Some(Value::Bytes(folder)) = process.get("folder")
        && env::current_dir().is_ok_and(|own| own != OsStr::from_bytes(folder))
        && let Err(error) = env::set_current_dir(OsStr::from_bytes(folder))
    {
        eprintln!("celeriac: cannot follow the app into {}: {error}", folder.escape_ascii());
    }
    for (name, resource) in [("files", Resource::Nofile), ("core", Resource::Core)] {
        let Some(limit) = process.get(name).and_then(Value::as_i64) else { continue };
        let (current, maximum) = (u64::try_from(limit).ok(), getrlimit(resource).maximum);
        let maximum = maximum.zip(current).map(|(maximum, current)| maximum.max(current));
        // A failure is not expected, since the app could set this limit with the same privileges.
        let _ = setrlimit(resource, Rlimit { current, maximum });
    }
}

fn variable(entry: &Value) -> Option<(&OsStr, &OsStr)> {
    let Value::Bytes(entry) = entry else { return None };
    let at = entry.iter().position(|byte| *byte == b'=').filter(|at| *at > 0 && !entry.contains(&0))?;
    Some((OsStr::from_bytes(&entry[..at]), OsStr::from_bytes(&entry[at + 1..])))
}

#[expect(unsafe_code, reason = "OpenSSL and the clients of clouds read the real environment")]
fn set_environment(wanted: &HashMap<&OsStr, &OsStr>) {
    // `remove_var` may panic for a name with `=`.
    let is_removed = |name: &OsStr| !wanted.contains_key(name) && !name.as_bytes().contains(&b'=');
    // SAFETY: Rust's own functions lock the environment. C code reads it to resolve names and for TLS, and no thread does
    // either before the first connection.
    unsafe {
        env::vars_os().filter(|(name, _)| is_removed(name)).for_each(|(name, _)| env::remove_var(name));
        wanted.iter().for_each(|(name, value)| env::set_var(name, value));
    }
}
