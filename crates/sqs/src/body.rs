//! The body of an SQS message: kombu's envelope, usually in base64.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use celeriac_broker::{Envelope, Error};
use celeriac_protocol::Message;
use celeriac_protocol::codec::ascii_json;

pub(crate) fn encode(envelope: Envelope, base64: bool) -> Result<String, Error> {
    let json = envelope.encode().map_err(Error::unfit)?;
    if base64 {
        return Ok(STANDARD.encode(json));
    }
    // SQS refuses some characters, so all that are not ASCII are escaped, as Python does.
    Ok(ascii_json(&String::from_utf8_lossy(&json)))
}

/// Reads an envelope with or without base64. As in kombu, anything else becomes the body of a message without headers.
pub(crate) fn decode(body: Vec<u8>) -> Envelope {
    let body = Bytes::from(body);
    let json = STANDARD.decode(body.trim_ascii()).map_or_else(|_| body.clone(), Bytes::from);
    Envelope::decode(json).unwrap_or_else(|_| Envelope {
        message: Message { body, ..Message::default() },
        ..Envelope::default()
    })
}
