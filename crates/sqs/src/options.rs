//! The options of the transport: kombu's `broker_transport_options`, as parameters of the URL.
//!
//! Dots separate the levels of a nested option: `predefined_queues.celery.url`.

mod client;
mod values;

use std::collections::BTreeMap;
use std::time::Duration;

use aws_credential_types::Credentials;
use celeriac_broker::BrokerUrl;

pub(crate) use self::client::ClientConfig;
pub(crate) use self::values::is_http_url;
use self::values::{UNKNOWN, flag, host_label, seconds, whole};
use crate::limits::{MAX_BYTES, MAX_VISIBILITY};
use crate::names::{FIFO, is_fifo};

/// The options. They contain secrets, so they do not implement `Debug`.
#[derive(Default)]
pub(crate) struct Options {
    /// The URL without secrets.
    pub display_url: String,
    /// The endpoint made of the URL's host, if it has one. It takes precedence over `endpoint` and Amazon's own.
    pub host: Option<String>,
    pub endpoint: Option<String>,
    pub s3_endpoint: Option<String>,
    /// The file of the trusted certificates.
    pub ca_bundle: Option<String>,
    pub client: ClientConfig,
    pub access: Access,
    pub profile: Option<String>,
    pub role: Option<String>,
    pub role_duration: Duration,
    pub prefix: String,
    /// The visibility timeout of new queues, in seconds.
    pub visibility_timeout: u32,
    /// `lease_seconds`: for how long a received message is hidden at a time.
    pub lease: Option<Duration>,
    pub wait_time: Duration,
    pub polling_interval: Option<Duration>,
    /// Whether each delivery gets the raw SQS message among its properties, as in kombu.
    pub has_details: bool,
    /// The names of the system attributes, and of the sender's own attributes, to fetch for that raw message.
    pub fetched_system: Vec<String>,
    pub fetched_own: Vec<String>,
    pub base64: bool,
    /// The attributes and tags of the queues that this transport creates.
    pub attributes: BTreeMap<String, String>,
    pub tags: BTreeMap<String, String>,
    /// The `predefined_queues`, by their names in SQS.
    pub predefined: BTreeMap<String, Predefined>,
    pub bucket: Option<String>,
    /// Messages of more bytes than this are stored in `bucket`, in S3.
    pub threshold: usize,
}

/// A region and keys. The AWS SDK takes what is missing from the environment or the profile.
#[derive(Default, Clone)]
pub(crate) struct Access {
    pub region: Option<String>,
    key_id: Option<String>,
    secret: Option<String>,
    token: Option<String>,
}

/// A queue that exists, and is neither looked up nor created.
#[derive(Default, Clone)]
pub(crate) struct Predefined {
    pub url: String,
    pub access: Access,
    pub backoff_tasks: Vec<String>,
    /// The seconds until a rejected task of `backoff_tasks` returns, by the number of its deliveries so far.
    pub backoff_policy: BTreeMap<u32, u32>,
}

impl Options {
    /// Reads the options. The error names the invalid one, but not its value, which may be a secret.
    pub(crate) fn parse(url: &BrokerUrl) -> Result<Self, String> {
        let given = |part: &Option<String>| part.clone().filter(|part| !part.is_empty());
        let mut options = Options {
            display_url: url.to_string(),
            access: Access { key_id: given(&url.user), secret: given(&url.password), ..Access::default() },
            host: endpoint(url)?,
            role_duration: Duration::from_secs(900),
            visibility_timeout: 1800,
            wait_time: Duration::from_secs(10),
            base64: true,
            threshold: 256 * 1024,
            ..Options::default()
        };
        for (name, value) in &url.query {
            options.set(name, value).map_err(|reason| format!("{name}: {reason}"))?;
        }
        options.access.check()?;
        for (name, queue) in &options.predefined {
            queue.check(name).map_err(|reason| format!("predefined_queues.{name}: {reason}"))?;
        }
        Ok(options)
    }

