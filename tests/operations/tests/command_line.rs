//! The command lines of `celeriac` and of a Rust program.

mod check;
mod client;
mod demo;
mod options;
mod pools;
mod python;
mod redis;
mod remote;
mod signals;
mod status;
mod worker;

use celeriac::{App, AsyncResult, State, Value};
use celeriac_testkit::eventually;

use crate::project::{DEADLINE, Program, Project};

/// The example `hello` on SQLite.
impl Project {
    /// Runs a command that must succeed, and returns its output.
    fn ok(&self, args: &[&str]) -> String {
        let ended = self.run(Program::Hello, args);
        assert_eq!(ended.code, Some(0), "{args:?}: {ended:?}");
        ended.stdout
    }

    /// Calls a task and returns its id.
    fn call(&self, task: &str, args: &str) -> String {
        self.ok(&["call", task, "-a", args]).trim().to_owned()
    }

    /// Waits until a task has a state. For `STARTED`, the worker needs `task_track_started`.
    fn wait_for(&self, id: &str, state: &State) {
        let app = App::builder("test").broker("memory://").result_backend(&self.backend).build().unwrap();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let result: AsyncResult<Value> = app.result(id);
        eventually(DEADLINE, "the task's state", || {
            (runtime.block_on(result.state()).unwrap() == *state).then_some(())
        });
    }
}
