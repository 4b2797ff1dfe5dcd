//! A task message in the form in which Python takes it, for the children and the main process.

pub(crate) mod body;
mod error;
mod json;
mod request;

use bytes::Bytes;
use celeriac_protocol::codec::{Accept, Serializer};
use celeriac_protocol::{EncodedBody, Message, Properties, TaskHeaders, TaskMessage};
use celeriac_worker::{Origin, RequestInfo};

pub(crate) use self::error::CallError;
use crate::host::marshal::Writer;
use crate::host::{Body, Call};

/// A task call that owns its data. [`Call`] borrows from it.
pub(crate) struct TaskCall {
    name: String,
    id: String,
    /// A marshalled dict.
    request: Vec<u8>,
    arguments: Arguments,
}

enum Arguments {
    /// As they arrived, but decompressed.
    Encoded { bytes: Bytes, content_type: String, content_encoding: String },
    /// Marshalled.
    Decoded(Vec<u8>),
}

impl TaskCall {
    pub(crate) fn new(info: &RequestInfo, hostname: &str, accept: &Accept) -> Result<Self, CallError> {
        let bytes = body::of_request(info, accept)?;
        TaskCall::of_bytes(&info.headers, &info.properties, &info.body, &info.origin, hostname, bytes)
    }

    /// The call with which the main process stores the outcome of a request. If the body is refused or cannot be
    /// decompressed, the call is [bare](Self::bare), so that the outcome is still stored.
    pub(crate) fn for_outcome(
        info: &RequestInfo,
        hostname: &str,
        accept: &Accept,
    ) -> Result<Self, CallError> {
        TaskCall::or_bare(body::of_request(info, accept), |bytes| {
            TaskCall::of_bytes(&info.headers, &info.properties, &info.body, &info.origin, hostname, bytes)
        })
    }

    /// Like [`for_outcome`](Self::for_outcome), for a task message that never became a request, such as one of an
    /// unknown task. Messages of protocol 1 have been converted to protocol 2.
    pub(crate) async fn of(
        message: &TaskMessage,
        origin: &Origin,
        hostname: &str,
        accept: &Accept,
    ) -> Result<Self, CallError> {
        let TaskMessage { headers, properties, body } = message;
        TaskCall::or_bare(body::decompressed(body, accept).await, |bytes| {
            TaskCall::of_bytes(headers, properties, body, origin, hostname, bytes)
        })
    }

    fn or_bare(
        bytes: Result<Bytes, CallError>,
        call: impl FnOnce(Bytes) -> Result<Self, CallError>,
    ) -> Result<Self, CallError> {
        match bytes {
            Ok(bytes) => call(bytes),
            Err(_) => call(Bytes::new()).map(TaskCall::bare),
        }
    }

    /// The same call with the empty body `([], {}, {})`: no arguments, and no callbacks or chain.
    pub(crate) fn bare(self) -> Self {
        let mut body = Writer::new();
        body.tuple(3).list(0).dict().end().dict().end();
        TaskCall { arguments: Arguments::Decoded(body.finish().unwrap_or_default()), ..self }
    }

    fn of_bytes(
        headers: &TaskHeaders,
        properties: &Properties,
        body: &EncodedBody,
        origin: &Origin,
        hostname: &str,
        bytes: Bytes,
    ) -> Result<Self, CallError> {
        let mut all = headers.clone().into_map();
        if let Some(compression) = &body.compression {
            all.insert("compression", compression.as_str());
        }
        let request = request::marshal(&all, properties, body, origin, hostname)?;
        Ok(TaskCall::with(&headers.task, &headers.id, request, body, bytes))
    }

    /// A message that is not a task in the form of a call, without name and id, for the signal `task_rejected`.
    pub(crate) async fn raw(
        message: &Message,
        origin: &Origin,
        hostname: &str,
        accept: &Accept,
    ) -> Result<Self, CallError> {
        let body = message.encoded_body();
        let request = request::marshal(&message.headers, &message.properties, &body, origin, hostname)?;
        Ok(TaskCall::with("", "", request, &body, body::decompressed(&body, accept).await?))
    }

    fn with(name: &str, id: &str, request: Vec<u8>, body: &EncodedBody, bytes: Bytes) -> Self {
        let (bytes, content_encoding) = body::in_utf8(bytes, body);
        let content_type = body.content_type.clone();
        TaskCall {
            name: name.to_owned(),
            id: id.to_owned(),
            request,
            arguments: Arguments::Encoded { bytes, content_type, content_encoding },
        }
    }

    /// Decodes a short JSON body here, so that the child need not, and refuses an invalid one before anybody acknowledges it.
    pub(crate) fn decode_json(mut self) -> Result<Self, CallError> {
        if let Arguments::Encoded { bytes, content_type, .. } = &self.arguments
            && content_type == Serializer::Json.content_type()
            && let Some(decoded) = json::decode(bytes)?
        {
            self.arguments = Arguments::Decoded(decoded);
        }
        Ok(self)
    }

    pub(crate) fn as_call(&self) -> Call<'_> {
        let body = match &self.arguments {
            Arguments::Encoded { bytes, content_type, content_encoding } => {
                Body::Encoded { bytes, content_type, content_encoding }
            }
            Arguments::Decoded(decoded) => Body::Decoded(decoded),
        };
        Call { name: &self.name, id: &self.id, request: &self.request, body }
    }
}
