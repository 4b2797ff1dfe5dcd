//! The commands that change something, with Celery's names.

use std::time::Duration;

use celeriac_protocol::{Map, Value};

use super::purge::purge;
use super::{Control, Reply};
use crate::ControlError;

type Replies = Result<Vec<Reply>, ControlError>;

/// Celery's default signal for `terminate` (`billiard.common.TERM_SIGNAME`).
const TERM: &str = "SIGTERM";

/// How workers declare the queue of [`Control::add_consumer`]. Names that are `None` are the queue's name.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct AddConsumer {
    /// The exchange.
    pub exchange: Option<String>,
    /// Its type, `direct` by default.
    pub exchange_type: Option<String>,
    /// The routing key.
    pub routing_key: Option<String>,
    /// Further options of kombu's `Queue.from_dict`.
    pub options: Map,
}

/// Each method sends a command. It returns the replies if the option [`reply`](Control::reply) is set; see
/// [`Control::broadcast`] for errors.
#[allow(clippy::missing_errors_doc, reason = "the line above")]
impl Control {
    /// Revokes tasks by id: workers skip them. Tasks that already run continue.
    ///
    /// ```no_run
    /// # #[celeriac::task]
    /// # async fn report() {}
    /// # async fn example(app: celeriac::App) -> Result<(), Box<dyn std::error::Error>> {
    /// let result = app.send(report::new()).await?;
    /// app.control().revoke([result.id()]).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn revoke(&self, ids: impl IntoIterator<Item = impl Into<String>>) -> Replies {
        self.revoke_with(ids, /* terminate */ false, TERM).await
    }

    /// Revokes tasks, and stops those that already run.
    ///
    /// A worker of a Python app sends the signal, for example `SIGTERM` or `SIGKILL`, to the task's process.
    /// A worker of a Rust program drops an async task at its next await. It cannot stop a blocking task: it
    /// reports the task as revoked and runs another one in its place, but the thread continues until the code
    /// returns. There, the signal is only reported.
    pub async fn terminate(&self, ids: impl IntoIterator<Item = impl Into<String>>, signal: &str) -> Replies {
        self.revoke_with(ids, /* terminate */ true, signal).await
    }

    /// Revokes tasks with any of these stamps: `{"header": [stamp, ...]}`. With a signal, it stops running
    /// ones like [`terminate`](Self::terminate).
    pub async fn revoke_by_stamped_headers(&self, headers: Map, terminate: Option<&str>) -> Replies {
        let arguments = [
            ("headers", headers.into()),
            ("terminate", terminate.is_some().into()),
            ("signal", terminate.unwrap_or(TERM).into()),
        ];
        self.call("revoke_by_stamped_headers", arguments).await
    }

    /// Sets the rate limit of a task: a number of starts per second, or text such as `100/m`. 0 is no limit.
    pub async fn rate_limit(&self, task: &str, rate_limit: impl Into<Value>) -> Replies {
        let arguments = [("task_name", task.into()), ("rate_limit", rate_limit.into())];
        self.call("rate_limit", arguments).await
    }

    /// Sets a task's time limits; `None` is no limit.
    pub async fn time_limit(&self, task: &str, soft: Option<Duration>, hard: Option<Duration>) -> Replies {
        let seconds = |time: Option<Duration>| time.map(|time| time.as_secs_f64()).into();
        let arguments = [("task_name", task.into()), ("hard", seconds(hard)), ("soft", seconds(soft))];
        self.call("time_limit", arguments).await
    }

    /// Makes workers consume another queue.
    ///
    /// ```no_run
    /// use celeriac::control::AddConsumer;
    ///
    /// # async fn example(app: celeriac::App) -> Result<(), celeriac::ControlError> {
    /// app.control().add_consumer("mail", AddConsumer::default()).await?;
    ///
    /// let bound = AddConsumer {
    ///     exchange: Some("notices".to_owned()),
    ///     exchange_type: Some("topic".to_owned()),
    ///     routing_key: Some("notices.#".to_owned()),
    ///     ..AddConsumer::default()
    /// };
    /// app.control().destination(["w1@host"]).add_consumer("notices", bound).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn add_consumer(&self, queue: &str, consumer: AddConsumer) -> Replies {
        let AddConsumer { exchange, exchange_type, routing_key, options } = consumer;
        let arguments: [(&'static str, Value); 4] = [
            ("queue", queue.into()),
            ("exchange", exchange.into()),
            ("exchange_type", exchange_type.unwrap_or_else(|| "direct".to_owned()).into()),
            ("routing_key", routing_key.into()),
        ];
        let arguments = arguments.map(|(name, value)| (name.into(), value)).into_iter().chain(options);
        self.broadcast("add_consumer", arguments.collect()).await
    }

    /// Makes workers stop consuming a queue.
    pub async fn cancel_consumer(&self, queue: &str) -> Replies {
        self.call("cancel_consumer", [("queue", queue.into())]).await
    }

    /// Raises the concurrency of workers by `n`.
    pub async fn pool_grow(&self, n: u32) -> Replies {
        self.call("pool_grow", [("n", n.into())]).await
    }

    /// Lowers the concurrency of workers by `n`.
    pub async fn pool_shrink(&self, n: u32) -> Replies {
        self.call("pool_shrink", [("n", n.into())]).await
    }

    /// Restarts the pools of workers, if their setting `worker_pool_restarts` allows it. Python workers can
    /// reload modules.
    pub async fn pool_restart(&self, modules: Option<Vec<String>>, reload: bool) -> Replies {
        let modules = modules.map(texts);
        let arguments = [("modules", modules.into()), ("reload", reload.into()), ("reloader", Value::Null)];
        self.call("pool_restart", arguments).await
    }

    /// Sets the bounds of autoscaling.
    pub async fn autoscale(&self, max: u32, min: u32) -> Replies {
        self.call("autoscale", [("max", max.into()), ("min", min.into())]).await
    }

    /// Makes workers send task events.
    pub async fn enable_events(&self) -> Replies {
        self.call("enable_events", []).await
    }

    /// Makes workers stop sending task events.
    pub async fn disable_events(&self) -> Replies {
        self.call("disable_events", []).await
    }

    /// Makes workers send a heartbeat now.
    pub async fn heartbeat(&self) -> Replies {
        self.call("heartbeat", []).await
    }

    /// Holds an election among all workers. The winner handles the action: with the topic `task`, it sends
    /// the task that the action describes. [`Worker::on_elected`](crate::Worker::on_elected) adds topics.
    /// There are no replies.
    pub async fn election(&self, id: &str, topic: &str, action: Option<Value>) -> Result<(), ControlError> {
        let all_workers = self.app.control().timeout(self.options.timeout);
        let arguments = [("id", id.into()), ("topic", topic.into()), ("action", action.into())];
        all_workers.call("election", arguments).await.map(drop)
    }

    /// Starts a warm shutdown of workers. They do not reply.
    pub async fn shutdown(&self) -> Replies {
        self.call("shutdown", []).await
    }

    /// Pings workers, and always waits for the replies.
    pub async fn ping(&self) -> Replies {
        self.clone().reply().call("ping", []).await
    }

    /// Deletes the waiting messages of the queues that the app consumes, and returns their number. Only the
    /// broker does this; workers are not involved.
    pub async fn purge(&self) -> Result<u64, ControlError> {
        let connection = self.app.producer.publisher().connection().await?;
        let purged = purge(&*connection, self.app.settings.consumed()).await;
        self.app.producer.publisher().note_outcome(&connection, &purged);
        Ok(purged?)
    }

    async fn revoke_with(
        &self,
        ids: impl IntoIterator<Item = impl Into<String>>,
        terminate: bool,
        signal: &str,
    ) -> Replies {
        let ids: Vec<String> = ids.into_iter().map(Into::into).collect();
        // A `TestApp` remembers the ids for its worker, which may not have started yet. Other apps do nothing here.
        self.app.producer.revoked_in_test(&ids);
        let arguments =
            [("task_id", texts(ids).into()), ("terminate", terminate.into()), ("signal", signal.into())];
        self.call("revoke", arguments).await
    }

    async fn call<const N: usize>(&self, method: &str, arguments: [(&'static str, Value); N]) -> Replies {
        self.broadcast(method, arguments.into_iter().collect()).await
    }
}

pub(super) fn texts(items: impl IntoIterator<Item = impl Into<String>>) -> Vec<Value> {
    items.into_iter().map(|item| Value::String(item.into())).collect()
}
