//! The second socket of the main process, on which it calls this process (`python/celeriac/messenger/calls.py`).

use std::collections::HashMap;
use std::sync::{Arc, Mutex, OnceLock};

use async_trait::async_trait;
use celeriac_broker::lock::lock;
use celeriac_protocol::{Map, Value};
use tokio::net::UnixStream;

use crate::host::error::HostError;
use crate::host::marshal::Writer;
use crate::host::message::{parts, unexpected};
use crate::host::stream::split;

type Function = Arc<dyn Fn(&Map) -> Result<Value, String> + Send + Sync>;

/// Answers calls. It must not wait for the main process, which waits for the answer.
#[async_trait]
pub(crate) trait CallHandler: Send + Sync {
    /// Returns the answer, or the text of the exception that the caller gets.
    async fn call(&self, method: &str, arguments: &Map) -> Result<Value, String>;
}

#[derive(Default)]
pub(super) struct Handlers {
    by_name: Mutex<HashMap<&'static str, Function>>,
    other: OnceLock<Arc<dyn CallHandler>>,
}

impl Handlers {
    pub(super) fn add(&self, name: &'static str, function: Function) {
        lock(&self.by_name).insert(name, function);
    }

    pub(super) fn set_other(&self, handler: Arc<dyn CallHandler>) {
        let _ = self.other.set(handler);
    }

    async fn call(&self, method: &str, arguments: &Map) -> Result<Value, String> {
        let function = lock(&self.by_name).get(method).cloned();
        match (function, self.other.get()) {
            (Some(function), _) => function(arguments),
            (None, Some(handler)) => handler.call(method, arguments).await,
            (None, None) => Err("the worker is not running".to_owned()),
        }
    }
}

/// Answers calls in order until the socket ends, or has something that is no call.
pub(super) async fn serve(stream: UnixStream, handlers: Arc<Handlers>) {
    let (sender, mut receiver) = split(stream);
    loop {
        let Ok(message) = receiver.receive().await else { return };
        let Some((method, [number, arguments])) = parts(&message) else { return };
        let answer = match arguments {
            Value::Map(arguments) => handlers.call(method, arguments).await,
            _ => Err(unexpected(&message).to_string()),
        };
        let message = encode(number, answer).or_else(|error| encode(number, Err(error.to_string())));
        let Ok(message) = message else { return };
        if sender.send(&message, &[]).await.is_err() {
            return;
        }
    }
}

fn encode(number: &Value, answer: Result<Value, String>) -> Result<Vec<u8>, HostError> {
    let mut writer = Writer::new();
    writer.tuple(3).value(number).bool(answer.is_ok()).carried(&answer.unwrap_or_else(Value::from));
    Ok(writer.finish()?)
}
