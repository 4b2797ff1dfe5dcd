//! Why a request to AWS has failed.

use std::error::Error as StdError;

use aws_sdk_sqs::error::{ProvideErrorMetadata, SdkError};
use celeriac_broker::Error;

/// Codes with which AWS refuses the credentials or their rights, whatever the HTTP status.
const DENIED: [&str; 6] = [
    "AccessDenied",
    "InvalidClientTokenId",
    "InvalidSecurity",
    "InvalidSignature",
    "SignatureDoesNotMatch",
    "UnrecognizedClient",
];
/// Substrings of the codes of temporary errors that have a 4xx status. `Throttl` covers all codes for throttling.
const TEMPORARY: [&str; 7] = [
    "Throttl",
    "OverLimit",
    "QueueDeletedRecently",
    "ExpiredToken",
    "RequestExpired",
    "RequestTimeout",
    "RequestTimeTooSkewed",
];
/// Messages of AWS for a request that was signed before the process paused or the clock jumped. A retry signs anew.
const MISTIMED: [&str; 2] = ["Signature expired", "Signature not yet current"];
const MISSING: [&str; 3] = ["QueueDoesNotExist", "NonExistentQueue", "NoSuchKey"];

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
    #[error("{0}")]
    Invalid(String),
}

impl RequestError {
    pub(crate) fn from_code(status: u16, code: &str, message: &str) -> Self {
        let (code, message) = (first_line(code), first_line(message));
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

    /// Whether a permission may be missing. SQS sometimes leaves open whether a queue is missing or forbidden.
    pub(crate) fn may_be_refusal(&self) -> bool {
        match self {
            RequestError::Missing(reason) => reason.contains("do not have access"),
            other => matches!(other, RequestError::Denied(_)),
        }
    }

    /// Converts to the error type of all brokers. `broker` is the URL to show, and `queue` the subject of the request.
    pub(crate) fn about(self, broker: &str, queue: &str) -> Error {
        let reason = format!("queue {queue}: {self}");
        match self {
            RequestError::Unavailable(_) => Error::Lost(reason),
            RequestError::Denied(_) => Error::AccessRefused { broker: broker.to_owned(), reason },
            RequestError::Missing(_) => Error::NotFound(reason),
            RequestError::Invalid(_) => Error::Precondition(reason),
        }
    }
}

/// The clients of SQS and S3 have the same type of error.
impl<E: ProvideErrorMetadata + StdError + 'static> From<SdkError<E>> for RequestError {
    fn from(error: SdkError<E>) -> Self {
        // The credentials provider fails with a `RequestError`, which the SDK wraps.
        if let Some(of_credentials) = causes(&error).find_map(|cause| cause.downcast_ref::<RequestError>()) {
            return of_credentials.clone();
        }
        match (&error, error.raw_response().map(|response| response.status().as_u16())) {
            (_, Some(200..300)) => RequestError::Unavailable("invalid response".to_owned()),
            (_, Some(status)) => {
                Self::from_code(status, error.code().unwrap_or_default(), error.message().unwrap_or_default())
            }
            (SdkError::ConstructionFailure(_), _) => RequestError::Invalid(with_causes(&error)),
            _ => RequestError::Unavailable(with_causes(&error)),
        }
    }
}

/// The first line of a text of AWS, made safe to log. Later lines may quote the request, with its session token.
fn first_line(text: &str) -> String {
    text.lines().next().unwrap_or_default().chars().filter(|c| !c.is_control()).take(500).collect()
}

/// An error with its causes. The SDK's errors say little without them.
pub(crate) fn with_causes(error: &(dyn StdError + 'static)) -> String {
    causes(error).map(ToString::to_string).collect::<Vec<_>>().join(": ")
}

fn causes<'a>(error: &'a (dyn StdError + 'static)) -> impl Iterator<Item = &'a (dyn StdError + 'static)> {
    std::iter::successors(Some(error), |error| (*error).source())
}
