//! Configures the clients of the AWS SDK as kombu and botocore configure theirs.

mod environment;

use std::sync::Arc;
use std::time::Duration;

use aws_config::environment::EnvironmentVariableRegionProvider;
use aws_config::identity::IdentityCache;
use aws_config::meta::region::RegionProviderChain;
use aws_config::profile::ProfileFileRegionProvider;
use aws_config::stalled_stream_protection::StalledStreamProtectionConfig;
use aws_config::sts::AssumeRoleProvider;
use aws_config::{Region, SdkConfig};
use aws_credential_types::provider::SharedCredentialsProvider;
use aws_smithy_runtime_api::client::http::SharedHttpClient;
use aws_smithy_types::retry::RetryConfig;
use aws_smithy_types::timeout::TimeoutConfig;
use aws_types::origin::Origin;

use self::environment::{Environment, loader};
use crate::credentials::CredentialsCache;
use crate::error::RequestError;
use crate::http;
use crate::options::{Access, ClientConfig, Options, is_http_url};

/// The most time for the transfer of a large message.
const S3_TIMEOUT: Duration = Duration::from_secs(60);
/// The longest pause before the second attempt. The SDK chooses each pause at random, and doubles this limit.
const BACKOFF: Duration = Duration::from_millis(250);

/// The configuration that all queues of a transport share.
pub(crate) struct Sdk {
    options: Arc<Options>,
    environment: Environment,
    config: SdkConfig,
    credentials: CredentialsCache,
    http: SharedHttpClient,
}

impl Sdk {
    /// Reads the environment, the profile and certificates. It makes no request.
    pub(crate) async fn load(options: Arc<Options>) -> Result<Self, RequestError> {
        let environment = Environment::load(&options).await;
        let authorities = options.ca_bundle.clone().or_else(|| environment.text("ca_bundle"));
        let authorities = authorities.or_else(|| std::env::var("REQUESTS_CA_BUNDLE").ok());
        let http = |config| http::client(config, authorities.as_deref()).map_err(RequestError::Invalid);
        // The providers of credentials get a default HTTP client: the option `client-config` does not apply to them.
        let plain = ClientConfig::default();
        let mut loader = loader(&options).region(region(&options)).http_client(http(&plain)?);
        if let Some(keys) = options.access.keys() {
            loader = loader.credentials_provider(keys);
        }
        let config = loader.retry_config(retries(&options.client, &environment)?).load().await;
        let credentials = match (&options.role, config.credentials_provider()) {
            (Some(role), _) => {
                let config = with_endpoint(&config, environment.endpoint("sts", None))?;
                let role = AssumeRoleProvider::builder(role).configure(&config).session_name("Celery");
                CredentialsCache::new(role.session_length(options.role_duration).build().await)
            }
            (None, Some(provider)) => CredentialsCache::new(provider),
            (None, None) => return Err(RequestError::Denied("no credentials are configured".to_owned())),
        };
        Ok(Sdk { http: http(&options.client)?, options, environment, config, credentials })
    }

    /// A client of SQS. `access` has what a predefined queue overrides.
    pub(crate) fn sqs(&self, access: &Access) -> Result<aws_sdk_sqs::Client, RequestError> {
        let Options { host, endpoint, client, .. } = &*self.options;
        let endpoint = host.clone().or_else(|| self.environment.endpoint("sqs", endpoint.clone()));
        Ok(aws_sdk_sqs::Client::new(&with_endpoint(&self.shared(access, client.read_timeout), endpoint)?))
    }

    /// A client of S3, in the same region.
    pub(crate) fn s3(&self, access: &Access) -> Result<aws_sdk_s3::Client, RequestError> {
        // If the broker URL names an emulator, that serves S3 too. Amazon's own endpoints for SQS do not.
        let is_emulator = |url: &String| !url.contains(".amazonaws.") && !url.contains(".api.aws");
        let endpoint = self.options.s3_endpoint.clone().or_else(|| self.environment.endpoint("s3", None));
        let endpoint = endpoint.or_else(|| self.options.host.clone().filter(is_emulator));
        let config = with_endpoint(&self.shared(access, S3_TIMEOUT), endpoint)?;
        let config =
            aws_sdk_s3::config::Builder::from(&config).force_path_style(config.endpoint_url().is_some());
        Ok(aws_sdk_s3::Client::from_conf(config.build()))
    }

