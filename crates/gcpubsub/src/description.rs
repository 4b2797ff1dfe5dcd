//! What the rest of celeriac knows about Pub/Sub.

use celeriac_broker::Capabilities;
use celeriac_broker::StandardFeature::{
    ArgumentChecks, ConsumerTracking, LargeMessages, Order, QueueLengths, RedeliveryMarks, Returns,
    SelectivePurge, TopicExchanges,
};
use celeriac_broker::description::{
    AppSettings, Check, Description, InvalidSetting, Parameters, Quirks, kombu,
};

/// The URLs, features and quirks of Pub/Sub. Of the features that most brokers have, `lacks` leaves only broadcasts and
/// stored bindings. `kept_places` means that an acknowledged delivery can still count towards the prefetch count.
pub static DESCRIPTION: Description = Description {
    title: "Pub/Sub",
    schemes: &["gcpubsub"],
    urls: &["gcpubsub://"],
    capabilities: Capabilities { durable: true, kept_places: true, ..Capabilities::NONE },
    lacks: &[
        TopicExchanges,
        Returns,
        ConsumerTracking,
        ArgumentChecks,
        Order,
        RedeliveryMarks,
        QueueLengths,
        SelectivePurge,
        LargeMessages,
    ],
    read_settings,
    check: Check::Queues,
    quirks: Quirks {
        bills_requests: true,
        only_counts_to_dead_letters: true,
        prefetch_only_grows: true,
        kombu_sends_in_background: true,
        kombu_keeps_rejected: true,
        ..Quirks::NONE
    },
};

/// The `broker_transport_options` that the transport takes.
const TAKEN: &[&str] = &[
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
    kombu::UPDATE_SUBSCRIPTIONS,
];

/// Copies the options in [`TAKEN`] to the URL. Others get a warning, except `polling_interval`, which is not needed.
fn read_settings(app: &dyn AppSettings, parameters: &mut Parameters) -> Result<(), InvalidSetting> {
    parameters.add_options(app.options(), |name| Parameters::is_among(name, TAKEN), &["polling_interval"]);
    Ok(())
}
