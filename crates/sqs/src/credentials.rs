//! Keeps the credentials that the SDK provides, and renews temporary ones. The SDK's own cache renews them seconds
//! before they expire, and fails requests if that does not work at once.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use aws_credential_types::Credentials;
use aws_credential_types::provider::error::CredentialsError;
use aws_credential_types::provider::{ProvideCredentials, SharedCredentialsProvider, future};
use tokio::sync::Mutex;

use crate::error::{RequestError, with_causes};

/// Credentials are renewed this long before they expire, or after half of their remaining life if that is later.
const MARGIN: Duration = Duration::from_secs(240);
/// Credentials without an expiry are read again after this time, since their file may have changed.
const REREAD: Duration = Duration::from_secs(900);
const TIMEOUT: Duration = Duration::from_secs(15);
/// Callers share a failure for this time, so that they do not wait for a timeout one after another.
const SHARED_FAILURE: Duration = Duration::from_secs(1);

#[derive(Clone)]
pub(crate) struct CredentialsCache {
    provider: SharedCredentialsProvider,
    /// The credentials, and when to renew them.
    current: Arc<Mutex<Option<(Credentials, SystemTime)>>>,
    /// Locked by the one caller that renews. It holds the last failure to renew, with its time.
    renewing: Arc<Mutex<Option<(RequestError, Instant)>>>,
}

impl CredentialsCache {
    pub(crate) fn new(provider: impl ProvideCredentials + 'static) -> Self {
        CredentialsCache {
            provider: SharedCredentialsProvider::new(provider),
            current: Arc::default(),
            renewing: Arc::default(),
        }
    }

    /// Valid credentials. While another caller renews them, or if that fails, the old ones are used until they expire.
    pub(crate) async fn current(&self) -> Result<Credentials, RequestError> {
        let known = self.current.lock().await.clone();
        let mut failure = match (known, self.renewing.try_lock()) {
            (Some((fresh, renewal)), _) if SystemTime::now() < renewal => return Ok(fresh),
            // This caller renews, unless another one does. It waits for that one only without valid credentials.
            (_, Ok(failure)) => failure,
            (Some((old, _)), Err(_)) if is_valid(&old) => return Ok(old),
            (_, Err(_)) => self.renewing.lock().await,
        };
        if let Some((error, _)) = failure.as_ref().filter(|(_, since)| since.elapsed() < SHARED_FAILURE) {
            return Err(error.clone());
        }
        self.renew().await.inspect_err(|error| *failure = Some((error.clone(), Instant::now())))
    }

    /// Loads credentials, unless the previous caller has just done so.
    async fn renew(&self) -> Result<Credentials, RequestError> {
        let known = self.current.lock().await.clone();
        if let Some((credentials, _)) = known.as_ref().filter(|(_, renewal)| SystemTime::now() < *renewal) {
            return Ok(credentials.clone());
        }
        let credentials = match (self.load().await, &known) {
            (Ok(credentials), _) => credentials,
            (Err(error), Some((old, _))) if is_valid(old) => {
                tracing::warn!("Cannot renew the credentials for SQS: {error}");
                old.clone()
            }
            // A source that has worked before may work again.
            (Err(error), Some(_)) => return Err(RequestError::Unavailable(error.to_string())),
            (Err(error), None) => return Err(error),
        };
        let now = SystemTime::now();
        let left = credentials.expiry().map(|expiry| expiry.duration_since(now).unwrap_or_default());
        let renewal = now + left.map_or(REREAD, |left| left - MARGIN.min(left / 2));
        *self.current.lock().await = Some((credentials.clone(), renewal));
        Ok(credentials)
    }

    async fn load(&self) -> Result<Credentials, RequestError> {
        let loaded = tokio::time::timeout(TIMEOUT, self.provider.provide_credentials()).await;
        loaded.unwrap_or_else(|_| Err(CredentialsError::provider_timed_out(TIMEOUT))).map_err(|error| {
            match error {
                CredentialsError::CredentialsNotLoaded(_) => RequestError::Denied(
                    "found no AWS credentials in the URL, the environment, a profile or a role".to_owned(),
                ),
                CredentialsError::InvalidConfiguration(_) => RequestError::Denied(with_causes(&error)),
                _ => RequestError::Unavailable(with_causes(&error)),
            }
        })
    }
}

impl ProvideCredentials for CredentialsCache {
    fn provide_credentials<'a>(&'a self) -> future::ProvideCredentials<'a>
    where
        Self: 'a,
    {
        future::ProvideCredentials::new(async {
            self.current().await.map_err(CredentialsError::provider_error)
        })
    }
}

impl fmt::Debug for CredentialsCache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("CredentialsCache")
    }
}

fn is_valid(credentials: &Credentials) -> bool {
    credentials.expiry().is_none_or(|expiry| SystemTime::now() < expiry)
}
