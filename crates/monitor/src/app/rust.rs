//! The [`TaskApp`] that works without Python. It knows the broker and the result store, but not the app's tasks.

use async_trait::async_trait;
use celeriac::{App, Call, Exception};
use celeriac_protocol::result::Extended;
use celeriac_protocol::{Body, Map, Signature, State, TaskHeaders, TaskMessage, TaskMeta, Value, repr};
use celeriac_worker::failed::RETRY_OF;

use super::tasks::{Resend, StoredResult, TaskApp};

pub(super) struct RustApp(pub App);

impl RustApp {
    async fn fetch(&self, id: &str) -> Result<TaskMeta, String> {
        self.0.result_store().fetch(id).await.map_err(|error| error.to_string())
    }
}

#[async_trait]
impl TaskApp for RustApp {
    fn has_results(&self) -> bool {
        !matches!(self.0.result_store().name(), "disabled" | "rpc")
    }

    fn has_task(&self, _: &str) -> Option<bool> {
        None
    }

    async fn result(&self, id: &str) -> Result<StoredResult, String> {
        let TaskMeta { state, result, traceback, extended, .. } = self.fetch(id).await?;
        let exception = state.is_exception().then(|| Exception::from_value(&result).repr());
        let routing_key = extended.as_ref().and_then(|extended| extended.queue.clone());
        Ok(StoredResult {
            state: state.name().to_owned(),
            repr: exception.clone().unwrap_or_else(|| repr::value(&result)),
            value: exception.map_or(result, Value::from),
            traceback,
            arguments: extended
                .and_then(call)
                .map(|(_, body)| vec![repr::args(&body.args), repr::kwargs(&body.kwargs)]),
            routing_key,
        })
    }

    async fn send(&self, name: &str, args: Vec<Value>, kwargs: Map, options: Map) -> Result<String, String> {
        let signature = Signature { task: name.to_owned(), args, kwargs, options, ..Signature::default() };
        let sent = self.0.send_task(Call::from_signature(signature, None)).await;
        sent.map(|result| result.id().to_owned()).map_err(|error| error.to_string())
    }

    async fn resend(&self, resend: Resend<'_>) -> Result<(), String> {
        let extended = self.fetch(resend.id).await?.extended;
        let (name, body) = extended.and_then(call).ok_or("its result has no arguments")?;
        let settings = self.0.producer().settings();
        let headers = TaskHeaders {
            root_id: Some(resend.root_id.to_owned()),
            parent_id: Some(resend.id.to_owned()),
            argsrepr: Some(resend.reprs.map_or_else(|| repr::args(&body.args), |reprs| reprs.0.to_owned())),
            kwargsrepr: Some(
                resend.reprs.map_or_else(|| repr::kwargs(&body.kwargs), |reprs| reprs.1.to_owned()),
            ),
            origin: Some(settings.origin.clone()),
            other: Map::from_iter([(RETRY_OF, Value::from(resend.id))]),
            ..TaskHeaders::new(name, resend.new_id)
        };
        let message =
            TaskMessage::new(headers, &body, settings.serializer, None).map_err(|error| error.to_string())?;
        self.0.producer().send_to_queue(resend.queue, message).await.map_err(|error| error.to_string())
    }

    async fn abort(&self, id: &str) -> Result<(), String> {
        let meta = TaskMeta { id: id.to_owned(), state: State::from_name("ABORTED"), ..TaskMeta::default() };
        self.0.result_store().store(&meta, None).await.map_err(|error| error.to_string())
    }
}

/// The name and the arguments of a task, as `result_extended` stores them with its result.
fn call(extended: Extended) -> Option<(String, Body)> {
    match (extended.name?, extended.args, extended.kwargs) {
        (name, Value::List(args), Value::Map(kwargs)) => {
            Some((name, Body { args, kwargs, ..Body::default() }))
        }
        _ => None,
    }
}
