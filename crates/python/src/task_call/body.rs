//! Prepares the body of a message for Python's serializer: checks its content type, and decompresses it.

use std::borrow::Cow;

use bytes::Bytes;
use celeriac_protocol::EncodedBody;
use celeriac_protocol::codec::{Accept, Compression, DecodeError, Serializer, to_utf8};
use celeriac_worker::{RequestInfo, offload};

use super::error::CallError;

/// The decompressed body. A body whose content type is not accepted is refused before anything of it is read.
pub(crate) async fn decompressed(body: &EncodedBody, accept: &Accept) -> Result<Bytes, CallError> {
    check(body, accept)?;
    Ok(offload::decompress(body, accept.max_size).await?)
}

/// The decompressed body of a request. The worker may have decompressed it on receipt, and that result is reused.
pub(crate) fn of_request(info: &RequestInfo, accept: &Accept) -> Result<Bytes, CallError> {
    let body = &info.body;
    check(body, accept)?;
    if let Some(bytes) = info.decompressed() {
        return Ok(bytes.clone()?);
    }
    match body.compression.as_deref() {
        None | Some("") => Ok(body.data.clone()),
        Some(name) => {
            let compression = Compression::from_name(name)
                .ok_or_else(|| DecodeError::UnknownCompression(name.to_owned()))?;
            Ok(compression.decompress(&body.data, accept.max_size)?.into())
        }
    }
}

fn check(body: &EncodedBody, accept: &Accept) -> Result<(), CallError> {
    if accept.allows(&body.content_type) {
        Ok(())
    } else {
        Err(CallError::Refused(body.content_type.clone()))
    }
}

/// Returns the bytes and their encoding. JSON and YAML are converted to UTF-8, because kombu ignores the message's
/// encoding for them: in Celery's worker, py-amqp has decoded the text before kombu sees it.
pub(crate) fn in_utf8(bytes: Bytes, body: &EncodedBody) -> (Bytes, String) {
    let serializer = Serializer::from_content_type(&body.content_type);
    if matches!(serializer, Some(Serializer::Json | Serializer::Yaml))
        && let Cow::Owned(text) = to_utf8(&bytes, &body.content_encoding)
    {
        return (text.into(), "utf-8".to_owned());
    }
    (bytes, body.content_encoding.clone())
}
