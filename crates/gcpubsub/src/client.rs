//! Calls to the service: the channel, credentials, timeouts and retries.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use celeriac_broker::Error;
use futures_util::Stream;
use gcp_auth::{CustomServiceAccount, TokenProvider};
use http::uri::PathAndQuery;
use prost::Message;
use tokio::time::{Instant, sleep, timeout};
use tonic::client::Grpc;
use tonic::metadata::AsciiMetadataValue;
use tonic::transport::{Channel, ClientTlsConfig, Endpoint};
use tonic::{Code, Request, Status, Streaming};
use tonic_prost::ProstCodec;

use crate::api::{self, PullResponse, StreamingPullRequest};
use crate::options::Options;

const SCOPES: &[&str] = &["https://www.googleapis.com/auth/pubsub"];
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Creating a subscription can take many seconds.
pub const CALL_TIMEOUT: Duration = Duration::from_secs(30);
const FIRST_PAUSE: Duration = Duration::from_millis(50);
const LONGEST_PAUSE: Duration = Duration::from_secs(1);
/// The service sends at most 10 MB in a response. The emulator has no limit.
const MAX_RESPONSE: usize = 1 << 30;

pub struct Client {
    pub options: Options,
    endpoint: Endpoint,
    channel: Mutex<Channel>,
    credentials: Option<Arc<dyn TokenProvider>>,
    /// Whether a call has succeeded.
    was_accepted: AtomicBool,
}

impl Client {
    /// Finds the application default credentials, unless this is an emulator, and connects.
    pub async fn connect(options: Options) -> Result<Self, Error> {
        let broker = options.display_url();
        let failed = |reason: String| Error::Connect { broker: broker.clone(), reason };
        let mut endpoint = Endpoint::from(options.endpoint.clone()).connect_timeout(CONNECT_TIMEOUT);
        let mut credentials = None;
        if !options.is_emulated() {
            let tls = ClientTlsConfig::new().with_native_roots();
            endpoint = endpoint.tls_config(tls).map_err(|error| failed(causes(&error)))?;
            let found = limited(async {
                let provider = match &options.credentials_file {
                    None => gcp_auth::provider().await?,
                    Some(file) => Arc::new(CustomServiceAccount::from_file(file)?),
                };
                provider.token(SCOPES).await.map(|_| provider)
            });
            credentials = Some(
                found.await.map_err(|reason| failed(format!("application default credentials: {reason}")))?,
            );
        }
        let channel = limited(endpoint.connect()).await.map_err(failed)?;
        Ok(Client {
            options,
            endpoint,
            channel: Mutex::new(channel),
            credentials,
            was_accepted: AtomicBool::new(false),
        })
    }

    /// Calls a method, and repeats it after temporary failures until `retry_timeout_seconds` has passed.
    pub async fn call<Q, R>(&self, method: &'static str, request: Q) -> Result<R, Error>
    where
        Q: Message + Clone + 'static,
        R: Message + Default + 'static,
    {
        self.call_within(CALL_TIMEOUT, method, request).await
    }

    /// The same, with another time limit for each attempt.
    pub async fn call_within<Q, R>(
        &self,
        limit: Duration,
        method: &'static str,
        request: Q,
    ) -> Result<R, Error>
    where
        Q: Message + Clone + 'static,
        R: Message + Default + 'static,
    {
        let (started, mut pause) = (Instant::now(), FIRST_PAUSE);
        loop {
            let attempt = async {
                let (mut grpc, request) = self.prepare(request.clone()).await?;
                grpc.unary(request, PathAndQuery::from_static(method), ProstCodec::default()).await
            };
            let error = match timeout(limit, attempt).await {
                Ok(Ok(response)) => {
                    self.was_accepted.store(true, Ordering::Relaxed);
                    return Ok(response.into_inner());
                }
                Ok(Err(status)) => self.error(&status),
                Err(_) => {
                    // The channel reconnects by itself only when its socket reports an error.
                    *self.channel() = self.endpoint.connect_lazy();
                    Error::Lost(format!("no answer within {limit:?}"))
                }
            };
            if !error.is_recoverable() || started.elapsed() >= self.options.retry_timeout {
                return Err(error);
            }
            if pause == FIRST_PAUSE {
                tracing::warn!("Pub/Sub: retrying {}: {error}", method.rsplit('/').next().unwrap_or(method));
            }
            sleep(pause).await;
            pause = (pause * 2).min(LONGEST_PAUSE);
        }
    }

    /// Opens a streaming pull. This may only return with the first message.
    pub async fn stream(
        &self,
        requests: impl Stream<Item = StreamingPullRequest> + Send + 'static,
        deadline: Duration,
    ) -> Result<Streaming<PullResponse>, Status> {
        let (mut grpc, mut request) = self.prepare(requests).await?;
        // Without a deadline, the emulator keeps giving messages to the stream of a client that has died.
        request.set_timeout(deadline);
        let method = PathAndQuery::from_static(api::STREAMING_PULL);
        Ok(grpc.streaming(request, method, ProstCodec::default()).await?.into_inner())
    }

    async fn prepare<T>(&self, body: T) -> Result<(Grpc<Channel>, Request<T>), Status> {
        let mut request = Request::new(body);
        if let Some(credentials) = &self.credentials {
            let token =
                credentials.token(SCOPES).await.map_err(|error| Status::unavailable(causes(&error)))?;
            let mut value = AsciiMetadataValue::try_from(format!("Bearer {}", token.as_str()))
                .map_err(|_| Status::unauthenticated("the access token has invalid characters"))?;
            value.set_sensitive(true);
            request.metadata_mut().insert("authorization", value);
        }
        let mut grpc = Grpc::new(self.channel().clone()).max_decoding_message_size(MAX_RESPONSE);
        grpc.ready().await.map_err(|error| Status::unavailable(causes(&error)))?;
        Ok((grpc, request))
    }

    fn channel(&self) -> MutexGuard<'_, Channel> {
        self.channel.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn error(&self, status: &Status) -> Error {
        let reason = status.message().to_owned();
        match status.code() {
            Code::NotFound => Error::NotFound(reason),
            // The token has expired on its way, or was revoked. A new one may work.
            Code::Unauthenticated if self.was_accepted.load(Ordering::Relaxed) => Error::Lost(reason),
            Code::PermissionDenied | Code::Unauthenticated => {
                Error::AccessRefused { broker: self.options.display_url(), reason }
            }
            Code::AlreadyExists
            | Code::InvalidArgument
            | Code::FailedPrecondition
            | Code::OutOfRange
            | Code::Unimplemented => Error::Precondition(reason),
            code => Error::Lost(format!("{code:?}: {reason}")),
        }
    }
}

/// Limits the time of a step of connecting.
async fn limited<T, E: std::error::Error>(step: impl Future<Output = Result<T, E>>) -> Result<T, String> {
    let outcome = timeout(CONNECT_TIMEOUT, step).await;
    outcome.map_err(|_| format!("no answer within {CONNECT_TIMEOUT:?}"))?.map_err(|error| causes(&error))
}

/// An error with its causes: tonic's own text is only "transport error".
fn causes(error: &dyn std::error::Error) -> String {
    let mut texts: Vec<_> =
        std::iter::successors(Some(error), |error| (*error).source()).map(ToString::to_string).collect();
    texts.dedup_by(|cause, effect| effect.ends_with(cause.as_str()));
    texts.join(": ")
}
