//! Why a request to AWS has failed.

use std::error::Error as StdError;

use celeriac_broker::Error;
use serde_json::Value;

/// Codes with which AWS refuses the credentials or their rights, whatever the HTTP status.
const DENIED: [&str; 6] = [
    "AccessDenied",
    "InvalidClientTokenId",
    "InvalidSecurity",
    "InvalidSignature",
    "SignatureDoesNotMatch",
    "UnrecognizedClient",
];
/// Codes of errors that pass by themselves, although their HTTP status blames the client.
const TEMPORARY: [&str; 7] = [
    "Throttl",
    "OverLimit",
    "QueueDeletedRecently",
    "ExpiredToken",
    "RequestExpired",
    "RequestTimeout",
    "RequestTimeTooSkewed",
];
/// Messages about a signature from before a pause of the process or a step of the clock.
const MISTIMED: [&str; 2] = ["Signature expired", "Signature not yet current"];
const MISSING: [&str; 3] = ["QueueDoesNotExist", "NonExistentQueue", "NoSuchKey"];

/// Why a request has failed.
#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum RequestError {
    /// There was no usable response. The request may have had its effect, and another try may succeed.
    #[error("{0}")]
    Unavailable(String),
    /// There are no credentials, or they do not allow the request.
    #[error("{0}")]
    Denied(String),
    /// The queue or the object does not exist.
    #[error("{0}")]
    Missing(String),
    /// The request is invalid.
    #[error("{0}")]
    Invalid(String),
}

impl RequestError {
    /// Reads an error response: JSON from SQS, XML from S3.
    pub fn from_response(status: u16, body: &[u8]) -> Self {
        let json: Value = serde_json::from_slice(body).unwrap_or_default();
        let text = String::from_utf8_lossy(body);
        let field = |key: &str, tag: &str| {
            let element = || Some(text.split_once(&format!("<{tag}>"))?.1.split_once('<')?.0);
            let found = json.get(key).or_else(|| json.get(tag)).and_then(Value::as_str).or_else(element);
            // Later lines may quote the request, with its session token.
            let line = found.and_then(|found| found.lines().next()).unwrap_or_default();
            line.chars().filter(|c| !c.is_control()).take(500).collect::<String>()
        };
        let code = field("__type", "Code");
        Self::from_code(status, code.rsplit('#').next().unwrap_or_default(), &field("message", "Message"))
    }

    pub fn from_code(status: u16, code: &str, message: &str) -> Self {
        let text =
            if code.is_empty() { format!("HTTP status {status}") } else { format!("{code}: {message}") };
        let is_any = |codes: &[&str]| codes.iter().any(|part| code.contains(part));
        let is_mistimed = MISTIMED.iter().any(|start| message.starts_with(start));
        if matches!(status, 408 | 429 | 500..) || is_any(&TEMPORARY) || is_mistimed {
            RequestError::Unavailable(text)
        } else if is_any(&MISSING) {
            RequestError::Missing(text)
        } else if matches!(status, 401 | 403) || is_any(&DENIED) {
            RequestError::Denied(text)
        } else {
            RequestError::Invalid(text)
        }
    }

    /// The error for the users of `broker`, about a request for this queue.
    pub fn about(self, broker: &str, queue: &str) -> Error {
        let reason = format!("queue {queue}: {self}");
        match self {
            RequestError::Unavailable(_) => Error::Lost(reason),
            RequestError::Denied(_) => Error::AccessRefused { broker: broker.to_owned(), reason },
            RequestError::Missing(_) => Error::NotFound(reason),
            RequestError::Invalid(_) => Error::Precondition(reason),
        }
    }
}

/// An error with its causes. The SDK's errors say little without them.
pub(crate) fn with_causes(error: &(dyn StdError + 'static)) -> String {
    let chain = std::iter::successors(Some(error), |error| (*error).source());
    chain.map(ToString::to_string).collect::<Vec<_>>().join(": ")
}
