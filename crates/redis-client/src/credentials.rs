//! Users and passwords that change, such as the tokens of IAM and Entra ID (redis-py's `CredentialProvider`).

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use futures_util::future::BoxFuture;
use futures_util::{FutureExt, TryFutureExt};
use redis::aio::MultiplexedConnection;
use redis::{RedisConnectionInfo, RedisResult};

/// How long a provider may take. It may have to ask a service.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The shortest time between two renewals.
const MIN_RENEWAL: Duration = Duration::from_millis(100);

/// The answer of a credential provider.
#[derive(Clone)]
pub struct Credentials {
    user: Option<String>,
    password: String,
    renew_after: Option<Duration>,
}

impl Credentials {
    /// Credentials for one login. Without a user, they are those of `default`.
    pub fn new(user: Option<String>, password: String) -> Self {
        Credentials { user: user.filter(|user| !user.is_empty()), password, renew_after: None }
    }

    /// Makes the open connection ask the provider again after this time, and log in again if the answer has changed.
    /// This is for servers that close a connection when its token expires.
    #[must_use]
    pub fn renew_after(self, time: Duration) -> Self {
        Credentials { renew_after: Some(time.max(MIN_RENEWAL)), ..self }
    }

    /// `login` with this user and password.
    pub(crate) fn replace(&self, login: &RedisConnectionInfo) -> RedisConnectionInfo {
        let login = RedisConnectionInfo::default().set_db(login.db()).set_protocol(login.protocol());
        self.user.iter().fold(login.set_password(&self.password), RedisConnectionInfo::set_username)
    }
}

/// Hides the password.
impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials").field("user", &self.user).finish_non_exhaustive()
    }
}

#[derive(Clone)]
pub(crate) struct Provider(Arc<dyn Fn() -> BoxFuture<'static, Result<Credentials, String>> + Send + Sync>);

impl Provider {
    pub(crate) fn new<Answer>(ask: impl Fn() -> Answer + Send + Sync + 'static) -> Self
    where
        Answer: Future<Output = Result<Credentials, Box<dyn Error + Send + Sync>>> + Send + 'static,
    {
        Provider(Arc::new(move || ask().map_err(|error| error.to_string()).boxed()))
    }

    /// A failure is an I/O error, which callers retry.
    pub(crate) async fn ask(&self) -> io::Result<Credentials> {
        let answer = tokio::time::timeout(TIMEOUT, self.0()).await;
        let answer = answer.unwrap_or_else(|_| Err(format!("no answer within {} s", TIMEOUT.as_secs())));
        answer.map_err(|reason| io::Error::other(format!("the credential provider failed: {reason}")))
    }

    /// Keeps a connection logged in, for as long as the credentials ask to be renewed. After a failure the last login
    /// still holds. If the server ends it, the next connection asks anew.
    pub(crate) async fn renew(self, mut connection: MultiplexedConnection, mut current: Credentials) {
        while let Some(time) = current.renew_after {
            tokio::time::sleep(time).await;
            match self.log_in_again(&mut connection, &current).await {
                Ok(renewed) => current = renewed,
                Err(error) => tracing::warn!("cannot renew the Redis login: {error}"),
            }
        }
    }

    async fn log_in_again(
        &self,
        connection: &mut MultiplexedConnection,
        current: &Credentials,
    ) -> RedisResult<Credentials> {
        let next = self.ask().await?;
        if (&next.user, &next.password) != (&current.user, &current.password) {
            redis::cmd("AUTH").arg(next.user.as_slice()).arg(&next.password).exec_async(connection).await?;
        }
        Ok(next)
    }
}

impl fmt::Debug for Provider {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Provider")
    }
}
