//! Celery's tasks `celery.map` and `celery.starmap` (`celery/app/builtins.py`), which `chunks` sends too. Python routes
//! them like the task that they call, so a Rust worker must have them.

use celeriac_protocol::{Map, Signature, Value, repr};

use super::{ArgumentError, Failure, NativeTask, Registry, Run, Task, TaskError, TaskOptions};

pub(crate) const MAPS: [&str; 2] = ["celery.map", STARMAP];
const STARMAP: &str = "celery.starmap";

/// Calls the function of another task for each item. As in Celery, that task's options do not apply, except for its limits.
struct MapTask {
    name: &'static str,
    tasks: Registry,
}

impl Registry {
    pub(crate) fn add_maps(&mut self) {
        let tasks = self.clone();
        for name in MAPS.into_iter().filter(|name| tasks.task(name).is_none()) {
            self.add(MapTask { name, tasks: tasks.clone() });
        }
    }
}

impl NativeTask for MapTask {
    fn name(&self) -> &str {
        self.name
    }

    fn options(&self) -> TaskOptions {
        TaskOptions::default()
    }

    fn prepare(&self, task: &Task, _: Vec<Value>, mut kwargs: Map) -> Result<Run, ArgumentError> {
        let (Some(Ok(signature)), Some(Value::List(items))) =
            (kwargs.remove("task").map(Signature::from_value), kwargs.remove("it"))
        else {
            let name = self.name;
            return Err(ArgumentError::new(format!("{name}() needs a signature `task` and a list `it`")));
        };
        let Some(called) = self.tasks.task(&signature.task).cloned() else {
            let failure = Failure::celery("NotRegistered", repr::value(&signature.task.into()));
            return Ok(Run::Async(Box::pin(async { Err(TaskError::Failure(failure)) })));
        };
        let (is_starmap, task, watched) = (self.name == STARMAP, task.clone(), task.clone());
        let prepare = move |item: Value| match item {
            item if !is_starmap => called.task.prepare(&task, vec![item], Map::new()),
            Value::List(args) => called.task.prepare(&task, args, Map::new()),
            other => {
                Err(ArgumentError::new(format!("argument after * must be a list, not {}", other.type_name())))
            }
        };
        let mut runs = items.into_iter().map(prepare).peekable();
        // If the called task blocks, all items run on one thread.
        if let Some(Ok(Run::Blocking(_))) = runs.peek() {
            let call = |run: Result<Run, _>| match run.map_err(unfit)? {
                Run::Blocking(code) => code(),
                Run::Async(future) => tokio::runtime::Handle::current().block_on(future),
            };
            return Ok(Run::Blocking(Box::new(move || {
                let results = runs.take_while(|_| !watched.is_terminated()).map(call);
                results.collect::<Result<_, _>>().map(Value::List).map_err(without_retry)
            })));
        }
        Ok(Run::Async(Box::pin(async move {
            let mut results = Vec::new();
            for run in runs {
                results.push(run.map_err(unfit)?.outcome().await.map_err(without_retry)?);
                tokio::task::consume_budget().await;
            }
            Ok(Value::List(results))
        })))
    }
}

fn unfit(error: ArgumentError) -> TaskError {
    TaskError::new("TypeError", error.to_string())
}

/// A retry would repeat the earlier items. Celery raises its cause instead (`Task.retry`, `called_directly`).
fn without_retry(error: TaskError) -> TaskError {
    let TaskError::Retry(options) = error else { return error };
    TaskError::Failure(options.cause.unwrap_or_else(|| Failure::celery("Retry", "Task can be retried")))
}
