//! The URL and its parameters, which are kombu's transport options.

use std::ops::RangeInclusive;
use std::time::Duration;

use celeriac_broker::BrokerUrl;
use http::Uri;

/// The name of the transport, and its URL scheme.
pub const NAME: &str = "gcpubsub";
/// The variable by which all of Google's clients find an emulator.
pub const EMULATOR_HOST: &str = "PUBSUB_EMULATOR_HOST";

const DAY: u32 = 86_400;

#[derive(Debug, Clone, PartialEq)]
pub struct Options {
    pub project: String,
    /// Only an emulator has the scheme `http`.
    pub endpoint: Uri,
    /// The key of a service account, instead of the application default credentials.
    pub credentials_file: Option<String>,
    pub queue_name_prefix: String,
    pub ack_deadline: Duration,
    pub expiration: Duration,
    pub wait_time: Duration,
    pub retry_timeout: Duration,
    pub bulk_max_messages: usize,
    pub ack_modify_batch_size: usize,
    pub exactly_once: bool,
    /// The names of the options that the URL has.
    pub given: Vec<String>,
}

impl Options {
    /// Reads a URL, given the value of [`EMULATOR_HOST`]. The error says what is wrong.
    pub fn parse(url: &BrokerUrl, emulator: Option<&str>) -> Result<Self, String> {
        let project = url.path.trim_matches('/');
        let is_id =
            !project.is_empty() && project.chars().all(|c| c.is_ascii_alphanumeric() || "-_.:".contains(c));
        if url.host != "projects" || url.port.is_some() || url.user.is_some() || !is_id {
            return Err("expected gcpubsub://projects/PROJECT_ID".to_owned());
        }
        let mut options = Options {
            project: project.to_owned(),
            endpoint: Uri::from_static("https://pubsub.googleapis.com"),
            credentials_file: None,
            queue_name_prefix: "kombu-".to_owned(),
            ack_deadline: Duration::from_secs(240),
            expiration: Duration::from_secs(DAY.into()),
            wait_time: Duration::from_secs(10),
            retry_timeout: Duration::from_secs(300),
            bulk_max_messages: 32,
            ack_modify_batch_size: 1000,
            exactly_once: false,
            given: url.query.iter().map(|(name, _)| name.clone()).collect(),
        };
        for (name, value) in &url.query {
            options.set(name, value).map_err(|reason| format!("{name} {reason}"))?;
        }
        if let Some(host) = url.parameter("emulator_host").or(emulator.filter(|host| !host.is_empty())) {
            options.endpoint =
                endpoint("http", host).map_err(|reason| format!("{EMULATOR_HOST} {reason}"))?;
        }
        if options.expiration.as_secs() < DAY.into() && !options.is_emulated() {
            return Err(format!("expiration_seconds must be at least {DAY}"));
        }
        Ok(options)
    }

    pub fn is_emulated(&self) -> bool {
        self.endpoint.scheme_str() == Some("http")
    }

    pub fn display_url(&self) -> String {
        format!("{NAME}://projects/{}", self.project)
    }

    fn set(&mut self, name: &str, value: &str) -> Result<(), String> {
        let seconds = |range| number(value, range).map(Duration::from_secs_f64);
        match name {
            "ack_deadline_seconds" => self.ack_deadline = seconds(10..=600)?,
            "expiration_seconds" => self.expiration = seconds(600..=365 * DAY)?,
            "wait_time_seconds" => self.wait_time = seconds(1..=DAY)?,
            "retry_timeout_seconds" => self.retry_timeout = seconds(0..=DAY)?,
            "bulk_max_messages" => self.bulk_max_messages = number(value, 1..=1000)? as usize,
            "ack_modify_batch_size" => self.ack_modify_batch_size = number(value, 1..=2500)? as usize,
            "enable_exactly_once_delivery" => {
                self.exactly_once =
                    value.to_ascii_lowercase().parse().map_err(|_| "must be true or false")?;
            }
            "queue_name_prefix" => value.clone_into(&mut self.queue_name_prefix),
            "credentials_file" => self.credentials_file = Some(value.to_owned()),
            "api_endpoint" => self.endpoint = endpoint("https", value)?,
            "emulator_host" => self.endpoint = endpoint("http", value)?,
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
