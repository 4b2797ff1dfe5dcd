//! A typed call of a task: its arguments, its options and its callbacks.

use std::marker::PhantomData;
use std::time::Duration;

use celeriac_protocol::{Map, Signature, Value, ValueError, time, to_value};
use celeriac_worker::{Call, CallOptions, Expires, NativeTask, SendError};
use chrono::{DateTime, Utc};
use serde::Serialize;

use crate::input::{Accepts, NoInput};

/// A call of a task that returns a `T`, with the options of Celery's `apply_async`.
/// [`App::send`](crate::App::send) sends it.
///
/// For a task of this program, `new` creates the call, with the parameters of the task's function:
///
/// ```
/// use std::time::Duration;
///
/// #[celeriac::task]
/// async fn add(x: i64, y: i64) -> i64 {
///     x + y
/// }
///
/// let call = add::new(1, 2).countdown(Duration::from_secs(10)).queue("slow");
/// ```
///
/// For a task of another program, [`TaskCall::new`] creates the call by the task's name:
///
/// ```
/// use celeriac::TaskCall;
///
/// let call = TaskCall::<i64>::new("tasks.add").arg(&1).kwarg("y", &2);
/// ```
///
/// `I` says what it takes from the previous step of a [`workflow`](crate::workflow). By default that is nothing.
#[derive(Debug)]
#[must_use = "a call does nothing until it is sent with `app.send(call)`"]
pub struct TaskCall<T = Value, I = NoInput> {
    call: Call,
    immutable: bool,
    /// Whether it has an argument for each parameter of its task. As a callback, it then gets no further one.
    is_complete: bool,
    /// The error of the first argument that cannot be serialized. Sending the call returns it.
    error: Option<ValueError>,
    value: PhantomData<fn(I) -> T>,
}

impl<T> TaskCall<T> {
    /// Creates a call without arguments, by the name of the task.
    pub fn new(task: impl Into<String>) -> Self {
        Call::new(task, Vec::new()).into()
    }

    /// Creates a call without arguments, with the options of the task.
    #[doc(hidden)]
    pub fn of(task: &(impl NativeTask + ?Sized)) -> Self {
        let options = task.options();
        let options = CallOptions {
            queue: options.queue,
            priority: options.priority,
            expires: options.expires.map(Expires::After),
            serializer: options.serializer,
            compression: options.compression,
            time_limit: options.time_limit,
            soft_time_limit: options.soft_time_limit,
            ignore_result: options.ignore_result,
            ..CallOptions::default()
        };
        Call { options, ..Call::new(task.name(), Vec::new()) }.into()
    }

    /// Changes only the type `I`, by which the compiler checks what the call takes from the previous step.
    #[doc(hidden)]
    pub fn with_input<I>(self) -> TaskCall<T, I> {
        let TaskCall { call, immutable, is_complete, error, .. } = self;
        TaskCall { call, immutable, is_complete, error, value: PhantomData }
    }

    /// Says that the call has an argument for each parameter of its task.
    #[doc(hidden)]
    pub fn complete(self) -> Self {
        TaskCall { is_complete: true, ..self }
    }
}

impl<T, I> TaskCall<T, I> {
    /// Adds a positional argument.
    pub fn arg<A: Serialize + ?Sized>(mut self, value: &A) -> Self {
        if let Some(value) = self.encode(value) {
            self.call.args.push(value);
        }
        self
    }

    /// Adds positional arguments.
    pub fn args(mut self, values: Vec<Value>) -> Self {
        self.call.args.extend(values);
        self
    }

    /// Adds a keyword argument.
    pub fn kwarg<A: Serialize + ?Sized>(mut self, name: impl Into<String>, value: &A) -> Self {
        if let Some(value) = self.encode(value) {
            self.call.kwargs.insert(name.into(), value);
        }
        self
    }

    /// Adds keyword arguments.
    pub fn kwargs(mut self, entries: Map) -> Self {
        self.call.kwargs = std::mem::take(&mut self.call.kwargs).into_iter().chain(entries).collect();
        self
    }

    /// Runs the task this long after it was sent.
    pub fn countdown(self, countdown: Duration) -> Self {
        self.with(|options| options.countdown = Some(countdown))
    }

    /// Runs the task at this time.
    pub fn eta(self, eta: DateTime<Utc>) -> Self {
        self.with(|options| options.eta = Some(eta))
    }

