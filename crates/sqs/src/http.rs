//! Carries the requests of the SDK. The SDK's own HTTP client takes no client certificate, refuses certificates that
//! botocore accepts, such as a self-signed one, and reads responses of any size.

mod dialer;
mod stream;

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use aws_smithy_runtime_api::client::http::{
    HttpConnector, HttpConnectorFuture, SharedHttpClient, SharedHttpConnector, http_client_fn,
};
use aws_smithy_runtime_api::client::orchestrator::{HttpRequest, HttpResponse};
use aws_smithy_runtime_api::client::result::ConnectorError;
use aws_smithy_types::body::SdkBody;
use celeriac_broker::lock::lock;
use http::Uri;
use http::header::PROXY_AUTHORIZATION;
use http_body_util::{BodyExt, Limited};
use hyper_util::client::legacy::Client;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use tower::util::BoxCloneSyncService;

use self::dialer::Dialer;
use self::stream::Stream;
use crate::limits::MAX_PAYLOAD;
use crate::options::ClientConfig;

/// The SDK's HTTP client. `authorities` is a CA file that replaces the system's. The error names an invalid file.
pub(crate) fn client(config: &ClientConfig, authorities: Option<&str>) -> Result<SharedHttpClient, String> {
    let (dialer, default) = (Arc::new(Dialer::new(config, authorities)?), config.connect_timeout);
    // There is one pool of connections for each pair of timeouts, since providers of credentials set their own.
    let pools = Mutex::new(HashMap::new());
    Ok(http_client_fn(move |settings, _| {
        let (connect, read) = (settings.connect_timeout().unwrap_or(default), settings.read_timeout());
        let mut pools = lock(&pools);
        let new = || SharedHttpConnector::new(Pool::new(dialer.clone(), connect, read));
        pools.entry((connect, read)).or_insert_with(new).clone()
    }))
}

#[derive(Debug, Clone)]
struct Pool {
    dialer: Arc<Dialer>,
    client: Client<BoxCloneSyncService<Uri, TokioIo<Stream>, std::io::Error>, SdkBody>,
    timeout: Duration,
}

impl Pool {
    fn new(dialer: Arc<Dialer>, connect: Duration, read: Option<Duration>) -> Self {
        let shared = dialer.clone();
        let connector = tower::service_fn(move |url: Uri| {
            let dialer = shared.clone();
            async move { tokio::time::timeout(connect, dialer.connect(url)).await?.map(TokioIo::new) }
        });
        let mut builder = Client::builder(TokioExecutor::new());
        let client = builder.pool_timer(TokioTimer::new()).build(BoxCloneSyncService::new(connector));
        Pool { dialer, client, timeout: read.map_or(Duration::MAX, |read| read + connect) }
    }

    /// Sends a request and reads the whole response, so that the SDK's timeout and retries cover a download too.
    async fn exchange(&self, request: HttpRequest) -> Result<HttpResponse, ConnectorError> {
        let mut request = request.try_into_http1x().map_err(|error| ConnectorError::user(error.into()))?;
        if let Some(credentials) = self.dialer.proxy_authorization(request.uri()) {
            request.headers_mut().insert(PROXY_AUTHORIZATION, credentials);
        }
        let response =
            self.client.request(request).await.map_err(|error| ConnectorError::io(error.into()))?;
        let (head, body) = response.into_parts();
        let body = Limited::new(body, MAX_PAYLOAD).collect().await.map_err(ConnectorError::io)?;
        let response = http::Response::from_parts(head, SdkBody::from(body.to_bytes()));
        HttpResponse::try_from(response).map_err(|error| ConnectorError::other(error.into(), None))
    }
}

impl HttpConnector for Pool {
    fn call(&self, request: HttpRequest) -> HttpConnectorFuture {
        let pool = self.clone();
        HttpConnectorFuture::new(async move {
            let outcome = tokio::time::timeout(pool.timeout, pool.exchange(request)).await;
            outcome.map_err(|elapsed| ConnectorError::timeout(elapsed.into()))?
        })
    }
}
