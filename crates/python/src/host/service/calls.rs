//! The second socket of the service, on which it calls the parent (`python/celeriac/parent.py`).

use std::sync::Arc;

use async_trait::async_trait;
use celeriac_protocol::{Map, Value};
use tokio::net::UnixStream;

use crate::host::error::HostError;
use crate::host::marshal::Writer;
use crate::host::message::{parts, unexpected};
use crate::host::stream::split;

/// Answers the calls of the service. It must not wait for the service, which waits for the answer.
#[async_trait]
pub trait CallHandler: Send + Sync {
    /// Returns the answer, or the text of the exception that the caller gets.
    async fn call(&self, method: &str, arguments: &Map) -> Result<Value, String>;
}

/// Answers calls in order until the service has ended.
pub async fn serve(stream: UnixStream, handler: Arc<dyn CallHandler>) -> Result<(), HostError> {
    let (sender, mut receiver) = split(stream);
    loop {
        let answer = match receiver.receive().await {
            Ok(message) => match parts(&message) {
                Some((method, [Value::Map(arguments)])) => handler.call(method, arguments).await,
                _ => Err(unexpected(&message).to_string()),
            },
            Err(HostError::Marshal(error)) => Err(error.to_string()),
            Err(error) => return Err(error),
        };
        let message = encode(answer).or_else(|error| encode(Err(error.to_string())))?;
        sender.send(&message, &[]).await?;
    }
}

fn encode(answer: Result<Value, String>) -> Result<Vec<u8>, HostError> {
    let mut writer = Writer::new();
    writer.tuple(2).bool(answer.is_ok()).value(&answer.unwrap_or_else(Value::from));
    Ok(writer.finish()?)
}
