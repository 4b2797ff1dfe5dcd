//! The `App`: a program's tasks, settings and connections. It sends calls, and creates the clients of workers.

pub(crate) mod builder;
mod queues;
pub(crate) mod unused;
mod worker;

use std::fmt;
use std::sync::Arc;

use celeriac_broker::Transport;
use celeriac_protocol::{LamportClock, Signature, TaskHeaders, Value};
use celeriac_results::{ResultStore, Saved};
use celeriac_worker::failed::RETRY_OF;
use celeriac_worker::settings::AppSettings;
use celeriac_worker::task::mark_new_call;
use celeriac_worker::{Call, Producer, Registry, SendError, Settings, Worker};
use tokio::sync::OnceCell;
use uuid::Uuid;

use crate::client_parts::ClientParts;
use crate::cluster::Cluster;
use crate::control::Control;
use crate::events::Receiver;
use crate::exported::Exported;
use crate::group_result::GroupResult;
use crate::schedule::{Declared, Periodic};
use crate::{AsyncResult, Config, ResultError, TaskCall};

/// The tasks and settings of a program. It sends calls, and creates workers and clients. Cheap to clone.
///
/// It connects when a connection is needed. Clones share one connection for everything that they publish.
///
/// ```
/// use celeriac::App;
///
/// #[celeriac::task]
/// async fn greet(name: String) -> String {
///     format!("Hello, {name}!")
/// }
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let app = App::builder("hello")
///     .broker("memory://app")
///     .result_backend("memory://app")
///     .task(greet)
///     .build()?;
/// tokio::spawn(app.worker().run());
///
/// let greeting = app.send(greet::new("Ada".to_owned())).await?.get().await?;
/// assert_eq!(greeting, "Hello, Ada!");
/// app.close().await;
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct App(
    Arc<Inner>,
    /// The running task, if this handle is its parameter `State<App>`. What the handle sends is a child of that task.
    Option<Arc<TaskHeaders>>,
);

struct Inner {
    name: String,
    shared: Arc<AppSettings>,
    /// The settings of a Python app, from the file of `celeriac export-config`.
    exported: Option<Arc<Exported>>,
    /// A warning for each task whose queue the workers do not consume by default, because Python tasks go there too.
    missed_tasks: Vec<String>,
    #[cfg(feature = "postgres")]
    postgres: Option<builder::postgres::Preset>,
    registry: Registry,
    /// `schedule` is what the builder got. `periodic` has these tasks and those of `#[task]`, after their checks.
    schedule: Declared,
    periodic: Vec<Periodic>,
    client: Arc<ClientParts>,
    transport: Arc<dyn Transport>,
    store: Arc<dyn ResultStore>,
    limits: Option<celeriac_limits::Store>,
    fitting: Fitting,
    /// Set once `ensure_chords` has found that the result store supports chords.
    counts_chords: OnceCell<()>,
}

/// Adds the program's own steps, commands and handlers to a worker. `AppBuilder::worker` sets it.
type Fitting = Arc<dyn Fn(Worker) -> Worker + Send + Sync>;

impl App {
    /// The name of the app.
    pub fn name(&self) -> &str {
        &self.0.name
    }

    /// The settings of the app.
    pub fn config(&self) -> &Config {
        &self.0.shared.config
    }

    /// The tasks of the app.
    #[doc(hidden)]
    pub fn registry(&self) -> &Registry {
        &self.0.registry
    }

    /// The broker.
    pub fn transport(&self) -> &Arc<dyn Transport> {
        &self.0.transport
    }

    /// The result store.
    pub fn result_store(&self) -> &Arc<dyn ResultStore> {
        &self.0.store
    }

    /// The producer, which sends all calls of the app.
    pub fn producer(&self) -> &Arc<Producer> {
        &self.0.client.producer
    }

    /// The settings of workers, which result from [`config`](Self::config).
    pub fn settings(&self) -> &Settings {
        &self.0.client.settings
    }

