//! Messages that call tasks, by protocol 2 and 1 (`celery/app/amqp.py`, `as_task_v2` and `as_task_v1`;
//! `celery/worker/strategy.py`).
//!
//! In protocol 2 the headers describe the call, and the body contains the arguments and what follows the
//! task. In protocol 1 the body contains everything.

mod abridged;
mod body;
mod error;
mod headers;
mod unfit;

pub use body::{Body, Embed};
pub use error::TaskError;
pub use headers::TaskHeaders;

use body::{arguments, signature, signatures};
use error::invalid;

use crate::codec::{Accept, Compression, EncodeError, Serializer};
use crate::outline::Outline;
use crate::{EncodedBody, Map, Message, Properties, Value};

/// A message that calls a task.
#[derive(Debug, Clone, PartialEq)]
pub struct TaskMessage {
    /// Everything about the call except its arguments.
    pub headers: TaskHeaders,
    /// Among others, the priority, and the address for replies of the rpc store.
    pub properties: Properties,
    /// The body as it was received. For protocol 1, it is encoded again by protocol 2.
    pub body: EncodedBody,
}

impl TaskMessage {
    /// A new call of a task.
    ///
    /// # Errors
    /// When the serializer does not support a value in the body.
    pub fn new(
        headers: TaskHeaders,
        body: &Body,
        serializer: Serializer,
        compression: Option<Compression>,
    ) -> Result<Self, EncodeError> {
        let body = body.encode(serializer, compression)?;
        let properties = Properties {
            correlation_id: Some(headers.id.clone()),
            delivery_mode: Some(2),
            ..Properties::default()
        };
        Ok(TaskMessage { headers, properties, body })
    }

    /// Reads a message of either protocol. The body of protocol 2 is not decoded.
    ///
    /// # Errors
    /// When it is not a task, a field has the wrong type, or the body of protocol 1 cannot be decoded.
    pub fn decode(message: Message, accept: &Accept) -> Result<Self, TaskError> {
        let Message { mut headers, properties, body: data } = message;
        let compression = match headers.remove("compression") {
            Some(Value::String(name)) => Some(name).filter(|name| !name.is_empty()),
            Some(Value::Null) | None => None,
            Some(other) => return Err(invalid("compression", "str", &other)),
        };
        let body = EncodedBody {
            content_type: properties.content_type.clone().unwrap_or_default(),
            content_encoding: properties.content_encoding.clone().unwrap_or_default(),
            compression,
            data,
        };
        // The body's fields if it is a dict, as in protocol 1, and the original body. Large arguments are cut short in
        // the fields to save memory, and `complete` restores them.
        let read_body =
            || Outline::new(&body, accept).and_then(|original| Ok((abridged::fields(&original)?, original)));
        if headers.get("task").is_none() {
            let (Some(fields), original) = read_body()? else {
                return Err(TaskError::Unknown(
                    "there is no `task` header, and the body is not a dict".to_owned(),
                ));
            };
            return Self::decode_v1(fields, headers, properties, &body)?.complete(&original, accept);
        }
        // The headers of protocol 2 with the body of protocol 1 (`hybrid_to_proto2`).
        if body.data.starts_with(b"{")
            && let Ok((Some(fields), original)) = read_body()
            && fields.get("args").is_some()
        {
            let fields = fields.into_iter().chain(headers).collect();
            return Self::decode_v1(fields, Map::new(), properties, &body)?.complete(&original, accept);
        }
        Ok(TaskMessage { headers: TaskHeaders::from_map(headers)?, properties, body })
    }

    /// Restores the arguments that [`abridged::fields`] has cut short.
    fn complete(self, original: &Outline, accept: &Accept) -> Result<Self, TaskError> {
        let body = abridged::complete(self.body, original, accept)
            .ok_or_else(|| TaskError::Invalid("cannot encode the arguments again".to_owned()))?;
        Ok(TaskMessage { body, ..self })
    }

    /// Converts the `fields` of a body of protocol 1. `custom` are the headers of its message.
    fn decode_v1(
        mut fields: Map,
        mut custom: Map,
        properties: Properties,
        body: &EncodedBody,
    ) -> Result<Self, TaskError> {
        if fields.get("task").is_none() || fields.get("id").is_none() {
            return Err(TaskError::Unknown("neither headers nor body name a task and its id".to_owned()));
        }
        let mut take = |key: &str| fields.remove(key).unwrap_or_default();
        let embed = Embed {
            callbacks: signatures("callbacks", take("callbacks"))?,
            errbacks: signatures("errbacks", take("errbacks"))?,
            chain: Vec::new(),
            chord: signature("chord", take("chord"))?,
        };
        let (args, kwargs) = arguments(take("args"), take("kwargs"))?;
        // `utc` is dropped, since all times are read as UTC. `taskset` is the old name of `group`.
        take("utc");
        if let Some(group) = Some(take("taskset")).filter(|group| !group.is_null()) {
            fields.insert("group", group);
        }
        let mut headers = TaskHeaders::from_map(fields)?;
        // This header is internal: it keeps the values of mistyped headers. A sender must not set it.
        custom.remove(unfit::ORIGINALS);
        headers.other = headers.other.into_iter().chain(custom).collect();
        headers.argsrepr.get_or_insert_with(|| crate::repr::args(&args));
        headers.kwargsrepr.get_or_insert_with(|| crate::repr::kwargs(&kwargs));
        let serializer = Serializer::from_content_type(&body.content_type)
            .ok_or_else(|| TaskError::Invalid(format!("cannot encode {} again", body.content_type)))?;
        let body = Body { args, kwargs, embed }
            .encode(serializer, None)
            .map_err(|error| TaskError::Invalid(error.to_string()))?;
        Ok(TaskMessage { headers, properties, body })
    }

    /// The message for the broker, by protocol 2.
    pub fn into_message(self) -> Message {
        let TaskMessage { headers, mut properties, body } = self;
        let mut headers = headers.into_map();
        if let Some(compression) = body.compression {
            headers.insert("compression", compression);
        }
        properties.content_type = Some(body.content_type);
        properties.content_encoding = Some(body.content_encoding);
        Message { headers, properties, body: body.data }
    }
}
