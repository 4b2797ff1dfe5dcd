//! Requests to a broker, which has to answer in time.

use celeriac_broker::Error;
use tokio::time::timeout;

use super::process::AppProcess;

pub async fn within<T>(
    process: &AppProcess,
    request: impl Future<Output = Result<T, Error>>,
) -> Result<T, Error> {
    let silence = |_| Error::Lost(format!("no answer within {} s", process.timeout.as_secs_f64()));
    timeout(process.timeout, request).await.map_err(silence)?
}

/// An error without the broker's URL, which a finding has anyway.
pub fn reason(error: Error) -> String {
    match error {
        Error::Connect { reason, .. } | Error::AccessRefused { reason, .. } | Error::Lost(reason) => reason,
        other => other.to_string(),
    }
}
