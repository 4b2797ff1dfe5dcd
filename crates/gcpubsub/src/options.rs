//! The URL and its parameters, which are kombu's transport options.

use std::ops::RangeInclusive;
use std::time::Duration;

use celeriac_broker::BrokerUrl;
use celeriac_broker::description::kombu::UPDATE_SUBSCRIPTIONS;
use http::Uri;

use crate::proxy::Proxy;

/// The name of the transport, and its URL scheme.
pub(crate) const NAME: &str = "gcpubsub";
/// The variable by which all of Google's clients find an emulator.
const EMULATOR_HOST: &str = "PUBSUB_EMULATOR_HOST";

const DAY: u32 = 86_400;
/// A shorter pull may end before its messages have arrived.
const MIN_WAIT_TIME: Duration = Duration::from_secs(3);

#[derive(Debug, Clone)]
pub(crate) struct Options {
    pub project: String,
    /// Only an emulator has the scheme `http`.
    pub endpoint: Uri,
    pub proxy: Option<Proxy>,
    /// The certificate authorities to trust, instead of the system's.
    pub ssl_roots_file: Option<String>,
    pub credentials_file: Option<String>,
    pub queue_name_prefix: String,
    /// Whether rejected messages stay leased, as in kombu. The worker of a Python app sets this, not the URL.
    pub holds_rejected: bool,
    pub ack_deadline: Duration,
    /// How long an unused subscription lasts. Those for tasks expire only if `has_expiration`.
    pub expiration: Duration,
    /// Whether the URL sets `expiration_seconds`.
    pub has_expiration: bool,
    /// The deadline of a pull.
    pub wait_time: Duration,
    pub retry_timeout: Duration,
    pub bulk_max_messages: usize,
    pub ack_modify_batch_size: usize,
    pub exactly_once: bool,
    /// The options that also change existing subscriptions: all in the URL, or none with `update_subscriptions=false`.
    pub updating: Vec<String>,
}

impl Options {
    /// Reads a URL. `variable` looks up an environment variable. The error says what is wrong.
    pub(crate) fn parse(url: &BrokerUrl, variable: impl Fn(&str) -> Option<String>) -> Result<Self, String> {
        let project = url.path.trim_matches('/');
        let is_id =
            !project.is_empty() && project.chars().all(|c| c.is_ascii_alphanumeric() || "-_.:".contains(c));
        if url.host != "projects" || url.port.is_some() || url.user.is_some() || !is_id {
            return Err("expected gcpubsub://projects/PROJECT_ID".to_owned());
        }
        // The URL's option, or else the first of the variables that is set. An empty value turns the setting off.
        let setting = |option: &str, variables: &[&str]| {
            let given = url.parameter(option).map(str::to_owned);
            given.or_else(|| variables.iter().find_map(|name| variable(name))).filter(|text| !text.is_empty())
        };
        let mut options = Options {
            project: project.to_owned(),
            endpoint: Uri::from_static("https://pubsub.googleapis.com"),
            proxy: None,
            ssl_roots_file: setting("ssl_roots_file", &["GRPC_DEFAULT_SSL_ROOTS_FILE_PATH"]),
            credentials_file: setting("credentials_file", &["GOOGLE_APPLICATION_CREDENTIALS"]),
            holds_rejected: false,
            queue_name_prefix: "kombu-".to_owned(),
            ack_deadline: Duration::from_secs(240),
            expiration: Duration::from_secs(DAY.into()),
            has_expiration: url.parameter("expiration_seconds").is_some(),
            wait_time: Duration::from_secs(5),
            retry_timeout: Duration::from_secs(300),
            bulk_max_messages: 32,
            ack_modify_batch_size: 1000,
            exactly_once: false,
            updating: url.query.iter().map(|(name, _)| name.clone()).collect(),
        };
        for (name, value) in &url.query {
            options.set(name, value).map_err(|reason| format!("{name} {reason}"))?;
        }
        if let Some(host) = setting("emulator_host", &[EMULATOR_HOST]) {
            options.endpoint =
                endpoint("http", &host).map_err(|reason| format!("{EMULATOR_HOST} {reason}"))?;
        }
        if let Some(proxy) = setting("grpc_proxy", &["grpc_proxy", "https_proxy", "http_proxy"]) {
            let exceptions = setting("no_grpc_proxy", &["no_grpc_proxy", "no_proxy"]).unwrap_or_default();
            options.proxy = Proxy::for_endpoint(&options.endpoint, &proxy, &exceptions);
        }
        if options.expiration.as_secs() < DAY.into() && !options.is_emulated() {
            return Err(format!("expiration_seconds must be at least {DAY}"));
        }
        Ok(options)
    }

    pub(crate) fn is_emulated(&self) -> bool {
        self.endpoint.scheme_str() == Some("http")
    }

    pub(crate) fn display_url(&self) -> String {
        format!("{NAME}://projects/{}", self.project)
    }

    fn set(&mut self, name: &str, value: &str) -> Result<(), String> {
        let seconds = |range| number(value, range).map(Duration::from_secs_f64);
        let flag = || value.to_ascii_lowercase().parse::<bool>().map_err(|_| "must be true or false");
        match name {
            "ack_deadline_seconds" => self.ack_deadline = seconds(10..=600)?,
            "expiration_seconds" => self.expiration = seconds(600..=365 * DAY)?,
            "wait_time_seconds" => self.wait_time = seconds(1..=DAY)?.max(MIN_WAIT_TIME),
            "retry_timeout_seconds" => self.retry_timeout = seconds(0..=DAY)?,
            "bulk_max_messages" => self.bulk_max_messages = number(value, 1..=1000)? as usize,
            "ack_modify_batch_size" => self.ack_modify_batch_size = number(value, 1..=2500)? as usize,
            "enable_exactly_once_delivery" => self.exactly_once = flag()?,
            UPDATE_SUBSCRIPTIONS if flag()? => {}
            UPDATE_SUBSCRIPTIONS => self.updating.clear(),
            "queue_name_prefix" => value.clone_into(&mut self.queue_name_prefix),
            "api_endpoint" => self.endpoint = endpoint("https", value)?,
            "emulator_host" => self.endpoint = endpoint("http", value)?,
            // `parse` reads these, since environment variables can set them too.
            "credentials_file" | "grpc_proxy" | "no_grpc_proxy" | "ssl_roots_file" => {}
            _ => return Err("is not an option of this transport".to_owned()),
        }
        Ok(())
    }
}

fn number(text: &str, range: RangeInclusive<u32>) -> Result<f64, String> {
    let (least, most) = range.into_inner();
    let number = text.parse().ok().filter(|number| (f64::from(least)..=f64::from(most)).contains(number));
    number.ok_or_else(|| format!("must be a number from {least} to {most}"))
}

fn endpoint(scheme: &str, host: &str) -> Result<Uri, String> {
    let uri = Uri::builder().scheme(scheme).authority(host).path_and_query("/").build();
    uri.map_err(|_| "must be HOST or HOST:PORT".to_owned())
}
