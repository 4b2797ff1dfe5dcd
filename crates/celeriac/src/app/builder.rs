//! Collects the tasks and settings of an app. `assemble.rs` checks them, and creates the app.

mod assemble;
#[cfg(feature = "postgres")]
pub(crate) mod postgres;

use std::fmt;
use std::path::Path;
use std::sync::Arc;

use celeriac_worker::{NativeTask, Next, Registry, Task, TaskError, Worker};

use super::{App, Fitting, Inner};
use crate::exported::Exported;
use crate::schedule::{Declared, Schedule};
use crate::{Config, ConfigError, Route, TaskCall, Value};

/// The URL of a `TestApp`'s limit store, in memory. Each app with this URL has a store of its own.
pub(crate) const TEST_LIMITS: &str = "memory://test";

/// Configures an [`App`]. Created by [`App::builder`].
///
/// ```
/// use celeriac::App;
///
/// #[celeriac::task]
/// async fn add(x: i64, y: i64) -> i64 {
///     x + y
/// }
///
/// # fn main() -> Result<(), celeriac::ConfigError> {
/// let app = App::builder("hello")
///     .broker("amqp://guest:guest@localhost//")
///     .result_backend("redis://localhost/0")
///     .config(|config| config.task_acks_late = true)
///     .task(add)
///     .build()?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
#[must_use = "call `build()` to create the app"]
pub struct AppBuilder {
    name: String,
    pub(crate) config: Config,
    /// The settings of a Python app, from `config_file`.
    exported: Option<Arc<Exported>>,
    reads_environment: bool,
    /// Whether `broker` was called, even with the default URL.
    names_broker: bool,
    /// The URL that `postgres` was given.
    #[cfg(feature = "postgres")]
    postgres: Option<String>,
    registry: Registry,
    schedule: Declared,
    /// All functions that `worker` was given, joined into one.
    fitting: Fitting,
}

impl App {
    /// Starts with Celery's default settings. The name is for people: the banner of the worker shows it.
    pub fn builder(name: impl Into<String>) -> AppBuilder {
        AppBuilder {
            name: name.into(),
            config: Config::default(),
            exported: None,
            reads_environment: true,
            names_broker: false,
            #[cfg(feature = "postgres")]
            postgres: None,
            registry: Registry::default(),
            schedule: Declared::new(),
            fitting: Arc::new(|worker| worker),
        }
    }

    /// Creates an app with the same tasks, other settings, and connections of its own.
    ///
    /// # Errors
    /// Those of [`AppBuilder::build`].
    pub fn with_config(&self, config: Config) -> Result<App, ConfigError> {
        AppBuilder { config, ..self.into() }.build()
    }
}

/// Copies the tasks, state and settings of an app. Environment variables are not applied a second time.
impl From<&App> for AppBuilder {
    fn from(app: &App) -> Self {
        let Inner { name, shared, exported, registry, schedule, fitting, .. } = &*app.0;
        let config = &shared.config;
        #[cfg(feature = "postgres")]
        let config = app.0.postgres.as_ref().map_or(config, |preset| &preset.stated);
        AppBuilder {
            name: name.clone(),
            config: config.clone(),
            exported: exported.clone(),
            reads_environment: false,
            names_broker: false,
            #[cfg(feature = "postgres")]
            postgres: app.0.postgres.as_ref().map(|preset| preset.url.clone()),
            registry: registry.clone(),
            schedule: schedule.clone(),
            fitting: fitting.clone(),
        }
    }
}

impl AppBuilder {
    /// Sets the URL of the broker (`broker_url`): RabbitMQ on this machine by default. [`connect`] lists the
    /// URLs.
    pub fn broker(self, url: impl Into<String>) -> Self {
        AppBuilder { names_broker: true, ..self }.config(|config| config.broker_url = url.into())
    }

    /// Makes one PostgreSQL database the app's only server, with the settings that a service needs.
    ///
    /// | setting | value |
    /// |---|---|
    /// | `broker_url`, `result_backend`, `celeriac_limits_url` | this database |
    /// | `task_acks_late` | true, so a task of a killed worker runs again |
    /// | `celeriac_keep_revokes` | true |
    /// | `worker_concurrency` | 32, and at least the number of CPUs; only the latter if a task is not `async` |
    ///
    /// Other calls before or after this one, the environment and the command line take precedence. Only
    /// `task_acks_late = false` has to come after it, because that is Celery's default and cannot be told from it.
    ///
    /// If one of them, such as `-b`, names another PostgreSQL database as the broker, results and limits move along. With
    /// any other broker they stay in this one.
    ///
    /// ```
    /// let app = celeriac::App::builder("shop").postgres("postgresql://shop@localhost/shop").build()?;
    /// assert!(app.config().task_acks_late);
    /// # Ok::<(), celeriac::ConfigError>(())
    /// ```
    #[cfg(feature = "postgres")]
    pub fn postgres(mut self, url: impl Into<String>) -> Self {
        let url = url.into();
        let unset = self.postgres.replace(url.clone()).unwrap_or(Config::default().broker_url);
        if !self.names_broker && self.config.broker_url == unset {
            self.config.broker_url = url;
        }
        self.config(|config| config.task_acks_late = true)
    }

    /// Sets the URL of a second broker for events, remote control, mingle and gossip (`celeriac_control_url`).
    /// SQS needs one for these. By default, and with an empty URL, they use the broker of the tasks.
    pub fn control_broker(self, url: impl Into<String>) -> Self {
        self.config(|config| config.celeriac_control_url = Some(url.into()).filter(|url| !url.is_empty()))
    }

    /// Sets the URL of the result store (`result_backend`): none by default. [`connect`] lists the URLs.
    pub fn result_backend(self, url: impl Into<String>) -> Self {
        self.config(|config| config.result_backend = url.into())
    }

