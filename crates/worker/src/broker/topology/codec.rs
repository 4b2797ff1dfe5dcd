//! Messages in serializers that only the app has: remote control, events, and the messages of the cluster.

use async_trait::async_trait;
use celeriac_protocol::codec::{self, Accept, Serializer};
use celeriac_protocol::{EncodedBody, Message, Value};

use crate::base::offload;

/// Decodes and encodes messages with serializers that only the program has, such as pickle.
#[async_trait]
pub trait Codec: Send + Sync {
    /// Decodes a body whose content type is accepted. An error is the reason, which is logged.
    async fn decode(&self, body: EncodedBody) -> Result<Value, String>;

    /// Encodes a JSON body again, with the serializer of the other clients and workers.
    async fn encode(&self, json: EncodedBody) -> Result<EncodedBody, String>;

    /// The name of the serializer that [`encode`](Self::encode) uses. Workers that do not accept JSON gossip
    /// with those that have the same name here.
    fn name(&self) -> &str {
        "own"
    }

    /// Whether the program has put a serializer in JSON's place that does not read JSON, such as an encrypting one.
    /// This codec then gets all bodies of that content type.
    fn replaces_json(&self) -> bool {
        false
    }

    /// Decompresses a task with a compression that Rust lacks and the program may have. An error fails the task.
    /// `Ok(false)` means that the program could not be asked, and requeues the task.
    async fn decompress_task(&self, _message: &mut Message) -> Result<bool, String> {
        Ok(true)
    }

    /// Checks a task message on receipt, and converts one of protocol 1 to protocol 2. An error discards the
    /// message. This is not called for protocol 2 if the worker accepts JSON.
    async fn check_task(&self, _message: &mut Message) -> Result<(), String> {
        Ok(())
    }

    /// Converts the body of a task to JSON, so that the keys of its limits can be computed from the arguments. `None`
    /// if the program could not be asked.
    async fn task_as_json(&self, body: EncodedBody) -> Result<Option<EncodedBody>, String> {
        Err(format!("this worker cannot decode {}", body.content_type))
    }
}

/// Decodes the body of a message. Also returns whether the program's codec was needed.
///
/// # Errors
/// When it is not accepted or invalid.
pub async fn decode(
    codec: Option<&dyn Codec>,
    message: &Message,
    accept: &Accept,
) -> Result<(Value, bool), String> {
    let body = message.encoded_body();
    match codec {
        Some(codec) if accept.names(&body.content_type) && is_needed(codec, &body.content_type) => {
            codec.decode(body).await.map(|value| (value, true))
        }
        _ => {
            // This check comes first for its better error: for pickle, `decode` would only say that Rust cannot read
            // it.
            accept.check(&body.content_type).map_err(|error| error.to_string())?;
            let body = match offload::decompress_small(&body, accept.max_size) {
                Some(data) => EncodedBody { data, compression: None, ..body },
                None => body,
            };
            let decoded = if offload::may_be_large(&body) {
                // Commands come one at a time, and must not queue behind the bodies of tasks.
                let accept = accept.for_commands();
                offload::blocking(move || codec::decode(&body, &accept)).await
            } else {
                codec::decode(&body, accept)
            };
            decoded.map(|value| (value, false)).map_err(|error| error.to_string())
        }
    }
}

/// Whether only the program's codec reads this content type.
pub(crate) fn is_needed(codec: &dyn Codec, content_type: &str) -> bool {
    let builtin = Serializer::from_content_type(content_type);
    builtin.is_none_or(|builtin| builtin == Serializer::Json && codec.replaces_json())
}

/// Encodes a JSON message again with the program's codec if the receivers would not read JSON, or if `foreign` is set:
/// the message then answers a request that only this codec could read.
///
/// # Errors
/// Those of the codec.
pub async fn encode(
    codec: Option<&dyn Codec>,
    message: Message,
    accept: &Accept,
    foreign: bool,
) -> Result<Message, String> {
    let body = message.encoded_body();
    let is_json = body.content_type == Serializer::Json.content_type();
    match codec {
        Some(codec) if is_json && (foreign || !accepts_json(accept) || codec.replaces_json()) => {
            let EncodedBody { content_type, content_encoding, data, .. } = codec.encode(body).await?;
            let mut message = Message { body: data, ..message };
            message.properties.content_type = Some(content_type);
            message.properties.content_encoding = Some(content_encoding);
            Ok(message)
        }
        _ => Ok(message),
    }
}

pub(crate) fn accepts_json(accept: &Accept) -> bool {
    accept.allows(Serializer::Json.content_type())
}
