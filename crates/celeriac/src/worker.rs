//! Extends the workers of a program: steps, remote control commands, and handlers for other workers that come
//! and go.
//!
//! [`AppBuilder::worker`](crate::AppBuilder::worker) adds them to every worker of an app, also to the one
//! that the command line starts. Methods of [`Worker`](crate::Worker) add them to a single worker.
//!
//! # A step
//!
//! A [`Step`] starts and stops with the worker, in the order that [`Step::requires`] defines. The command
//! `graph bootsteps` prints the steps of a worker.
//!
//! ```
//! use std::path::PathBuf;
//! use std::sync::Arc;
//!
//! use celeriac::App;
//! use celeriac::worker::{BrokerError, Consumer, Step, async_trait};
//!
//! /// A file that exists while the worker consumes, for the health check of a container.
//! struct ReadyFile(PathBuf);
//!
//! #[async_trait]
//! impl Step for ReadyFile {
//!     fn label(&self) -> &'static str {
//!         "ReadyFile"
//!     }
//!
//!     fn requires(&self) -> &'static [&'static str] {
//!         &["Tasks"]
//!     }
//!
//!     async fn start(&mut self, consumer: &Arc<Consumer>) -> Result<(), BrokerError> {
//!         if let Err(error) = std::fs::write(&self.0, consumer.hostname()) {
//!             eprintln!("{}: {error}", self.0.display());
//!         }
//!         Ok(())
//!     }
//!
//!     async fn stop(&mut self) {
//!         let _ = std::fs::remove_file(&self.0);
//!     }
//! }
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let app = App::builder("hello")
//!     .worker(|worker| worker.step(ReadyFile("/run/hello/ready".into())))
//!     .build()?;
//! assert!(app.worker().graph()?.contains(r#""ReadyFile" -> "Tasks";"#));
//! # Ok(())
//! # }
//! ```
//!
//! # A remote control command
//!
//! A handler takes the [`Consumer`] and the [`Arguments`], and returns a value or a [`CommandError`]. Other
//! programs call it by [`Control::broadcast`](crate::control::Control::broadcast), Python ones by
//! `app.control.broadcast`.
//!
//! ```
//! use std::sync::Arc;
//!
//! use celeriac::worker::{Arguments, Consumer};
//! use celeriac::{App, Map, Value};
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let app = App::builder("hello")
//!     .broker("memory://own-command")
//!     .worker(|worker| {
//!         worker.control_command("sum", |_consumer: Arc<Consumer>, mut arguments: Arguments| async move {
//!             let terms = [arguments.take("x"), arguments.take("y")];
//!             Ok(Value::from(terms.iter().filter_map(Value::as_i64).sum::<i64>()))
//!         })
//!     })
//!     .build()?;
//!
//! # tokio::spawn(app.worker().run());
//! # while app.control().limit(1).ping().await?.is_empty() {
//! #     tokio::task::yield_now().await;
//! # }
//! let arguments = Map::from_iter([("x", Value::from(1)), ("y", Value::from(2))]);
//! let replies = app.control().reply().limit(1).broadcast("sum", arguments).await?;
//! assert_eq!(replies[0].value, Value::from(3));
//! # Ok(())
//! # }
//! ```
//!
//! # Other workers
//!
//! These handlers are called for all workers of the cluster, Python's too, as far as the settings for
//! gossip allow it:
//!
//! ```
//! let builder = celeriac::App::builder("hello").worker(|worker| {
//!     worker
//!         .on_node_join(|member| println!("{} joined", member.hostname))
//!         .on_node_leave(|member| println!("{} left", member.hostname))
//!         .on_node_lost(|member| println!("{} is lost", member.hostname))
//! });
//! ```

pub use async_trait::async_trait;
pub use celeriac_broker::Error as BrokerError;
pub use celeriac_cluster::state::Worker as Member;
pub use celeriac_worker::control::{Arguments, CommandError, Handler};
pub use celeriac_worker::{
    Cluster, Consumer, Counters, Dispatcher, GraphError, Health, Include, NotHealthy, Probe, Step,
};
