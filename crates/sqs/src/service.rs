//! Sends signed requests to one service of AWS.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use aws_credential_types::Credentials;
use aws_sigv4::http_request::{
    PayloadChecksumKind, PercentEncodingMode, SignableBody, SignableRequest, SigningSettings,
    UriPathNormalizationMode, sign,
};
use aws_sigv4::sign::v4::SigningParams;
use aws_smithy_http_client::Connector;
use aws_smithy_runtime_api::box_error::BoxError;
use aws_smithy_runtime_api::client::http::HttpConnector;
use aws_smithy_runtime_api::client::orchestrator::HttpRequest;
use aws_smithy_types::body::SdkBody;
use aws_smithy_types::byte_stream::ByteStream;
use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::credentials::CredentialsCache;
use crate::error::{RequestError, with_causes};
use crate::limits::MAX_PAYLOAD;

/// The pauses before the second and the third attempt.
const RETRIES: [Duration; 2] = [Duration::from_millis(50), Duration::from_millis(500)];

/// SQS or S3 in one region, with the credentials for it.
#[derive(Clone)]
pub(crate) struct Service {
    /// `sqs` or `s3`.
    pub name: &'static str,
    pub region: String,
    /// The URL without a slash at its end.
    pub endpoint: String,
    pub credentials: Arc<CredentialsCache>,
    pub http: Arc<Connector>,
    /// The most time for an attempt, without the wait of a long poll.
    pub timeout: Duration,
}

/// A request before it is signed.
#[derive(Default)]
pub(crate) struct Request<'a> {
    pub method: http::Method,
    /// Percent-encoded, without the first slash.
    pub path: &'a str,
    pub headers: &'a [(&'a str, &'a str)],
    pub body: Bytes,
    /// How long the server may wait before it responds.
    pub wait: Duration,
}

impl Service {
    /// Calls an action of SQS.
    pub async fn call<T: DeserializeOwned>(&self, action: &str, input: &Value) -> Result<T, RequestError> {
        let target = format!("AmazonSQS.{action}");
        let request = Request {
            method: http::Method::POST,
            path: "",
            headers: &[("content-type", "application/x-amz-json-1.0"), ("x-amz-target", &target)],
            body: input.to_string().into(),
            wait: Duration::from_secs(input.get("WaitTimeSeconds").and_then(Value::as_u64).unwrap_or(0)),
        };
        let output = self.send(&request).await?;
        serde_json::from_slice(if output.is_empty() { b"{}" } else { &output })
            .map_err(|error| RequestError::Unavailable(format!("invalid response to {action}: {error}")))
    }

    /// Returns the body of the response. Like the SDK, it makes three attempts.
    pub async fn send(&self, request: &Request<'_>) -> Result<Vec<u8>, RequestError> {
        for pause in RETRIES {
            match self.attempt(request).await {
                Err(RequestError::Unavailable(_)) => tokio::time::sleep(pause).await,
                outcome => return outcome,
            }
        }
        self.attempt(request).await
    }

    async fn attempt(&self, request: &Request<'_>) -> Result<Vec<u8>, RequestError> {
        let signed = self.sign(request, self.credentials.current().await?);
        let signed = signed.map_err(|error| RequestError::Invalid(with_causes(&*error)))?;
        let timeout = self.timeout + request.wait;
        match tokio::time::timeout(timeout, self.exchange(signed)).await {
            Ok(Ok((200..300, body))) => Ok(body),
            Ok(Ok((status, body))) => Err(RequestError::from_response(status, &body)),
            Ok(Err(error)) => Err(RequestError::Unavailable(with_causes(&*error))),
            Err(_) => Err(RequestError::Unavailable(format!("no response within {timeout:?}"))),
        }
    }

    fn sign(&self, request: &Request<'_>, credentials: Credentials) -> Result<HttpRequest, BoxError> {
        let mut settings = SigningSettings::default();
        if self.name == "s3" {
            settings.payload_checksum_kind = PayloadChecksumKind::XAmzSha256;
            settings.percent_encoding_mode = PercentEncodingMode::Single;
            settings.uri_path_normalization_mode = UriPathNormalizationMode::Disabled;
        }
        let identity = credentials.into();
        let parameters = SigningParams::builder().identity(&identity).region(&self.region).name(self.name);
        let parameters = parameters.time(SystemTime::now()).settings(settings).build()?.into();
        let (url, headers) = (format!("{}/{}", self.endpoint, request.path), request.headers.iter().copied());
        let body = SignableBody::Bytes(&request.body);
        let signable = SignableRequest::new(request.method.as_str(), &url, headers.clone(), body)?;
        let signature = sign(signable, &parameters)?.into_parts().0;
        let mut signed = http::Request::builder().method(&request.method).uri(&url);
        for (name, value) in headers.chain(signature.headers()) {
            signed = signed.header(name, value);
        }
        Ok(signed.body(SdkBody::from(request.body.clone()))?.try_into()?)
    }

    async fn exchange(&self, request: HttpRequest) -> Result<(u16, Vec<u8>), BoxError> {
        let response = self.http.call(request).await?;
        let status = response.status().as_u16();
        let (mut chunks, mut body) = (ByteStream::new(response.into_body()), Vec::new());
        while let Some(chunk) = chunks.try_next().await? {
            if body.len() + chunk.len() > MAX_PAYLOAD {
                return Err(format!("the response is larger than {MAX_PAYLOAD} bytes").into());
            }
            body.extend_from_slice(&chunk);
        }
        Ok((status, body))
    }
}
