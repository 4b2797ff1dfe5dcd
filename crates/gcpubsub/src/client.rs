//! Calls to the service, with their deadlines and retries.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use celeriac_broker::Error;
use celeriac_broker::lock::lock;
use futures_util::Stream;
use http::uri::PathAndQuery;
use prost::Message;
use tokio::time::{Instant, sleep, timeout_at};
use tonic::client::Grpc;
use tonic::metadata::MetadataMap;
use tonic::transport::Channel;
use tonic::{Code, Request, Status, Streaming};
use tonic_prost::ProstCodec;

use crate::api::{self, PullResponse, StreamingPullRequest};
use crate::channel::Dialer;
use crate::credentials::Credentials;
use crate::failure::{causes, limited};
use crate::options::Options;
use crate::routing::{self, Routed};

/// Creating a subscription can take many seconds.
pub(crate) const CALL_TIMEOUT: Duration = Duration::from_secs(30);
const FIRST_PAUSE: Duration = Duration::from_millis(50);
const LONGEST_PAUSE: Duration = Duration::from_secs(1);
/// The service sends at most 10 MB in a response. The emulator has no limit.
const MAX_RESPONSE: usize = 1 << 30;

pub(crate) struct Client {
    pub options: Options,
    dialer: Dialer,
    channel: Mutex<Channel>,
    credentials: Option<Credentials>,
    /// Whether any call has succeeded, which shows that the credentials were valid once.
    was_accepted: AtomicBool,
}

/// The pauses between the attempts of one call.
pub(crate) struct Retries<'a> {
    client: &'a Client,
    method: &'static str,
    started: Instant,
    pause: Duration,
}

impl Client {
    /// Finds the application default credentials, unless this is an emulator, and connects.
    pub(crate) async fn connect(options: Options) -> Result<Self, Error> {
        let failed = |reason: String| Error::Connect { broker: options.display_url(), reason };
        let dialer = Dialer::new(&options).map_err(|error| failed(causes(&error)))?;
        let mut credentials = None;
        if !options.is_emulated() {
            let found = Credentials::find(options.credentials_file.as_deref()).await;
            credentials =
                Some(found.map_err(|reason| failed(format!("application default credentials: {reason}")))?);
        }
        let channel = limited(dialer.connect()).await.map_err(|reason| match &options.proxy {
            Some(proxy) => failed(format!("through the proxy {}: {reason}", proxy.address)),
            None => failed(reason),
        })?;
        Ok(Client { options, dialer, channel: Mutex::new(channel), credentials, was_accepted: false.into() })
    }

    /// Calls a method, and repeats it after temporary failures until `retry_timeout_seconds` has passed.
    pub(crate) async fn call<Q, R>(&self, method: &'static str, request: Q) -> Result<R, Error>
    where
        Q: Routed + Clone,
        R: Message + Default + 'static,
    {
        let mut retries = self.retries(method);
        loop {
            match self.attempt(method, request.clone(), CALL_TIMEOUT).await {
                Ok(response) => return Ok(response),
                Err(status) => retries.after(&status).await?,
            }
        }
    }

    pub(crate) async fn attempt<Q, R>(
        &self,
        method: &'static str,
        body: Q,
        limit: Duration,
    ) -> Result<R, Status>
    where
        Q: Routed,
        R: Message + Default + 'static,
    {
        let request = self.request(routing::parameters(method, body.resource()), body, limit).await?;
        let deadline = Instant::now() + limit;
        let method = PathAndQuery::from_static(method);
        let call = async { self.grpc().await?.unary(request, method, ProstCodec::default()).await };
        match timeout_at(deadline, call).await {
            Ok(Ok(response)) => {
                self.was_accepted.store(true, Ordering::Relaxed);
                Ok(response.into_inner())
            }
            // tonic reports the deadline as a cancellation.
            Ok(Err(status)) if Instant::now() < deadline => Err(status),
            _ => Err(Status::deadline_exceeded(format!("no answer within {limit:?}"))),
        }
    }

    pub(crate) fn retries(&self, method: &'static str) -> Retries<'_> {
        Retries { client: self, method, started: Instant::now(), pause: FIRST_PAUSE }
    }

    /// Opens a streaming pull. The call may not return until the first message arrives.
    pub(crate) async fn stream(
        &self,
        subscription: &str,
        requests: impl Stream<Item = StreamingPullRequest> + Send + 'static,
        limit: Duration,
    ) -> Result<Streaming<PullResponse>, Status> {
        let request =
            self.request(routing::parameters(api::STREAMING_PULL, subscription), requests, limit).await?;
        let method = PathAndQuery::from_static(api::STREAMING_PULL);
        Ok(self.grpc().await?.streaming(request, method, ProstCodec::default()).await?.into_inner())
    }

    /// Adds the credentials, the routing header (`route` names the topic or subscription) and the deadline to a body.
    async fn request<T>(&self, route: String, body: T, limit: Duration) -> Result<Request<T>, Status> {
        let mut request = Request::new(body);
        if let Some(credentials) = &self.credentials {
            let headers = credentials.headers().await.map_err(Status::unavailable)?;
            *request.metadata_mut() = MetadataMap::from_headers(headers);
        }
        let route = route.try_into().map_err(|error| Status::invalid_argument(format!("{error}")))?;
        request.metadata_mut().insert(routing::HEADER, route);
        // Without a deadline, the emulator keeps giving messages to a client that has died.
        request.set_timeout(limit);
        Ok(request)
    }

    async fn grpc(&self) -> Result<Grpc<Channel>, Status> {
        let mut grpc = Grpc::new(self.channel().clone()).max_decoding_message_size(MAX_RESPONSE);
        grpc.ready().await.map_err(|error| Status::unavailable(causes(&error)))?;
        Ok(grpc)
    }

    fn channel(&self) -> MutexGuard<'_, Channel> {
        lock(&self.channel)
    }

    /// Converts a gRPC status. [`Error::Lost`] stands for a temporary failure, after which a call is repeated.
    pub(crate) fn error(&self, status: &Status) -> Error {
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

impl Retries<'_> {
    /// Prepares the next attempt after a failure, or returns the error that ends the call.
    pub(crate) async fn after(&mut self, status: &Status) -> Result<(), Error> {
        let client = self.client;
        match (status.code(), &client.credentials) {
            // The connection may be dead, so it is replaced: a short lease would expire before keepalive pings notice.
            (Code::DeadlineExceeded, _) => *client.channel() = client.dialer.connect_lazy(),
            (Code::Unauthenticated, Some(credentials)) => credentials.forget(),
            _ => {}
        }
        let error = client.error(status);
        if !error.is_recoverable() || self.started.elapsed() >= client.options.retry_timeout {
            return Err(error);
        }
        // Only the first failure of a call is logged.
        if self.pause == FIRST_PAUSE {
            tracing::warn!(
                "Pub/Sub: retrying {}: {error}",
                self.method.rsplit('/').next().unwrap_or_default()
            );
        }
        self.pause().await;
        Ok(())
    }

    pub(crate) async fn pause(&mut self) {
        sleep(self.pause).await;
        self.pause = (self.pause * 2).min(LONGEST_PAUSE);
    }
}
