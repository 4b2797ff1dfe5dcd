//! `client-config`: the settings of botocore's clients (`botocore/config.py`).

use std::time::Duration;

use super::values::{UNKNOWN, flag, host_label, is_http_url, timeout, whole};

/// A field that is `None` takes its value from the environment or the AWS profile.
#[derive(Clone)]
pub(crate) struct ClientConfig {
    pub connect_timeout: Duration,
    pub read_timeout: Duration,
    /// Overrides the regions of the transport options and of predefined queues.
    pub region: Option<String>,
    pub fips: Option<bool>,
    pub dual_stack: Option<bool>,
    /// Whether to ignore the endpoint URLs that the environment or the profile sets.
    pub ignores_endpoints: Option<bool>,
    /// The attempts of a request, including the first.
    total_attempts: Option<u32>,
    retries: Option<u32>,
    /// Whether the SDK retries in its mode `adaptive`, which also limits the rate of requests.
    pub is_adaptive: Option<bool>,
    pub http_proxy: Option<String>,
    pub https_proxy: Option<String>,
    /// The paths of the client certificate and, unless that file contains it, of its key.
    pub certificate: Vec<String>,
}

impl Default for ClientConfig {
    fn default() -> Self {
        ClientConfig {
            connect_timeout: Duration::from_secs(5),
            read_timeout: Duration::from_secs(10),
            region: None,
            fips: None,
            dual_stack: None,
            ignores_endpoints: None,
            total_attempts: None,
            retries: None,
            is_adaptive: None,
            http_proxy: None,
            https_proxy: None,
            certificate: Vec::new(),
        }
    }
}

impl ClientConfig {
    pub(crate) fn attempts(&self) -> Option<u32> {
        self.total_attempts.or(self.retries.map(|retries| retries.saturating_add(1)))
    }

    pub(super) fn set(&mut self, name: &str, value: &str) -> Result<(), String> {
        match name {
            "connect_timeout" => self.connect_timeout = timeout(value)?,
            "read_timeout" => self.read_timeout = timeout(value)?,
            "region_name" => self.region = Some(host_label(value)?),
            "use_fips_endpoint" => self.fips = Some(flag(value)?),
            "use_dualstack_endpoint" => self.dual_stack = Some(flag(value)?),
            "ignore_configured_endpoint_urls" => self.ignores_endpoints = Some(flag(value)?),
            "retries.total_max_attempts" => self.total_attempts = Some(whole(value, 1..=u32::MAX)?),
            "retries.max_attempts" => self.retries = Some(whole(value, 0..=u32::MAX)?),
            "retries.mode" if matches!(value, "legacy" | "standard" | "adaptive") => {
                self.is_adaptive = Some(value == "adaptive")
            }
            "retries.mode" => return Err("expected legacy, standard or adaptive".to_owned()),
            "proxies.http" => self.http_proxy = Some(proxy(value)?),
            "proxies.https" => self.https_proxy = Some(proxy(value)?),
            "client_cert" if self.certificate.len() < 2 => self.certificate.push(value.into()),
            "client_cert" => return Err("expected a certificate and at most a key".to_owned()),
            _ => return Err(UNKNOWN.to_owned()),
        }
        Ok(())
    }
}

/// As in botocore, the scheme may be missing.
fn proxy(text: &str) -> Result<String, String> {
    let url = match text.contains("://") {
        true => text.to_owned(),
        false => format!("http://{}", text.trim_start_matches('/')),
    };
    is_http_url(&url).then_some(url).ok_or_else(|| "expected an HTTP URL".to_owned())
}
