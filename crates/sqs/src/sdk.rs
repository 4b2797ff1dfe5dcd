//! Asks the AWS SDK for what the options leave open: region, credentials and endpoints.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use aws_config::environment::EnvironmentVariableRegionProvider;
use aws_config::meta::region::RegionProviderChain;
use aws_config::profile::ProfileFileRegionProvider;
use aws_config::sts::AssumeRoleProvider;
use aws_config::{BehaviorVersion, Region, SdkConfig};
use aws_smithy_http_client::proxy::ProxyConfig;
use aws_smithy_http_client::tls::{Provider, rustls_provider::CryptoMode};
use aws_smithy_http_client::{Builder, Connector};
use aws_smithy_runtime_api::client::http::HttpConnectorSettings;
use aws_types::service_config::ServiceConfigKey;

use crate::credentials::CredentialsCache;
use crate::error::RequestError;
use crate::options::{Access, Options};
use crate::service::Service;

/// The most time for the transfer of a large message.
const S3_TIMEOUT: Duration = Duration::from_secs(60);

/// The configuration that all queues of a transport share.
pub(crate) struct Sdk {
    options: Arc<Options>,
    credentials: Arc<CredentialsCache>,
    config: SdkConfig,
    http: Arc<Connector>,
    /// For endpoints on this host, which a proxy cannot reach.
    direct: Arc<Connector>,
}

impl Sdk {
    /// Reads the environment and the profile. It makes no request.
    pub async fn load(options: Arc<Options>) -> Result<Self, RequestError> {
        let mut loader = aws_config::defaults(BehaviorVersion::latest());
        let mut of_profile = ProfileFileRegionProvider::builder();
        if let Some(profile) = &options.profile {
            (loader, of_profile) = (loader.profile_name(profile), of_profile.profile_name(profile));
        }
        // Like boto3, this does not ask the instance for its region: clients and workers have to agree.
        let region = RegionProviderChain::first_try(options.access.region.clone().map(Region::new))
            .or_else(EnvironmentVariableRegionProvider::new())
            .or_else(of_profile.build())
            .or_else("us-east-1");
        let http = Builder::new()
            .build_with_connector_fn(|settings, _| connector(settings.cloned(), ProxyConfig::from_env()));
        loader = loader.region(region).http_client(http);
        if let Some(keys) = options.access.keys() {
            loader = loader.credentials_provider(keys);
        }
        let config = loader.load().await;
        let credentials = Arc::new(match (&options.role, config.credentials_provider()) {
            (Some(role), _) => {
                let role = AssumeRoleProvider::builder(role).configure(&config).session_name("Celery");
                CredentialsCache::new(role.session_length(options.role_duration).build().await)
            }
            (None, Some(provider)) => CredentialsCache::new(provider),
            (None, None) => return Err(RequestError::Denied("there is no source of credentials".to_owned())),
        });
        let settings = HttpConnectorSettings::builder().connect_timeout(options.connect_timeout).build();
        let [http, direct] = [ProxyConfig::from_env(), ProxyConfig::disabled()]
            .map(|proxy| Arc::new(connector(Some(settings.clone()), proxy)));
        Ok(Sdk { options, credentials, config, http, direct })
    }

    /// The service `sqs` or `s3`. `access` has what a predefined queue overrides.
    pub fn service(&self, name: &'static str, access: &Access) -> Result<Service, RequestError> {
        let region = access.region.clone().or_else(|| self.config.region().map(ToString::to_string));
        let region = region.unwrap_or_default();
        let endpoint = self.endpoint(name, &region).trim_end_matches('/').to_owned();
        if !endpoint.parse::<http::Uri>().is_ok_and(|url| matches!(url.scheme_str(), Some("http" | "https")))
        {
            return Err(RequestError::Invalid(format!("the endpoint {endpoint:?} is not an HTTP URL")));
        }
        // As in kombu, the role comes before the keys of a queue.
        let credentials = match access.keys().filter(|_| self.options.role.is_none()) {
            Some(keys) => Arc::new(CredentialsCache::new(keys)),
            None => self.credentials.clone(),
        };
        let timeout = if name == "s3" { S3_TIMEOUT } else { self.options.read_timeout };
        let http = if is_loopback(&endpoint) { &self.direct } else { &self.http };
        Ok(Service { name, region, endpoint, credentials, http: http.clone(), timeout })
    }

    fn endpoint(&self, name: &str, region: &str) -> String {
        let key =
            ServiceConfigKey::builder().service_id(name).env("AWS_ENDPOINT_URL").profile("endpoint_url");
        let configured = key.build().ok().and_then(|key| self.config.service_config()?.load_config(key));
        let configured = configured.or_else(|| self.config.endpoint_url().map(str::to_owned));
        let of_url = self.options.endpoint.clone();
        let chosen = match name {
            "sqs" => of_url.or(configured),
            // An emulator serves S3 too. One of Amazon's endpoints for SQS does not.
            _ => {
                let is_emulator = |url: &String| {
                    self.options.has_host && !url.contains(".amazonaws.com") && !url.contains(".api.aws")
                };
                self.options.s3_endpoint.clone().or(configured).or(of_url.filter(is_emulator))
            }
        };
        let domain = if region.starts_with("cn-") { "amazonaws.com.cn" } else { "amazonaws.com" };
        chosen.unwrap_or_else(|| format!("https://{name}.{region}.{domain}"))
    }
}

fn is_loopback(endpoint: &str) -> bool {
    let url: http::Uri = endpoint.parse().unwrap_or_default();
    let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}

fn connector(settings: Option<HttpConnectorSettings>, proxy: ProxyConfig) -> Connector {
    let mut builder = Connector::builder().proxy_config(proxy);
    builder.set_connector_settings(settings);
    builder.tls_provider(Provider::Rustls(CryptoMode::Ring)).build()
}
