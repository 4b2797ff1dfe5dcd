//! What a broker may lack.

/// What a broker can do.
///
/// The worker reads these flags before it uses a feature, and goes on without one that is missing. The
/// conformance suite skips the properties of a missing feature, or checks that it is refused.
///
/// | flag | without it |
/// |---|---|
/// | `priorities` | `max_priority` has no effect; Redis has kombu's four priority steps instead |
/// | `expiry` | messages and queues do not expire; workers still discard tasks whose `expires` has passed |
/// | `dead_letters` | rejected messages are deleted |
/// | `quorum_queues` | the transport declares a classic queue instead, and should log that; workers, not the broker, hold tasks until their ETA |
/// | `streams` | declaring one, and subscribing at an [`Offset`](crate::Offset), is [`Error::Unsupported`](crate::Error::Unsupported); gossip does not use them |
/// | `durable` | queues and messages end with the process |
/// | `fanout_queues` | events use a fanout exchange whose binding keys are patterns |
/// | `kept_places` | the prefetch count is fixed, and `worker_disable_prefetch` has no effect; RabbitMQ and SQLite limit deliveries by other means |
/// | `ledgers` | [`hold`](crate::Connection::hold) is [`Error::Unsupported`](crate::Error::Unsupported) |
/// | `queue_limits` | the queue argument `x-max-length-bytes` has no effect |
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Capabilities {
    /// Queues can order messages by priority, as AMQP defines it: the highest number first.
    pub priorities: bool,
    /// Messages and queues can expire.
    pub expiry: bool,
    /// Rejected messages can go to a dead-letter exchange.
    pub dead_letters: bool,
    /// There are replicated queues.
    pub quorum_queues: bool,
    /// There are queues that keep messages after they were read, so that each consumer starts at an
    /// [`Offset`](crate::Offset) of its choice.
    pub streams: bool,
    /// Queues and messages survive the end of every process that uses them.
    pub durable: bool,
    /// A fanout exchange puts messages into all queues that are bound to it, whatever the keys. Without this, a message
    /// reaches only the consumers that listen at that moment, and binding keys are patterns, as those of a topic
    /// exchange.
    pub fanout_queues: bool,
    /// An acknowledged delivery can keep its place in the prefetch count
    /// ([`Settlement::Keep`](crate::Settlement::Keep)), and deliveries can be paused
    /// ([`Prefetch::Nothing`](crate::Prefetch::Nothing)).
    pub kept_places: bool,
    /// Connections can hold [ledgers](crate::ledger).
    pub ledgers: bool,
    /// A queue with a size limit drops its oldest messages.
    pub queue_limits: bool,
}

impl Capabilities {
    /// No capability, for constants.
    pub const NONE: Capabilities = Capabilities {
        priorities: false,
        expiry: false,
        dead_letters: false,
        quorum_queues: false,
        streams: false,
        durable: false,
        fanout_queues: false,
        kept_places: false,
        ledgers: false,
        queue_limits: false,
    };
}

/// A feature that every broker has unless [`Transport::supports`](crate::Transport::supports) denies it, whereas
/// [`Capabilities`] are extras that a broker has to claim. The queue services of clouds lack several of these.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum StandardFeature {
    /// Fanout exchanges, which events, remote control, mingle and gossip need.
    Broadcast,
    /// Topic exchanges. Without them, declaring one is [`Error::Unsupported`](crate::Error::Unsupported).
    TopicExchanges,
    /// An exchange returns a mandatory message that reaches no queue. Gossip by watchers needs this.
    Returns,
    /// The broker knows the consumers of a queue, so that queues can be exclusive or end with their last
    /// consumer.
    ConsumerTracking,
    /// Declaring a queue with other arguments than it has is refused.
    ArgumentChecks,
    /// Messages are delivered in the order in which they were published, also after they were requeued.
    Order,
    /// A message that is delivered again is marked, and no other.
    RedeliveryMarks,
    /// The broker counts the messages of a queue. Without this,
    /// [`queue_len`](crate::Connection::queue_len) is [`Error::Unsupported`](crate::Error::Unsupported).
    QueueLengths,
    /// [`purge`](crate::Connection::purge) spares unsettled deliveries.
    SelectivePurge,
    /// A message may have 10 MiB. Without this, it is [`Error::TooLarge`](crate::Error::TooLarge).
    LargeMessages,
    /// The broker stores bindings. Without this, an exchange only knows those that the sender has declared.
    StoredBindings,
}

impl StandardFeature {
    /// Each feature with its name in logs.
    pub const NAMED: &[(Self, &str)] = &[
        (Self::Broadcast, "broadcasts"),
        (Self::TopicExchanges, "topic exchanges"),
        (Self::Returns, "returned messages"),
        (Self::ConsumerTracking, "exclusive queues"),
        (Self::ArgumentChecks, "checks of queue arguments"),
        (Self::Order, "ordered delivery"),
        (Self::RedeliveryMarks, "redelivery marks"),
        (Self::QueueLengths, "queue lengths"),
        (Self::SelectivePurge, "purging without held messages"),
        (Self::LargeMessages, "large messages"),
        (Self::StoredBindings, "stored bindings"),
    ];
}