    /// Lets the call expire this long after it was sent. Workers do not run expired calls.
    pub fn expires(self, after: Duration) -> Self {
        self.with(|options| options.expires = Some(Expires::After(after)))
    }

    /// Lets the call expire at this time. Workers do not run expired calls.
    pub fn expires_at(self, time: DateTime<Utc>) -> Self {
        self.with(|options| options.expires = Some(Expires::At(time)))
    }

    /// Sends the call to this queue.
    pub fn queue(self, queue: impl Into<String>) -> Self {
        self.with(|options| options.queue = Some(queue.into()))
    }

    /// Sends the call to this exchange, which must exist, with [`routing_key`](Self::routing_key).
    pub fn exchange(self, exchange: impl Into<String>) -> Self {
        self.with(|options| options.exchange = Some(exchange.into()))
    }

    /// Sets the routing key. Without an exchange, it is the name of a queue.
    pub fn routing_key(self, routing_key: impl Into<String>) -> Self {
        self.with(|options| options.routing_key = Some(routing_key.into()))
    }

    /// Sets the priority. On RabbitMQ, a queue with priorities delivers higher numbers first.
    pub fn priority(self, priority: u8) -> Self {
        self.with(|options| options.priority = Some(priority))
    }

    /// Adds a header, which the task can read.
    pub fn header(self, name: impl Into<String>, value: impl Into<Value>) -> Self {
        self.with(|options| {
            options.headers.insert(name.into(), value);
        })
    }

    /// Adds headers, which the task can read.
    pub fn headers(self, headers: Map) -> Self {
        self.with(|options| {
            options.headers = std::mem::take(&mut options.headers).into_iter().chain(headers).collect();
        })
    }

    /// Sets the hard time limit: the task is stopped after this time.
    pub fn time_limit(self, limit: Duration) -> Self {
        self.with(|options| options.time_limit = Some(limit))
    }

    /// Sets the soft time limit: the task is notified after this time, see [`Task`](crate::Task).
    pub fn soft_time_limit(self, limit: Duration) -> Self {
        self.with(|options| options.soft_time_limit = Some(limit))
    }

    /// Sets whether the result is ignored instead of stored.
    pub fn ignore_result(self, ignore: bool) -> Self {
        self.with(|options| options.ignore_result = Some(ignore))
    }

    /// Sets the serializer of the arguments: `json`, `msgpack` or `yaml`.
    pub fn serializer(self, name: impl Into<String>) -> Self {
        self.with(|options| options.serializer = Some(name.into()))
    }

    /// Sets the compression of the arguments: `zlib` (`gzip`), `bzip2`, `lzma`, `zstd` or `brotli`.
    pub fn compression(self, name: impl Into<String>) -> Self {
        self.with(|options| options.compression = Some(name.into()))
    }

    /// Sets the id, a random UUID by default. Calls with the same id share one result.
    pub fn task_id(self, id: impl Into<String>) -> Self {
        self.with(|options| options.task_id = Some(id.into()))
    }

    /// Sets a name for logs, instead of the task's name.
    pub fn shadow(self, name: impl Into<String>) -> Self {
        self.with(|options| options.shadow = Some(name.into()))
    }

    /// Adds a callback (Celery's `link`): the worker calls `next` when this task succeeds.
    ///
    /// `task::s(..)` and a call by name get the result before their own arguments. `task::new(..)` has all its arguments
    /// and gets no further one, unless the task has `#[args]`.
    ///
    /// ```
    /// # #[celeriac::task]
    /// # async fn add(x: i64, y: i64) -> i64 { x + y }
    /// # #[celeriac::task]
    /// # async fn clean_up() {}
    /// use celeriac::TaskCall;
    ///
    /// // Calls `tasks.store(3, "sums")`, then `clean_up()`.
    /// let store = TaskCall::<()>::new("tasks.store").arg("sums");
    /// let call = add::new(1, 2).link(store).link(clean_up::new());
    /// ```
    pub fn link<U>(mut self, next: TaskCall<U, impl Accepts<T>>) -> Self {
        match next.into_callback() {
            Ok(signature) => self.call.embed.callbacks.push(signature),
            Err(error) => self.fail(error),
        }
        self
    }

