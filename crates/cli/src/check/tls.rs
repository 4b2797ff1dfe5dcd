//! How well an open connection is protected.

use celeriac_broker::BrokerUrl;
use serde::Deserialize;

use super::findings::About;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Tls {
    Off,
    Unverified,
    /// The certificate is verified, but may be that of another host.
    AnyHost,
    Verified,
}

/// What a server's client calls the options that switch verification on.
pub struct OptionNames {
    certificate: &'static str,
    host: &'static str,
}

impl Tls {
    pub const OF_RABBITMQ: OptionNames = OptionNames { certificate: "cert_reqs", host: "server_hostname" };
    pub const OF_REDIS: OptionNames =
        OptionNames { certificate: "ssl_cert_reqs", host: "ssl_check_hostname" };

    /// What the URL of RabbitMQ or Redis asks for (`docs/guides/tls.md`).
    pub fn of(url: &BrokerUrl) -> Self {
        let is = |name, values: &[&str]| {
            url.parameter(name)
                .is_some_and(|given| values.iter().any(|value| given.eq_ignore_ascii_case(value)))
        };
        let options =
            ["ssl_cert_reqs", "ssl_ca_certs", "ssl_ca_data", "ssl_ca_path", "ssl_certfile", "ssl_keyfile"];
        // Sentinel has no scheme for TLS. Its parameter `ssl` decides, and without that any TLS option turns TLS on.
        let has_options =
            url.parameter("ssl").is_none() && options.iter().any(|name| url.parameter(name).is_some());
        let is_on = match url.scheme.as_str() {
            "sentinel" | "rediscluster" | "redis+cluster" => is("ssl", &["true", "1", "yes"]) || has_options,
            scheme => scheme == "amqps" || scheme.starts_with("rediss"),
        };
        let is_unverified = match url.parameter("verify").filter(|_| url.scheme == "amqps") {
            Some(verify) => verify == "verify_none",
            None => is("ssl_cert_reqs", &["none", "CERT_NONE"]),
        };
        match (is_on, is_unverified, is("ssl_check_hostname", &["false"])) {
            (false, ..) => Tls::Off,
            (true, true, _) => Tls::Unverified,
            (true, false, true) => Tls::AnyHost, // the check of the host name is switched off
            (true, false, false) => Tls::Verified,
        }
    }

    /// Adds the finding about a connection that has opened in this way.
    pub fn report(self, options: &OptionNames, about: &mut About<'_>) {
        match self {
            Tls::Off => about.ok("connection", "connected without TLS"),
            Tls::Verified => {
                about.ok("connection", "connected by TLS; certificate and host name are verified")
            }
            Tls::AnyHost => about
                .warning("connection", "connected by TLS; the certificate is verified, but not its host name")
                .advise(format!("Set the TLS option {}.", options.host)),
            Tls::Unverified => about
                .warning("connection", "connected by TLS, but the certificate is not verified")
                .advise(format!("Set the TLS option {} to ssl.CERT_REQUIRED.", options.certificate)),
        }
    }
}
