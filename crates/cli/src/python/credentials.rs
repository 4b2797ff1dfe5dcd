//! Asks the app's `credential_provider` for the user and the password of Redis.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use celeriac_protocol::Value;
use celeriac_redis::{Credentials, RedisTransport};
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared};
use tokio::time::timeout;

/// How long a connection waits for new credentials before it tries the last ones. The main process may be busy with
/// a task, whose lease needs the connection.
const PATIENCE: Duration = Duration::from_secs(2);

/// Asks the app's process for the answer of the provider with this name.
pub type AskApp = Arc<dyn Fn(String) -> BoxFuture<'static, Result<Value, String>> + Send + Sync>;

type Question = Shared<BoxFuture<'static, Result<Credentials, String>>>;

#[derive(Default)]
struct State {
    last: Option<Credentials>,
    /// Only one question waits for the main process.
    open: Option<Question>,
}

/// Has a transport log in with the answers of the provider with this name.
pub fn provide(transport: RedisTransport, name: String, app: AskApp) -> RedisTransport {
    let state = Arc::<Mutex<State>>::default();
    transport.credential_provider(move || {
        let mut known = state.lock().unwrap_or_else(PoisonError::into_inner);
        let question =
            known.open.get_or_insert_with(|| ask(name.clone(), app.clone(), state.clone())).clone();
        let last = known.last.clone();
        async move {
            let answer = match last {
                Some(last) => timeout(PATIENCE, question).await.unwrap_or(Ok(last)),
                None => question.await,
            };
            Ok(answer?)
        }
    })
}

/// The question goes on even if nobody waits for it, so that its answer is never used late.
fn ask(name: String, app: AskApp, state: Arc<Mutex<State>>) -> Question {
    let asking = tokio::spawn(async move {
        let answer = app(name).await;
        let answer =
            answer.and_then(|answer| read(&answer).ok_or_else(|| "it returned no password".to_owned()));
        let mut state = state.lock().unwrap_or_else(PoisonError::into_inner);
        state.open = None;
        state.last = answer.clone().ok().or(state.last.take());
        answer
    });
    asking.map(|answer| answer.map_err(|error| error.to_string())?).boxed().shared()
}

fn read(answer: &Value) -> Option<Credentials> {
    let field = |name| answer.as_map()?.get(name);
    let text = |name| field(name)?.as_str().map(str::to_owned);
    let credentials = Credentials::new(text("user"), text("password")?);
    let renewal =
        field("renew_after").and_then(|seconds| Duration::try_from_secs_f64(seconds.as_f64()?).ok());
    Some(renewal.into_iter().fold(credentials, Credentials::renew_after))
}
