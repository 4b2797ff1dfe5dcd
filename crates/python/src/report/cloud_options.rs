//! Converts the `broker_transport_options` of SQS and Pub/Sub to parameters of a URL.

use celeriac_protocol::Value;

/// The options of a broker. A name stands for an option with all that is nested in it.
pub(super) struct CloudOptions {
    broker: &'static str,
    /// Those that the transport takes.
    taken: &'static [&'static str],
    /// Those that the worker does not need.
    unneeded: &'static [&'static str],
}

pub(super) const SQS: CloudOptions = CloudOptions {
    broker: "SQS",
    taken: &[
        "access_key_id",
        "ca_bundle",
        "client-config.client_cert",
        "client-config.connect_timeout",
        "client-config.ignore_configured_endpoint_urls",
        "client-config.proxies.http",
        "client-config.proxies.https",
        "client-config.read_timeout",
        "client-config.region_name",
        "client-config.retries",
        "client-config.use_dualstack_endpoint",
        "client-config.use_fips_endpoint",
        "endpoint_url",
        "fetch_message_attributes",
        "is_secure",
        "large_payload_bucket",
        "large_payload_threshold",
        "lease_seconds",
        "polling_interval",
        "profile",
        "queue_name_prefix",
        "queue_tags",
        "region",
        "s3_endpoint_url",
        "secret_access_key",
        "session_token",
        "sqs-creation-attributes",
        "sqs_base64_encoding",
        "sts_role_arn",
        "sts_token_timeout",
        "visibility_timeout",
        "wait_time_seconds",
    ],
    unneeded: &["port", "regioninfo", "sts_token_buffer_time"],
};

/// The options of each of SQS's `predefined_queues`.
const PREDEFINED: [&str; 7] = [
    "access_key_id",
    "backoff_policy",
    "backoff_tasks",
    "region",
    "secret_access_key",
    "session_token",
    "url",
];

pub(super) const PUBSUB: CloudOptions = CloudOptions {
    broker: "Pub/Sub",
    taken: &[
        "ack_deadline_seconds",
        "ack_modify_batch_size",
        "api_endpoint",
        "bulk_max_messages",
        "credentials_file",
        "emulator_host",
        "grpc_proxy",
        "no_grpc_proxy",
        "ssl_roots_file",
        "enable_exactly_once_delivery",
        "expiration_seconds",
        "queue_name_prefix",
        "retry_timeout_seconds",
        "wait_time_seconds",
    ],
    unneeded: &["polling_interval"],
};

impl CloudOptions {
    /// The parameters for the transport. Each other option adds a line to `unsupported`.
    pub(super) fn parameters(&self, options: &Value, unsupported: &mut Vec<String>) -> Vec<(String, String)> {
        let mut parameters = Vec::new();
        for (name, value) in options.as_map().into_iter().flat_map(|options| options.iter()) {
            flatten(name.to_owned(), value, &mut parameters);
        }
        parameters.retain(|(name, _)| {
            let is_taken = is_among(name, self.taken) || self.broker == SQS.broker && is_of_queue(name);
            if !is_taken && !is_among(name, self.unneeded) {
                unsupported
                    .push(format!("broker_transport_options: {name} has no effect on {}", self.broker));
            }
            is_taken
        });
        if self.broker == SQS.broker {
            // Celery's tasks find it among the properties of their request.
            parameters.push(("sqs_message".to_owned(), "true".to_owned()));
        }
        parameters
    }
}

fn is_among(name: &str, options: &[&str]) -> bool {
    options
        .iter()
        .filter_map(|option| name.strip_prefix(option))
        .any(|rest| rest.is_empty() || rest.starts_with('.'))
}

fn is_of_queue(name: &str) -> bool {
    let rest = name.strip_prefix("predefined_queues.").unwrap_or_default();
    let parts = rest.split_once(".fifo.").or_else(|| rest.split_once('.'));
    parts.is_some_and(|(_, option)| is_among(option, &PREDEFINED))
}

/// Joins the names of nested options by dots, and repeats the name for each item of a list.
fn flatten(name: String, value: &Value, parameters: &mut Vec<(String, String)>) {
    match value {
        Value::Map(map) => {
            map.iter().for_each(|(key, item)| flatten(format!("{name}.{key}"), item, parameters))
        }
        Value::List(items) => items.iter().for_each(|item| flatten(name.clone(), item, parameters)),
        Value::String(text) => parameters.push((name, text.clone())),
        Value::Bool(truth) => parameters.push((name, truth.to_string())),
        Value::Int(number) => parameters.push((name, number.to_string())),
        Value::Float(number) => parameters.push((name, number.to_string())),
        _ => {}
    }
}