    /// Sets the URL of the Redis, the PostgreSQL database or the SQLite file in which tasks wait for limits such as
    /// `concurrency_limit` (`celeriac_limits_url`). By default that is the broker, if it is one of these. `"false"` turns limits off.
    pub fn limits_url(self, url: impl Into<String>) -> Self {
        self.config(|config| config.celeriac_limits_url = Some(url.into()))
    }

    /// Adds a task by the name of its function, which has the attribute [`task`](crate::task):
    /// `.task(add)`. It replaces a task with the same name.
    // The compiler quotes the line of the parameter, with its comment, for a wrong argument.
    pub fn task<T: NativeTask>(
        mut self,
        task: impl FnOnce() -> T, // Pass the name of a function that has `#[celeriac::task]`.
    ) -> Self {
        self.registry.add(task());
        self
    }

    /// Adds state that tasks take as a parameter of type [`State<T>`](crate::extract::State), such as a pool of
    /// connections. It replaces state of the same type.
    pub fn state<T: Clone + Send + Sync + 'static>(mut self, state: T) -> Self {
        self.registry.add_state(state);
        self
    }

    /// Wraps every task: for a transaction, a span or error reports. The first middleware is the outermost.
    ///
    /// What it returns is the outcome of the task, before `autoretry`, the result and a late acknowledgement. It runs
    /// within the task's time limits, and is dropped when the task is stopped. Wrong arguments fail before it.
    ///
    /// ```
    /// use celeriac::extract::Extension;
    /// use celeriac::{App, TaskError};
    ///
    /// #[derive(Clone)]
    /// struct Tenant(String);
    ///
    /// #[celeriac::task]
    /// async fn invoice(Extension(tenant): Extension<Tenant>, order: u64) {}
    ///
    /// let builder = App::builder("hello").task(invoice).middleware(|task, next| async move {
    ///     let tenant = task.request().headers.other.get("tenant").and_then(|name| name.as_str());
    ///     task.insert_extension(Tenant(tenant.unwrap_or("public").to_owned()));
    ///     let outcome = next.run().await;
    ///     if let Err(TaskError::Failure(failure)) = &outcome {
    ///         eprintln!("{} has failed: {}", task.name(), failure.message);
    ///     }
    ///     outcome
    /// });
    /// ```
    pub fn middleware<F>(mut self, middleware: impl Fn(Task, Next) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<Value, TaskError>> + Send + 'static,
    {
        self.registry.add_middleware(middleware);
        self
    }

    /// Adds a periodic task, and replaces an entry with the same name. [`App::beat`] sends it. The task may be one of
    /// another program.
    ///
    /// ```
    /// use celeriac::{App, Schedule};
    ///
    /// #[celeriac::task]
    /// async fn report(region: String) {}
    ///
    /// let mornings = Schedule::cron("0 7 * * mon-fri").timezone("Europe/Berlin");
    /// let app = App::builder("hello").schedule("report-eu", mornings, report::new("eu".to_owned())).build()?;
    /// # Ok::<(), celeriac::ConfigError>(())
    /// ```
    pub fn schedule<T>(mut self, name: impl Into<String>, schedule: Schedule, call: TaskCall<T>) -> Self {
        self.schedule.insert(name.into(), (schedule, call.into_call()));
        self
    }

    /// Changes settings: `.config(|config| config.task_acks_late = true)`. [`Config`] lists them.
    pub fn config(mut self, change: impl FnOnce(&mut Config)) -> Self {
        change(&mut self.config);
        self
    }

    /// Adds an entry to `task_routes`. It applies to all that the program sends: calls, and the next steps of workflows.
    ///
    /// ```
    /// use celeriac::{App, Route};
    ///
    /// let builder = App::builder("hello").route(Route::new("mail.*").queue("mail"));
    /// ```
    pub fn route(self, route: Route) -> Self {
        self.config(|config| config.task_routes.push(route))
    }

    /// Takes the settings, queues and routes of a Python app from the file that `celeriac -A proj export-config` writes.
    /// The variable `CELERIAC_CONFIG` and the option `--config` do the same.
    ///
    /// The file has the settings that differ from Celery's defaults, and these replace earlier ones. Its routes come after the
    /// program's own. Workers then consume the queues of the program's tasks, unless other tasks of the app go there too.
    ///
    /// # Errors
    /// When the file cannot be read, or has a setting that this version does not know.
    pub fn config_file(mut self, path: impl AsRef<Path>) -> Result<Self, ConfigError> {
        self.exported = Some(Arc::new(Exported::load(path.as_ref(), &mut self.config)?));
        Ok(self)
    }

    /// Keeps the variables `CELERIAC_*` from changing the settings, for example of a program's second app.
    pub fn without_environment(self) -> Self {
        AppBuilder { reads_environment: false, ..self }
    }

    /// Adds steps, remote control commands and handlers to every worker of the app, also to the one that the
    /// command line starts. The module [`worker`](crate::worker) has examples. Further calls add more.
    ///
    /// ```no_run
    /// # let builder = celeriac::App::builder("hello");
    /// builder.worker(|worker| {
    ///     worker.on_node_lost(|member| eprintln!("{} is gone", member.hostname))
    /// })
    /// # ;
    /// ```
    pub fn worker(mut self, fit: impl Fn(Worker) -> Worker + Send + Sync + 'static) -> Self {
        let earlier = self.fitting;
        self.fitting = Arc::new(move |worker| fit(earlier(worker)));
        self
    }
}

impl fmt::Debug for AppBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AppBuilder")
            .field("name", &self.name)
            .field("config", &self.config)
            .field("tasks", &self.registry)
            .finish_non_exhaustive()
    }
}
