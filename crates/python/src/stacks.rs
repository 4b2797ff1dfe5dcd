//! Shows where Python tasks are: for `inspect stacks`, and at `SIGUSR1`.

use std::collections::HashMap;
use std::sync::Arc;

use celeriac_protocol::{Map, Value};
use celeriac_worker::control::{CommandError, call_builtin};
use celeriac_worker::{Consumer, offload};
use futures_util::future::join_all;

use crate::host::MainProcess;
use crate::host::stacks::{Found, TIMEOUT};

/// The worker's answer to `stacks`, with the `stack` of each task, and a `note` where that needs one.
///
/// # Errors
/// Those of the built-in command.
pub async fn inspect(
    main: &MainProcess,
    consumer: &Arc<Consumer>,
    arguments: Map,
) -> Result<Value, CommandError> {
    let Value::Map(tasks) = call_builtin(consumer, "stacks", arguments).await? else {
        return Ok(Value::Null);
    };
    let pid_of = |task: &Value| u32::try_from(task.as_map()?.get("pid")?.as_i64()?).ok();
    // For each pid, the task to ask for. If a process runs several of them, `None` asks for all its tasks.
    let mut wanted = HashMap::new();
    for (id, task) in tasks.iter() {
        wanted.entry(pid_of(task).unwrap_or(0)).and_modify(|only| *only = None).or_insert(Some(id));
    }
    let asking = wanted.into_iter().map(async |(pid, id)| (pid, main.stacks().ask(pid, id, TIMEOUT).await));
    let found: HashMap<_, _> = join_all(asking.collect::<Vec<_>>()).await.into_iter().collect();
    let completed = tasks.iter().map(|(id, task)| {
        let (stack, note) = found.get(&pid_of(task).unwrap_or(0)).unwrap_or(&Found::Nothing).of(id);
        let mut task = task.as_map().cloned().unwrap_or_default();
        task.insert("stack", stack.iter().map(|frame| Value::from(frame.as_str())).collect::<Vec<_>>());
        if let Some(note) = note {
            task.insert("note", note);
        }
        (id.to_owned(), Value::from(task))
    });
    Ok(completed.collect::<Map>().into())
}

/// Prints the stacks of the tasks that run in the main process. The dump of threads that Python prints at `SIGUSR1`
/// lacks the greenlets and coroutines that wait.
pub async fn print_those_of_main_process(main: &MainProcess) {
    if let Found::Tasks(tasks) = main.stacks().ask(main.pid(), None, TIMEOUT).await {
        let print = move || {
            for (id, stack) in tasks {
                eprintln!("\n==== Task {} ====\n  {}", id.escape_debug(), stack.join("\n  "));
            }
        };
        // The write blocks if nobody reads standard error.
        offload::blocking(print).await;
    }
}
