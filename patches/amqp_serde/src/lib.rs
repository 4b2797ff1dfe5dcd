//! The codec of amqprs, with field tables that read all that py-amqp writes.
//!
//! py-amqp writes integers beyond 32 bits with the tag `L`, and any bytes as a string (`amqp/serialization.py`).
//! The original reads neither, and amqprs then ends the connection at each delivery of the message.
//!
//! celeriac no longer uses amqprs. This stays for programs that name its path, and that may use amqprs themselves.

mod fields;
mod short_string;

pub use upstream::{Error, Result, from_bytes, to_buffer, to_bytes};

/// The types of AMQP.
pub mod types {
    pub use upstream::types::*;

    pub use crate::fields::{FieldArray, FieldTable, FieldTable as AmqpPeerProperties, FieldValue};
    pub use crate::short_string::{
        ShortStr, ShortStr as AmqpExchangeName, ShortStr as AmqpQueueName, ShortStr as FieldName,
    };
}

/// Content after its length in bytes, which the codec has to read first.
#[derive(serde::Deserialize)]
struct Prefixed<Length, Content>(Length, Content);