    fn set(&mut self, name: &str, value: &str) -> Result<(), String> {
        match name.split_once('.').unwrap_or((name, "")) {
            ("region" | "access_key_id" | "secret_access_key" | "session_token", "") => {
                self.access.set(name, value)?
            }
            ("profile", "") => self.profile = Some(value.to_owned()),
            ("endpoint_url", "") => self.endpoint = Some(value.to_owned()),
            ("s3_endpoint_url", "") => self.s3_endpoint = Some(value.to_owned()),
            // This only validates the flag, which `endpoint` reads.
            ("is_secure", "") => _ = flag(value)?,
            ("sts_role_arn", "") => self.role = Some(value.to_owned()).filter(|role| !role.is_empty()),
            ("sts_token_timeout", "") => self.role_duration = seconds(value, 900..=43_200)?,
            ("queue_name_prefix", "") => self.prefix = value.to_owned(),
            ("visibility_timeout", "") => self.visibility_timeout = whole(value, 0..=MAX_VISIBILITY)?,
            ("lease_seconds", "") => {
                self.lease = Some(Duration::from_secs(whole(value, 2..=MAX_VISIBILITY)?.into()))
            }
            ("wait_time_seconds", "") => self.wait_time = seconds(value, 0..=20)?,
            ("polling_interval", "") => self.polling_interval = Some(seconds(value, 0..=86_400)?),
            ("ca_bundle", "") => self.ca_bundle = Some(value.to_owned()),
            ("client-config", name) => self.client.set(name, value)?,
            ("sqs_message", "") => self.has_details = flag(value)?,
            ("fetch_message_attributes", "" | "MessageSystemAttributeNames") => {
                self.fetched_system.push(attribute_name(value))
            }
            ("fetch_message_attributes", "MessageAttributeNames") => {
                self.fetched_own.push(attribute_name(value))
            }
            ("sqs_base64_encoding", "") => self.base64 = flag(value)?,
            ("large_payload_bucket", "") => self.bucket = Some(host_label(value)?),
            ("large_payload_threshold", "") => self.threshold = whole(value, 0..=MAX_BYTES as u32)? as usize,
            (_, "") => return Err(UNKNOWN.to_owned()),
            ("sqs-creation-attributes", key) => _ = self.attributes.insert(key.to_owned(), value.to_owned()),
            ("queue_tags", key) => _ = self.tags.insert(key.to_owned(), value.to_owned()),
            ("predefined_queues", rest) => {
                // `rest` is `QUEUE.OPTION`, and the name of a FIFO queue has a dot of its own.
                let (queue, field) = match rest.split_once(".fifo.") {
                    Some((queue, field)) => (format!("{queue}{FIFO}"), field),
                    None => {
                        let (queue, field) = rest.split_once('.').ok_or("expected QUEUE.OPTION")?;
                        (queue.to_owned(), field)
                    }
                };
                self.predefined.entry(queue).or_default().set(field, value)?;
            }
            _ => return Err(UNKNOWN.to_owned()),
        }
        Ok(())
    }
}

impl Access {
    pub(crate) fn keys(&self) -> Option<Credentials> {
        Some(Credentials::new(self.key_id.clone()?, self.secret.clone()?, self.token.clone(), None, "broker"))
    }

    fn set(&mut self, name: &str, value: &str) -> Result<(), String> {
        let value = Some(value.to_owned()).filter(|value| !value.is_empty());
        match name {
            "region" => self.region = value.as_deref().map(host_label).transpose()?,
            "access_key_id" => self.key_id = value,
            "secret_access_key" => self.secret = value,
            "session_token" => self.token = value,
            _ => return Err(UNKNOWN.to_owned()),
        }
        Ok(())
    }

    fn check(&self) -> Result<(), &'static str> {
        match self.key_id.is_some() == self.secret.is_some() {
            true => Ok(()),
            false => Err("an access key needs both its id and its secret"),
        }
    }
}

impl Predefined {
    fn set(&mut self, name: &str, value: &str) -> Result<(), String> {
        match name.split_once('.').unwrap_or((name, "")) {
            ("url", "") => self.url = value.to_owned(),
            ("backoff_tasks", "") => self.backoff_tasks.push(value.to_owned()),
            ("backoff_policy", count) => {
                self.backoff_policy.insert(whole(count, 0..=u32::MAX)?, whole(value, 0..=MAX_VISIBILITY)?);
            }
            _ => self.access.set(name, value)?,
        }
        Ok(())
    }

    fn check(&self, name: &str) -> Result<(), &'static str> {
        if self.url.is_empty() {
            return Err("it has no url");
        }
        if is_fifo(name) != is_fifo(&self.url) {
            return Err("both the name and the url of a FIFO queue must end with .fifo");
        }
        self.access.check()
    }
}

/// As in kombu, a host in the URL is reached without TLS unless `is_secure` is set.
fn endpoint(url: &BrokerUrl) -> Result<Option<String>, String> {
    if url.host.is_empty() {
        return Ok(None);
    }
    let scheme = if url.parameter("is_secure").map_or(Ok(false), flag)? { "https" } else { "http" };
    let host = if url.host.contains(':') { format!("[{}]", url.host) } else { url.host.clone() };
    let authority = url.port.map_or(host.clone(), |port| format!("{host}:{port}"));
    authority.parse::<http::uri::Authority>().map_err(|_| "its host is invalid")?;
    Ok(Some(format!("{scheme}://{authority}")))
}

/// Spells `All`, which selects every attribute, as SQS wants it. kombu accepts that word in upper or lower case.
fn attribute_name(text: &str) -> String {
    if text.eq_ignore_ascii_case("all") { "All" } else { text }.to_owned()
}