    /// Adds an error callback (Celery's `link_error`): the worker calls `next` when this task fails. It gets this
    /// task's id where a [`link`](Self::link) gets the result.
    pub fn link_error<U>(mut self, next: TaskCall<U, impl Accepts<String>>) -> Self {
        match next.into_callback() {
            Ok(signature) => self.call.embed.errbacks.push(signature),
            Err(error) => self.fail(error),
        }
        self
    }

    /// Makes a callback receive its own arguments only (Celery's `si`).
    pub fn immutable(mut self) -> Self {
        self.immutable = true;
        self
    }

    /// Converts to a call without the type of the result.
    ///
    /// # Errors
    /// [`SendError::Encode`] when an argument cannot be serialized, such as a map whose keys are lists.
    pub fn into_call(self) -> Result<Call, SendError> {
        match self.error {
            None => Ok(self.call),
            Some(error) => Err(SendError::Encode(format!("{}: {error}", self.call.task))),
        }
    }

    /// Converts to a signature (`celery/canvas.py`), as callbacks contain it.
    ///
    /// # Errors
    /// When an argument cannot be serialized.
    pub fn into_signature(self) -> Result<Signature, ValueError> {
        let TaskCall { call, immutable, error, .. } = self;
        match error {
            Some(error) => Err(error),
            None => Ok(Signature {
                kwargs: call.kwargs,
                options: options(call.options, call.embed.callbacks, call.embed.errbacks),
                immutable,
                ..Signature::new(call.task, call.args)
            }),
        }
    }

    pub(crate) fn task(&self) -> &str {
        &self.call.task
    }

    fn into_callback(mut self) -> Result<Signature, ValueError> {
        self.immutable |= self.is_complete;
        self.into_signature()
    }

    fn with(mut self, set: impl FnOnce(&mut CallOptions)) -> Self {
        set(&mut self.call.options);
        self
    }

    fn encode<A: Serialize + ?Sized>(&mut self, value: &A) -> Option<Value> {
        to_value(value).map_err(|error| self.fail(error)).ok()
    }

    fn fail(&mut self, error: ValueError) {
        self.error.get_or_insert(error);
    }
}

impl<T, I> Clone for TaskCall<T, I> {
    fn clone(&self) -> Self {
        TaskCall { call: self.call.clone(), error: self.error.clone(), ..*self }
    }
}

impl<T> From<Call> for TaskCall<T> {
    fn from(call: Call) -> Self {
        TaskCall { call, immutable: false, is_complete: false, error: None, value: PhantomData }
    }
}

/// The options of a signature, named after the parameters of `apply_async`.
fn options(options: CallOptions, callbacks: Vec<Signature>, errbacks: Vec<Signature>) -> Map {
    let seconds = |time: Option<Duration>| time.map(|time| time.as_secs_f64());
    let moment = |time| Value::DateTime(time::iso(time));
    let signatures = |signatures: Vec<Signature>| {
        (!signatures.is_empty())
            .then(|| signatures.into_iter().map(Signature::into_value).collect::<Vec<_>>())
    };
    let expires = options.expires.map(|expires| match expires {
        Expires::After(time) => Value::Float(time.as_secs_f64()),
        Expires::At(time) => moment(time),
    });
    let entries = [
        ("task_id", options.task_id.into()),
        ("countdown", seconds(options.countdown).into()),
        ("eta", options.eta.map(moment).into()),
        ("expires", expires.into()),
        ("queue", options.queue.into()),
        ("exchange", options.exchange.into()),
        ("routing_key", options.routing_key.into()),
        ("priority", options.priority.map(u32::from).into()),
        ("headers", (!options.headers.is_empty()).then_some(options.headers).into()),
        ("time_limit", seconds(options.time_limit).into()),
        ("soft_time_limit", seconds(options.soft_time_limit).into()),
        ("ignore_result", options.ignore_result.into()),
        ("serializer", options.serializer.into()),
        ("compression", options.compression.into()),
        ("shadow", options.shadow.into()),
        ("reply_to", options.reply_to.into()),
        ("root_id", options.root_id.into()),
        ("parent_id", options.parent_id.into()),
        ("group_id", options.group_id.into()),
        ("group_index", options.group_index.into()),
        ("link", signatures(callbacks).into()),
        ("link_error", signatures(errbacks).into()),
    ];
    entries.into_iter().filter(|(_, value): &(_, Value)| !value.is_null()).collect()
}