    /// The logical clock of the messages that the app sends.
    pub fn clock(&self) -> &Arc<LamportClock> {
        self.producer().clock()
    }

    /// Controls and inspects workers: `app.control().revoke(["some-id"]).await?`.
    pub fn control(&self) -> Control {
        self.0.client.control()
    }

    /// Lists the members of the cluster: `app.cluster().members().await?`.
    pub fn cluster(&self) -> Cluster {
        Cluster::new(self.0.client.clone())
    }

    /// Receives the events of workers and clients: `app.events().next().await`. The first
    /// [`next`](Receiver::next) connects.
    pub fn events(&self) -> Receiver {
        Receiver::new(self.0.client.clone())
    }

    /// Sends a call, and returns when the broker has confirmed it.
    ///
    /// ```no_run
    /// # #[celeriac::task]
    /// # async fn add(x: i64, y: i64) -> i64 { x + y }
    /// # async fn example(app: celeriac::App) -> Result<(), Box<dyn std::error::Error>> {
    /// use std::time::Duration;
    ///
    /// let result = app.send(add::new(1, 2).countdown(Duration::from_secs(10))).await?;
    /// println!("{}: {}", result.id(), result.get().await?);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`SendError`]. After [`SendError::Broker`] the call may or may not have been sent.
    #[rustfmt::skip] // The compiler quotes the next line, with its comment, for a wrong argument.
    pub async fn send<T>( // Pass `my_task::new(..)`. For a chain, group or chord, call `app.start(..)` instead.
        &self,
        call: TaskCall<T>,
    ) -> Result<AsyncResult<T>, SendError> {
        let (id, call, result) = self.prepare_call(call).await?;
        self.producer().send(id, call).await?;
        Ok(result)
    }

    /// Completes a call, gives it an id, and prepares the result store for it.
    pub(crate) async fn prepare_call<T>(
        &self,
        call: TaskCall<T>,
    ) -> Result<(String, Call, AsyncResult<T>), SendError> {
        let (store, mut call) = (&self.0.store, call.into_call()?);
        let options = &mut call.options;
        let is_resumable =
            || self.0.registry.task(&call.task).is_some_and(|known| known.declared.is_resumable);
        // The caller may have used this id before. The mark keeps the call from resuming that call's checkpoints. A
        // retry of a failed task (`RETRY_OF`) gets no mark.
        if options.task_id.is_some() && options.headers.get(RETRY_OF).is_none() && is_resumable() {
            mark_new_call(&mut options.headers);
        }
        let id = options.task_id.take().unwrap_or_else(|| Uuid::new_v4().to_string());
        if let Some((root, parent)) = self.ancestors() {
            options.root_id.get_or_insert_with(|| root.to_owned());
            options.parent_id.get_or_insert_with(|| parent.to_owned());
        }
        let ignored = *options.ignore_result.get_or_insert_with(|| self.ignores_result(&call.task));
        if !ignored {
            store.expect(&id).await?;
            options.reply_to = options.reply_to.take().or_else(|| store.reply_to());
            let reply_to = options.reply_to.clone();
            let links = call.embed.callbacks.iter_mut().chain(&mut call.embed.errbacks);
            for link in links.chain(&mut call.embed.chain) {
                answer_to(link, reply_to.as_deref(), &**store).await?;
            }
        }
        Ok((id.clone(), call, AsyncResult::new(id, store.clone(), ignored)))
    }

    /// Sends a call by the name of the task. [`TaskCall::new`] does the same, and gives the result a type.
    ///
    /// # Errors
    /// Those of [`send`](Self::send).
    pub async fn send_task(&self, call: Call) -> Result<AsyncResult<Value>, SendError> {
        self.send(TaskCall::from(call)).await
    }

