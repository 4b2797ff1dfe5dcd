//! Tests of a program's tasks, without a broker.
//!
//! A [`TestApp`] is the program's app on a broker, a result store and a limit store of its own, in memory. It records what
//! is sent, and runs it with a real worker when the test asks for that. It fails the test if the
//! app's real workers would not run a call, because they do not consume its queue or lack its task.
//!
//! Countdowns, retries, expiry, time limits, rates, periods and the schedule of [`App::beat`](crate::App::beat) follow
//! tokio's clock: with `start_paused`, which needs tokio's feature `test-util`, they take no time. That clock stands still
//! while a blocking task runs: `tokio::time::advance` makes such a task reach its time limit.
//!
//! ```
//! use std::time::Duration;
//!
//! use celeriac::testing::TestApp;
//! use celeriac::{App, Task, TaskError};
//!
//! #[celeriac::task]
//! async fn deliver(task: Task, to: String) -> Result<String, TaskError> {
//!     if task.retries() < 2 { Err(task.retry_in(Duration::from_secs(3600))) } else { Ok(to) }
//! }
//!
//! // In a test: #[tokio::test(start_paused = true)]
//! # #[tokio::main(flavor = "current_thread", start_paused = true)]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let app = TestApp::new(App::builder("hello").task(deliver))?;
//!
//! let result = app.send(deliver::new("Ada".to_owned())).await?;
//! app.assert_sent(deliver::new("Ada".to_owned()));
//!
//! app.run_until_idle().await;
//! assert_eq!(result.get().await?, "Ada");
//! assert_eq!(app.sent()[2].countdown, Some(Duration::from_secs(3600)));
//! # Ok(())
//! # }
//! ```
//!
//! # Real connections
//!
//! The paused clock jumps ahead while a task waits for a socket, so a database's pool times out. Such tests keep the real
//! clock. [`TestApp::run_due`] runs what is due, and [`TestApp::advance`] makes countdowns and retries due without waiting.
//!
//! # Transactions
//!
//! What `send_in` and `start_in` send is delivered when the transaction commits, and dropped when it or its savepoint is rolled
//! back. The app asks the server of its broker's URL for that, by a connection of its own. The transaction may be in any
//! database of that server, and none needs the broker's schema. A role that may not call `lo_create` and `lo_unlink` is
//! followed without its savepoints.
//!
//! If the URL does not lead to the transaction's server, the app cannot learn the end. It then logs a warning, and sends at once.

#[cfg_attr(not(feature = "postgres"), allow(dead_code, reason = "nothing sends in a transaction"))]
pub(crate) mod commits;
mod destination;
mod record;
mod sent;
mod test_app;

pub use self::sent::Sent;
pub use self::test_app::TestApp;
