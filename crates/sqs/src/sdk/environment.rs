//! The settings of botocore in environment variables and the profile (`botocore/configprovider.py`).

use aws_config::{BehaviorVersion, ConfigLoader, SdkConfig};
use aws_smithy_types::retry::RetryConfig;
use aws_types::service_config::ServiceConfigKey;

use crate::options::Options;

pub(super) struct Environment {
    config: SdkConfig,
    ignores_endpoints: bool,
}

/// A loader for the profile of the options.
pub(super) fn loader(options: &Options) -> ConfigLoader {
    // A fixed retry configuration keeps the SDK from reading one: it panics at botocore's mode `legacy`, for example.
    let loader = aws_config::defaults(BehaviorVersion::latest()).retry_config(RetryConfig::standard());
    options.profile.iter().fold(loader, ConfigLoader::profile_name)
}

impl Environment {
    pub(super) async fn load(options: &Options) -> Self {
        // With a region and without credentials, the SDK only reads files.
        let config = loader(options).region("us-east-1").no_credentials().load().await;
        let environment = Environment { config, ignores_endpoints: false };
        let text = environment.text("ignore_configured_endpoint_urls").unwrap_or_default();
        let ignores_endpoints = options.client.ignores_endpoints.unwrap_or(text.eq_ignore_ascii_case("true"));
        Environment { ignores_endpoints, ..environment }
    }

    /// The variable `AWS_NAME`, or else `name` in the profile.
    pub(super) fn text(&self, name: &str) -> Option<String> {
        self.of_service("sqs", name)
    }

    /// The endpoint URL of a service: `given`, from a transport option, or else that of the environment or the profile.
    /// `None` with `ignore_configured_endpoint_urls`.
    pub(super) fn endpoint(&self, service: &str, given: Option<String>) -> Option<String> {
        given.or_else(|| self.of_service(service, "endpoint_url")).filter(|_| !self.ignores_endpoints)
    }

    /// Like [`text`](Self::text), but `AWS_NAME_SERVICE`, or the service's section of the profile, takes precedence.
    fn of_service(&self, service: &str, name: &str) -> Option<String> {
        let variable = format!("AWS_{}", name.to_ascii_uppercase());
        let key =
            ServiceConfigKey::builder().service_id(service).env(&variable).profile(name).build().ok()?;
        self.config.service_config()?.load_config(key).filter(|text| !text.is_empty())
    }
}
