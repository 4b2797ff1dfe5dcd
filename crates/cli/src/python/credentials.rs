//! Logs in to a broker with credentials that the Python app computes: by its `credential_provider` for Redis, or by its
//! password function for RabbitMQ.
//!
//! Each new connection asks the app's process. That may be busy with a task, whose lease needs the connection. So a
//! connection waits only for [`ANSWER_TIMEOUT`] if earlier credentials are known, and then tries these.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use celeriac_amqp::AmqpTransport;
use celeriac_broker::lock::lock;
use celeriac_protocol::Value;
use celeriac_redis::{Credentials, RedisTransport};
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared};
use tokio::time::timeout;

const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// Asks the app's process for the answer of the provider with this name.
pub type AskApp = Arc<dyn Fn(String) -> BoxFuture<'static, Result<Value, String>> + Send + Sync>;

type Answer<T> = BoxFuture<'static, Result<T, String>>;

/// Has a transport of Redis log in with the answers of the provider with this name.
pub fn for_redis(transport: RedisTransport, name: String, app: AskApp) -> RedisTransport {
    let state = Mutex::new(State { last: None, pending: None });
    let provider = Arc::new(Provider { name, app, parse: parse_redis, state });
    transport.credential_provider(move || provider.credentials().map(|answer| Ok(answer?)))
}

/// The same for RabbitMQ. `first` is the password that the app had at its start.
pub fn for_rabbitmq(
    transport: AmqpTransport,
    name: String,
    app: AskApp,
    first: Option<String>,
) -> AmqpTransport {
    let state = Mutex::new(State { last: first, pending: None });
    let provider = Arc::new(Provider { name, app, parse: |answer| text(answer, "password"), state });
    transport.password_provider(move || provider.credentials())
}

/// A provider of the app, whose answers are credentials of type `T`.
struct Provider<T> {
    name: String,
    app: AskApp,
    parse: fn(&Value) -> Option<T>,
    state: Mutex<State<T>>,
}

struct State<T> {
    /// The latest credentials that the app has given.
    last: Option<T>,
    /// The question that the app has not answered yet. All connections share it.
    pending: Option<Shared<Answer<T>>>,
}

impl<T: Clone + Send + Sync + 'static> Provider<T> {
    fn credentials(self: &Arc<Self>) -> Answer<T> {
        let mut state = lock(&self.state);
        let answer = state.pending.get_or_insert_with(|| self.clone().ask().shared()).clone();
        match state.last.clone() {
            Some(last) => timeout(ANSWER_TIMEOUT, answer).map(|answer| answer.unwrap_or(Ok(last))).boxed(),
            None => answer.boxed(),
        }
    }

    /// Asks the app in a spawned task, which clears `pending` even if no connection waits any more. Otherwise a later
    /// connection would take the old answer for a fresh one.
    fn ask(self: Arc<Self>) -> Answer<T> {
        let asking = tokio::spawn(async move {
            let answer = (self.app)(self.name.clone()).await;
            let answer = answer
                .and_then(|answer| (self.parse)(&answer).ok_or_else(|| "it returned no password".to_owned()));
            let mut state = lock(&self.state);
            state.pending = None;
            state.last = answer.clone().ok().or(state.last.take());
            answer
        });
        asking.map(|answer| answer.map_err(|error| error.to_string())?).boxed()
    }
}

/// Reads `user`, `password`, and the seconds of `renew_after`.
fn parse_redis(answer: &Value) -> Option<Credentials> {
    let credentials = Credentials::new(text(answer, "user"), text(answer, "password")?);
    let seconds = answer.as_map()?.get("renew_after").and_then(Value::as_f64);
    Some(match seconds.and_then(|seconds| Duration::try_from_secs_f64(seconds).ok()) {
        Some(renewal) => credentials.renew_after(renewal),
        None => credentials,
    })
}

fn text(answer: &Value, field: &str) -> Option<String> {
    answer.as_map()?.get(field)?.as_str().map(str::to_owned)
}