    /// The credentials for a queue. As in kombu, `sts_role_arn` takes precedence over a predefined queue's own keys.
    pub(crate) fn credentials(&self, access: &Access) -> CredentialsCache {
        let keys = access.keys().filter(|_| self.options.role.is_none());
        keys.map_or_else(|| self.credentials.clone(), CredentialsCache::new)
    }

    /// The configuration for both SQS and S3. [`CredentialsCache`] replaces the SDK's identity cache.
    fn shared(&self, access: &Access, timeout: Duration) -> SdkConfig {
        let client = &self.options.client;
        let named = client.region.as_deref().or(access.region.as_deref());
        let named = named.or(self.config.region().map(Region::as_ref)).unwrap_or_default();
        // As in botocore, a region such as `us-east-1-fips` means the FIPS endpoint of `us-east-1`.
        let region = named.replace("fips-", "").replace("-fips", "");
        let fips = region != named || client.fips.or(self.config.use_fips()).unwrap_or(false);
        let dual_stack = client.dual_stack.or(self.config.use_dual_stack()).unwrap_or(false);
        let timeouts = TimeoutConfig::builder().connect_timeout(client.connect_timeout);
        let config = self.config.to_builder().region(Region::new(region)).http_client(self.http.clone());
        config
            .use_fips(fips)
            .use_dual_stack(dual_stack)
            .credentials_provider(SharedCredentialsProvider::new(self.credentials(access)))
            .identity_cache(IdentityCache::no_cache())
            .stalled_stream_protection(StalledStreamProtectionConfig::disabled())
            .timeout_config(timeouts.operation_attempt_timeout(timeout).build())
            .build()
    }
}

pub(crate) fn with_timeout(client: &aws_sdk_sqs::Client, timeout: Duration) -> aws_sdk_sqs::Client {
    let timeouts = client.config().timeout_config().map(TimeoutConfig::to_builder).unwrap_or_default();
    let timeouts = timeouts.operation_attempt_timeout(timeout).build();
    aws_sdk_sqs::Client::from_conf(client.config().to_builder().timeout_config(timeouts).build())
}

/// As in botocore, a named endpoint replaces those for FIPS and IPv6. The SDK would refuse the combination.
fn with_endpoint(config: &SdkConfig, endpoint: Option<String>) -> Result<SdkConfig, RequestError> {
    let mut config = match &endpoint {
        None => config.to_builder(),
        Some(url) if is_http_url(url) => config.to_builder().use_fips(false).use_dual_stack(false),
        Some(url) => return Err(RequestError::Invalid(format!("the endpoint {url:?} is not an HTTP URL"))),
    };
    // A client would otherwise look for its endpoint in the environment again.
    config.insert_origin("endpoint_url", Origin::shared_config());
    config.set_endpoint_url(endpoint);
    Ok(config.build())
}

/// Like boto3, this does not ask EC2's metadata for the region, so that Python's clients and this worker use the same.
fn region(options: &Options) -> RegionProviderChain {
    let of_profile =
        options.profile.iter().fold(ProfileFileRegionProvider::builder(), |of, name| of.profile_name(name));
    RegionProviderChain::first_try(options.access.region.clone().map(Region::new))
        .or_else(EnvironmentVariableRegionProvider::new())
        .or_else(of_profile.build())
        .or_else("us-east-1")
}

fn retries(client: &ClientConfig, environment: &Environment) -> Result<RetryConfig, RequestError> {
    let is_adaptive =
        client.is_adaptive.unwrap_or_else(|| environment.text("retry_mode").as_deref() == Some("adaptive"));
    let config = if is_adaptive { RetryConfig::adaptive() } else { RetryConfig::standard() };
    let attempts = match (client.attempts(), environment.text("max_attempts")) {
        (None, Some(text)) => text.parse().ok().filter(|attempts| *attempts > 0).ok_or_else(|| {
            RequestError::Invalid("AWS_MAX_ATTEMPTS or max_attempts must be a number above 0".to_owned())
        })?,
        (attempts, _) => attempts.unwrap_or(config.max_attempts()),
    };
    Ok(config.with_max_attempts(attempts).with_initial_backoff(BACKOFF))
}
