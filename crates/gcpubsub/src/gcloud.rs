//! Tokens of the account that the `gcloud` command uses. Google's crate does not offer them.

use std::process::Stdio;
use std::time::{Duration, Instant};

use google_cloud_auth::credentials::{CacheableResource, CredentialsProvider, EntityTag};
use google_cloud_auth::errors::CredentialsError;
use http::header::AUTHORIZATION;
use http::{Extensions, HeaderMap, HeaderValue};
use tokio::process::Command;
use tokio::sync::Mutex;

/// How long a token is reused. It is short, since `gcloud` prints a cached token and does not say when that expires.
const TOKEN_LIFETIME: Duration = Duration::from_secs(180);

/// Caches the `Authorization` header, with the time when `gcloud` printed its token.
#[derive(Debug, Default)]
pub(crate) struct Gcloud(Mutex<Option<(HeaderValue, Instant)>>);

impl CredentialsProvider for Gcloud {
    async fn headers(&self, _: Extensions) -> Result<CacheableResource<HeaderMap>, CredentialsError> {
        let mut cached = self.0.lock().await;
        let (token, _) = match &*cached {
            Some(token) if token.1.elapsed() < TOKEN_LIFETIME => token,
            _ => cached.insert((authorization().await?, Instant::now())),
        };
        let data = HeaderMap::from_iter([(AUTHORIZATION, token.clone())]);
        Ok(CacheableResource::New { entity_tag: EntityTag::new(), data })
    }

    async fn universe_domain(&self) -> Option<String> {
        None
    }
}

/// Runs `gcloud` for a token. The `false` in each error says that the failure is not transient.
async fn authorization() -> Result<HeaderValue, CredentialsError> {
    let mut command = Command::new("gcloud");
    command.args(["auth", "print-access-token", "--quiet"]).stdin(Stdio::null()).kill_on_drop(true);
    let output = command.output().await.map_err(|error| CredentialsError::from_source(false, error))?;
    if !output.status.success() {
        return Err(CredentialsError::from_msg(false, String::from_utf8_lossy(&output.stderr).trim()));
    }
    let mut value = HeaderValue::from_bytes(&[b"Bearer ", output.stdout.trim_ascii()].concat())
        .map_err(|error| CredentialsError::from_source(false, error))?;
    value.set_sensitive(true);
    Ok(value)
}
