//! The attribute `celeriac::task`. Programs use it by the crate `celeriac`, which also has its documentation.

mod expand;
mod function;
mod options;
mod own_items;

use proc_macro::TokenStream;

/// Makes a function a task.
///
/// An `async fn` runs on the async runtime. A plain `fn` may block, and runs on a thread of its own.
///
/// ```
/// use celeriac::App;
///
/// #[celeriac::task(name = "tasks.add", max_retries = 5, acks_late)]
/// async fn add(x: i64, y: i64) -> i64 {
///     x + y
/// }
///
/// # fn main() -> Result<(), celeriac::ConfigError> {
/// // Adds the task to an app, so that its workers run it.
/// let app = App::builder("hello").broker("memory://hello").task(add).build()?;
///
/// // Creates a call, a `celeriac::TaskCall`. `app.send(call)` sends it.
/// let call = add::new(1, 2);
/// # Ok(())
/// # }
///
/// # async fn example() {
/// // Runs the function itself, for tests and for other tasks.
/// assert_eq!(add::run(1, 2).await, 3);
/// # }
/// ```
///
/// # Name
/// Without `name`, a task has the path of its module with dots and the name of its function, as in Celery:
/// `add` in the crate `hello` is `hello.add`, in its module `jobs` it is `hello.jobs.add`.
///
/// # Parameters
/// Every type must implement `serde::de::DeserializeOwned`, and `Serialize` for `new`. Callers pass arguments
/// by position or by name, with the same rules and error messages as for a Python function.
///
/// ```
/// use celeriac::{Map, Value};
///
/// #[celeriac::task]
/// async fn resize(
///     path: String,
///     width: Option<u32>,          // `None` if it is missing
///     #[default(80)] quality: u8,  // 80 if it is missing
///     #[args] filters: Vec<Value>, // further positional arguments (`*args`)
///     #[kwargs] more: Map,         // further keyword arguments (`**kwargs`)
/// ) {
/// }
/// ```
///
/// A parameter of type `celeriac::Task`, `celeriac::extract::State` or `celeriac::extract::Extension` is no argument:
/// the worker provides it. It may stand anywhere. Your own types of these names are arguments, except in `task: Task`:
/// there, write a path such as `model::Task`, or choose another name for the parameter.
///
/// # Calls
/// `add::new(1, 2)` creates a call. `add::s(2)` creates a step of a `celeriac::workflow`, whose first argument is the
/// result of the previous step. If your own `impl add` beside the task has an `s`, the macro generates none.
///
/// # Result and errors
/// A task returns anything that implements `Serialize`, or a `Result` of it. The name of an alias for that must end
/// with `Result`. The error is a `celeriac::TaskError`, a `std::error::Error`, an `anyhow::Error`, a `Box<dyn Error>`,
/// or anything else that implements `Display`. The log and the stored traceback have its chain of causes.
///
/// ```
/// use celeriac::TaskError;
///
/// // Clients get a `ParseIntError` with this message.
/// #[celeriac::task]
/// async fn parse(text: String) -> Result<i64, std::num::ParseIntError> {
///     text.parse()
/// }
///
/// // Python clients get their built-in `ZeroDivisionError`.
/// #[celeriac::task]
/// async fn divide(x: i64, y: i64) -> Result<i64, TaskError> {
///     x.checked_div(y).ok_or_else(|| TaskError::new("ZeroDivisionError", "division by zero"))
/// }
/// ```
///
/// # Retries
/// With `autoretry`, every error starts a retry. `autoretry_for` retries the errors that have one of some types, or are
/// caused by one. `retry_if` asks a function. A task can also decide itself: its `celeriac::Task` creates the error
/// for a retry.
///
/// ```
/// use std::time::Duration;
///
/// use celeriac::{Task, TaskError};
///
/// // Waits at most 2 s, 4 s, 8 s, ... before each of five retries.
/// #[celeriac::task(autoretry, max_retries = 5, retry_backoff = 2)]
/// fn count(path: String) -> Result<usize, std::io::Error> {
///     Ok(std::fs::read(path)?.len())
/// }
///
/// // Text that is not UTF-8 is not retried.
/// #[celeriac::task(autoretry_for = (std::io::Error,))]
/// fn read(path: String) -> Result<String, Box<dyn std::error::Error>> {
///     Ok(String::from_utf8(std::fs::read(path)?)?)
/// }
///
/// #[celeriac::task(retry_if = |error| error.kind() == std::io::ErrorKind::TimedOut)]
/// fn remove(path: String) -> std::io::Result<()> {
///     std::fs::remove_file(path)
/// }
///
/// #[celeriac::task(max_retries = None)]
/// fn import(task: Task, path: String) -> Result<usize, TaskError> {
///     std::fs::read(path).map(|content| content.len()).map_err(|_| task.retry_in(Duration::from_secs(60)))
/// }
/// ```
///
/// # Time limits
/// At the soft time limit the task is notified, at the hard one (`time_limit`) it is stopped. An async task
/// is dropped at its next await. A blocking task cannot be stopped: it is reported as failed, another task
/// takes its place, and its thread ends when the code returns.
///
/// ```
/// use celeriac::Task;
///
/// #[celeriac::task(soft_time_limit = 60, time_limit = 90)]
/// fn search(task: Task) -> u64 {
///     let mut tried = 0;
///     while !task.is_over_soft_time_limit() {
///         tried += 1;
///     }
///     tried
/// }
/// ```
///
/// An async task awaits `task.soft_time_limit()`, see `celeriac::Task`. If it uses neither method, it fails
/// at the soft limit with `SoftTimeLimitExceeded`. A blocking task that does not check runs on.
///
/// # Periodic tasks
/// With `every` or `cron`, the app's scheduler calls the task without arguments. `AppBuilder::build` checks the
/// expression, and its error names the field. `AppBuilder::schedule` adds entries with arguments.
///
/// ```
/// #[celeriac::task(every = "5m")]
/// async fn poll() {}
///
/// #[celeriac::task(cron = "0 7 * * mon-fri", timezone = "Europe/Berlin")]
/// async fn report() {}
/// ```
///
/// # Options
/// They are Celery's task attributes, with its defaults. A flag stands alone or has a value: `acks_late`,
/// `acks_late = false`. Times are in seconds: `30` or `2.5`.
///
/// | option | meaning |
/// |---|---|
/// | `name = "..."` | name of the task |
/// | `bind` | has no effect, and requires the `celeriac::Task` as the first parameter |
/// | `every = "5m"` | run at an interval: `30s`, `5m`, `1h30m`, `2d` |
/// | `cron = "0 7 * * *"`, `timezone = "..."` | run at the times of a crontab, in UTC by default |
/// | `max_retries = 5` | the most retries, 3 by default; `None` is no limit |
/// | `default_retry_delay` | delay of retries that set none, 180 s by default |
/// | `autoretry` | retry after every error (Celery's `autoretry_for=(Exception,)`) |
/// | `autoretry_for = (A, B)` | retry after errors that are of these types, or caused by them |
/// | `retry_if = function` | retry after errors for which the function or closure returns true |
/// | `retry_backoff`, `= 2` | delay of the first automatic retry, 1 s if it stands alone; it doubles with each further one |
/// | `retry_backoff_max` | the longest such delay, 600 s by default |
/// | `retry_jitter = false` | wait for the whole delay instead of a random part of it |
/// | `acks_late` | acknowledge the message after the task has run |
/// | `acks_on_failure_or_timeout = false` | with `acks_late`: reject the message if the task fails or times out |
/// | `ignore_result` | store no result |
/// | `store_errors_even_if_ignored` | with `ignore_result`: store failures |
/// | `track_started` | store the state `STARTED` |
/// | `time_limit` | hard time limit |
/// | `soft_time_limit` | soft time limit |
/// | `rate_limit = "10/m"` | the most starts on each worker per second, minute or hour: `2`, `"2/s"`, `"10/m"`, `"5/h"` |
/// | `concurrency_limit = 2`, `concurrency_key = "crm:{account}"` | the most calls of a key that run at once in the whole cluster; like the next two, it needs `celeriac_limits_url` |
/// | `global_rate_limit = "100/m"`, `global_rate_key` | the most starts of a key in the whole cluster |
/// | `unique`, `= "until_started"`, `unique_key` | drop a call while an equal one waits or runs, or only while it waits |
/// | `send_events = false` | send no events about the task |
/// | `queue = "..."`, `priority = 3` | queue and priority of its calls |
/// | `expires` | time after which its calls expire |
/// | `serializer = "json"`, `compression = "gzip"` | encoding of its calls |
#[proc_macro_attribute]
pub fn task(options: TokenStream, item: TokenStream) -> TokenStream {
    expand::task(options.into(), item.into()).unwrap_or_else(syn::Error::into_compile_error).into()
}