    /// The result of the call with this id. Another program may have sent the call.
    ///
    /// ```no_run
    /// # async fn example(app: celeriac::App) -> Result<(), celeriac::ResultError> {
    /// let sum = app.result::<i64>("some-id").get().await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn result<T>(&self, id: impl Into<String>) -> AsyncResult<T> {
        AsyncResult::new(id.into(), self.0.store.clone(), /* ignored */ false)
    }

    /// The group that [`GroupResult::save`], or Python's `GroupResult.save`, has stored under this id. The
    /// results of groups inside it are part of the list.
    ///
    /// # Errors
    /// When the store cannot be read, or does not support groups: only Redis and PostgreSQL do.
    pub async fn group_result<T>(&self, id: &str) -> Result<Option<GroupResult<T>>, ResultError> {
        let saved = self.0.store.restore_group(id).await?;
        let group = |saved| GroupResult::new(id, Saved::ids(&saved).into_iter().map(|id| self.result(id)));
        Ok(saved.map(group))
    }

    /// The store of `celeriac_limits_url`, or that of the broker if a task has limits.
    #[doc(hidden)]
    pub fn limit_store(&self) -> Option<celeriac_limits::Store> {
        self.0.limits.clone()
    }

    /// Makes what this handle sends a child of a task, as in Celery. Monitors draw workflows by that.
    pub(crate) fn set_parent(&mut self, task: Arc<TaskHeaders>) {
        self.1 = Some(task);
    }

    /// The default of `ignore_result` for a task: the option of its twin, the exported Python task of the same name, or
    /// else the setting `task_ignore_result`.
    pub(crate) fn ignores_result(&self, task: &str) -> bool {
        let of_twin =
            self.0.exported.as_ref().and_then(|exported| exported.twins.get(task)?.ignores_result());
        of_twin.unwrap_or(self.config().task_ignore_result)
    }

    /// Whether the workers of an exported Python app have this task.
    pub(crate) fn python_runs(&self, task: &str) -> bool {
        let has = |exported: &Arc<Exported>| exported.tasks.contains_key(task) || task.starts_with("celery.");
        self.0.exported.as_ref().is_some_and(has)
    }

    /// The ids of the root and the parent of what this handle sends.
    pub(crate) fn ancestors(&self) -> Option<(&str, &str)> {
        self.1.as_deref().map(|task| (task.root_id.as_deref().unwrap_or(&task.id), &*task.id))
    }

    /// Checks that the result store can count chords, by counting an empty one. A chord later in a chain would only fail
    /// after the steps before it have run.
    pub(crate) async fn ensure_chords(&self) -> Result<(), celeriac_results::Error> {
        let Inner { store, counts_chords, .. } = &*self.0;
        let probe = || async {
            let id = Uuid::new_v4().to_string();
            store.set_chord_size(&id, 0).await?;
            store.chord_done(&id).await
        };
        counts_chords.get_or_try_init(probe).await.copied()
    }

    pub(crate) fn missed_tasks(&self) -> &[String] {
        &self.0.missed_tasks
    }

    pub(crate) fn periodic(&self) -> &[Periodic] {
        &self.0.periodic
    }

    /// Closes the connections. Calls that still wait for results return an error.
    pub async fn close(&self) {
        self.producer().close().await;
        self.0.store.close().await;
    }
}

/// Lets the result of a callback go to the same queue as that of the call (`celery/canvas.py`,
/// `Signature.freeze`).
async fn answer_to(
    link: &mut Signature,
    reply_to: Option<&str>,
    store: &dyn ResultStore,
) -> Result<(), SendError> {
    if let Some(queue) = reply_to.filter(|_| link.options.get("reply_to").is_none()) {
        link.options.insert("reply_to", queue);
    }
    if let Some(id) = link.options.get("task_id").and_then(Value::as_str) {
        store.expect(id).await?;
    }
    Ok(())
}

impl fmt::Debug for App {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("App")
            .field("name", &self.0.name)
            .field("broker", &self.0.transport.display_url())
            .field("result_backend", &self.0.store.display_url())
            .field("tasks", &self.0.registry)
            .finish()
    }
}
