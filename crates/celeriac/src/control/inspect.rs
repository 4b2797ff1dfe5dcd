//! The commands that only read the state of workers, with Celery's names.

use celeriac_protocol::{Map, Value};

use super::commands::texts;
use super::reply::by_node;
use super::{Control, Reply};
use crate::ControlError;

type ByNode = Result<Map, ControlError>;

/// Reads the state of workers. Created by [`Control::inspect`].
///
/// Every method returns the answers by the worker's name. Workers that do not answer in time are missing.
///
/// ```no_run
/// # async fn example(app: celeriac::App) -> Result<(), celeriac::ControlError> {
/// for (worker, tasks) in app.control().inspect().active().await? {
///     let count = tasks.as_list().map_or(0, |tasks| tasks.len());
///     println!("{worker} runs {count} tasks");
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
#[must_use = "nothing is asked before a command is called"]
pub struct Inspect(Control);

impl Control {
    /// The commands that only read, with the same options.
    pub fn inspect(self) -> Inspect {
        Inspect(self.reply())
    }
}

/// Each method waits for the replies; see [`Control::broadcast`] for errors.
#[allow(clippy::missing_errors_doc, reason = "the line above")]
impl Inspect {
    /// Answers `{"ok": "pong"}`: the worker is alive.
    pub async fn ping(&self) -> ByNode {
        self.call("ping", []).await
    }

    /// Statistics: broker, clock, process id, pool, and the number of tasks by name.
    pub async fn stats(&self) -> ByNode {
        self.call("stats", []).await
    }

    /// The running tasks.
    pub async fn active(&self) -> ByNode {
        self.call("active", [("safe", Value::Null)]).await
    }

    /// The tasks that were received and have not started.
    pub async fn reserved(&self) -> ByNode {
        self.call("reserved", []).await
    }

    /// The tasks that wait for their ETA.
    pub async fn scheduled(&self) -> ByNode {
        self.call("scheduled", []).await
    }

    /// The registered tasks, with these attributes.
    pub async fn registered(&self, attributes: impl IntoIterator<Item = impl Into<String>>) -> ByNode {
        self.call("registered", [("taskinfoitems", texts(attributes).into())]).await
    }

    /// The queues that the worker consumes.
    pub async fn active_queues(&self) -> ByNode {
        self.call("active_queues", []).await
    }

    /// The ids of revoked tasks.
    pub async fn revoked(&self) -> ByNode {
        self.call("revoked", []).await
    }

    /// The settings; without `with_defaults` only those that were changed.
    pub async fn conf(&self, with_defaults: bool) -> ByNode {
        self.call("conf", [("with_defaults", with_defaults.into())]).await
    }

    /// Versions and settings as text, for a bug report.
    pub async fn report(&self) -> ByNode {
        self.call("report", []).await
    }

    /// The logical clock.
    pub async fn clock(&self) -> ByNode {
        self.call("clock", []).await
    }

    /// The leader, the watchers and the size of the cluster. Only celeriac's workers answer.
    pub async fn cluster(&self) -> ByNode {
        self.call("cluster", []).await
    }

    /// State and description of these tasks, from the workers that know them.
    pub async fn query_task(&self, ids: impl IntoIterator<Item = impl Into<String>>) -> ByNode {
        self.call("query_task", [("ids", texts(ids).into())]).await
    }

    /// Samples the memory in use.
    pub async fn memsample(&self) -> ByNode {
        self.call("memsample", []).await
    }

    /// The last samples of the memory in use.
    pub async fn memdump(&self, samples: u32) -> ByNode {
        self.call("memdump", [("samples", samples.into())]).await
    }

    /// Draws a graph of the objects of a Python worker, into a file on its machine.
    pub async fn objgraph(&self, kind: &str, count: u32, max_depth: u32) -> ByNode {
        let arguments = [("num", count.into()), ("max_depth", max_depth.into()), ("type", kind.into())];
        self.call("objgraph", arguments).await
    }

    /// Exchanges clocks and revoked tasks, as workers do when they start.
    pub async fn hello(&self, from_node: &str, revoked: Option<Map>) -> ByNode {
        self.call("hello", [("from_node", from_node.into()), ("revoked", revoked.into())]).await
    }

    /// Sends a command by name, like [`Control::broadcast_with`].
    pub async fn request(&self, method: &str, arguments: Map, heard: impl FnMut(&Reply) + Send) -> ByNode {
        let replies = self.0.broadcast_with(method, arguments, heard).await?;
        Ok(by_node(replies, |warning| tracing::warn!("{warning}")))
    }

    async fn call<const N: usize>(&self, method: &str, arguments: [(&'static str, Value); N]) -> ByNode {
        self.request(method, arguments.into_iter().collect(), |_| {}).await
    }
}
