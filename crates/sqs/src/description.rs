//! What the rest of celeriac knows about SQS.

use celeriac_broker::Capabilities;
use celeriac_broker::StandardFeature::{
    ArgumentChecks, Broadcast, ConsumerTracking, Order, SelectivePurge, StoredBindings,
};
use celeriac_broker::description::{AppSettings, Check, Description, InvalidSetting, Parameters, Quirks};

/// The URLs, features and quirks of SQS. `kept_places` means that an acknowledged delivery can still count towards the
/// prefetch count. `lacks` omits large messages, which work if a bucket is configured.
pub static DESCRIPTION: Description = Description {
    title: "SQS",
    schemes: &["sqs"],
    urls: &["sqs://"],
    capabilities: Capabilities { durable: true, kept_places: true, ..Capabilities::NONE },
    lacks: &[Broadcast, ConsumerTracking, ArgumentChecks, Order, SelectivePurge, StoredBindings],
    read_settings,
    check: Check::Queues,
    quirks: Quirks {
        bills_requests: true,
        prefetch_only_grows: true,
        celery_has_event_loop: true,
        ..Quirks::NONE
    },
};

/// The `broker_transport_options` that the transport takes, each with all that is nested in it.
const TAKEN: &[&str] = &[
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
];
/// kombu's options that are ignored without a warning.
const UNNEEDED: &[&str] = &["port", "regioninfo", "sts_token_buffer_time"];

/// The options of each of the `predefined_queues`.
const PREDEFINED: [&str; 7] = [
    "access_key_id",
    "backoff_policy",
    "backoff_tasks",
    "region",
    "secret_access_key",
    "session_token",
    "url",
];

fn read_settings(app: &dyn AppSettings, parameters: &mut Parameters) -> Result<(), InvalidSetting> {
    parameters.add_options(
        app.options(),
        |name| Parameters::is_among(name, TAKEN) || is_of_queue(name),
        UNNEEDED,
    );
    // This adds the raw SQS message to the properties of each request, where Celery's tasks expect it.
    parameters.add("sqs_message", true);
    Ok(())
}

/// Whether a name is `predefined_queues.QUEUE.OPTION` with a known option. `QUEUE` has no dot, except in `.fifo`.
fn is_of_queue(name: &str) -> bool {
    let rest = name.strip_prefix("predefined_queues.").unwrap_or_default();
    let parts = rest.split_once(".fifo.").or_else(|| rest.split_once('.'));
    parts.is_some_and(|(_, option)| Parameters::is_among(option, &PREDEFINED))
}
