use bytes::Bytes;

use crate::codec::{self, Accept, DecodeError};
use crate::{EncodedBody, Map, Value};

/// A message of a broker: headers, properties, and an encoded body.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Message {
    /// Application headers. In protocol 2 they contain everything about a call except its arguments.
    pub headers: Map,
    /// The basic properties of AMQP 0-9-1.
    pub properties: Properties,
    /// The body: serialized, and possibly compressed.
    pub body: Bytes,
}

impl Message {
    /// A message that does not survive a restart of the broker, with kombu's defaults for everything else.
    pub fn transient(headers: Map, body: EncodedBody) -> Self {
        let properties = Properties {
            content_type: Some(body.content_type),
            content_encoding: Some(body.content_encoding),
            delivery_mode: Some(1),
            priority: Some(0),
            ..Properties::default()
        };
        Message { headers, properties, body: body.data }
    }

    /// The body, with the properties that are needed to decode it.
    pub fn encoded_body(&self) -> EncodedBody {
        EncodedBody {
            content_type: self.properties.content_type.clone().unwrap_or_default(),
            content_encoding: self.properties.content_encoding.clone().unwrap_or_default(),
            compression: self.headers.get("compression").and_then(Value::as_str).map(str::to_owned),
            data: self.body.clone(),
        }
    }

    /// The decoded body.
    ///
    /// # Errors
    /// When its content type is not accepted, or it cannot be decoded.
    pub fn decode(&self, accept: &Accept) -> Result<Value, DecodeError> {
        codec::decode(&self.encoded_body(), accept)
    }
}

/// The basic properties of AMQP 0-9-1 (section 1.8 of its reference). kombu's other transports have them,
/// too.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Properties {
    /// The serializer's content type, for example `application/json`.
    pub content_type: Option<String>,
    /// `utf-8`, or `binary` for binary serializers.
    pub content_encoding: Option<String>,
    /// 1 transient, 2 persistent.
    pub delivery_mode: Option<u8>,
    /// 0 to 255. The broker defines whether high or low numbers come first.
    pub priority: Option<u8>,
    /// The task id, in task messages and their replies.
    pub correlation_id: Option<String>,
    /// The queue for replies.
    pub reply_to: Option<String>,
    /// The time to live in milliseconds after publishing, as digits.
    pub expiration: Option<String>,
    /// Free for applications.
    pub message_id: Option<String>,
    /// Seconds since the epoch.
    pub timestamp: Option<u64>,
    /// Free for applications (AMQP's `type`).
    pub kind: Option<String>,
    /// The broker checks that this is the connection's user.
    pub user_id: Option<String>,
    /// Free for applications.
    pub app_id: Option<String>,
}

impl Properties {
    /// The name of the header that holds a message's other properties as a dict: those that have no field here,
    /// and those whose value does not fit their field. A message without such properties has no such header.
    ///
    /// Celery sends the options of `apply_async` that it does not know as properties (`celery/app/amqp.py`,
    /// `send_task_message`). The header exists only in memory: brokers store its entries as properties.
    pub const EXTRA_HEADER: &'static str = "celeriac_properties";
}
