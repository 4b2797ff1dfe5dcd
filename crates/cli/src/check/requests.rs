//! Requests to a broker, which has to answer in time.

use std::time::Duration;

use celeriac_broker::Error;
use tokio::time::timeout;

/// A broker that does not answer within `limit` counts as lost.
pub async fn within<T>(limit: Duration, request: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    let silence = |_| Error::Lost(format!("no answer within {} s", limit.as_secs_f64()));
    timeout(limit, request).await.map_err(silence)?
}

/// An error without the broker's URL, which a finding has anyway.
pub fn reason(error: Error) -> String {
    match error {
        Error::Connect { reason, .. } | Error::AccessRefused { reason, .. } | Error::Lost(reason) => reason,
        other => other.to_string(),
    }
}
