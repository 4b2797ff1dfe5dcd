//! How many deliveries a session may hold.

/// The limit of unsettled deliveries of a session, which consumes several queues. Each takes one slot until it is
/// settled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Prefetch {
    /// No limit.
    Unlimited,
    /// A limit for all queues of the session together; 0 is no limit, as in AMQP. Where
    /// [`Session::counts_by_queue`](crate::Session::counts_by_queue) is true, it applies to each queue
    /// instead.
    Session(u16),
    /// A limit for each queue; 0 is no limit.
    Queue(u16),
    /// No deliveries for now, except from subscriptions without acknowledgements. Only brokers with the capability
    /// [`kept_places`](crate::Capabilities::kept_places) can pause so. Others fail with
    /// [`Error::Unsupported`](crate::Error::Unsupported).
    Nothing,
}

impl Prefetch {
    /// The number of free slots for a queue, if the session holds `held` unsettled deliveries,
    /// `held_of_queue` of them from that queue.
    pub fn room(self, held: usize, held_of_queue: usize) -> usize {
        match self {
            Prefetch::Unlimited | Prefetch::Session(0) | Prefetch::Queue(0) => usize::MAX,
            Prefetch::Session(limit) => usize::from(limit).saturating_sub(held),
            Prefetch::Queue(limit) => usize::from(limit).saturating_sub(held_of_queue),
            Prefetch::Nothing => 0,
        }
    }
}

/// What a broker says of a queue.
#[derive(Debug, Clone, Copy, Default)]
pub struct QueueLoad {
    /// Those that wait, without unsettled deliveries.
    pub messages: u64,
    pub consumers: usize,
}

/// The text that the error of a lost session contains if the broker has refused its prefetch count.
pub const PREFETCH_REFUSED: &str = "the broker refuses the prefetch count";

/// Whether the queues of a session share one limit, on a broker that usually limits each consumer.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum SharedPrefetch {
    #[default]
    No,
    /// The worker asks for a shared limit. The broker may apply it to each new consumer instead, without saying so.
    Perhaps,
    /// The number of deliveries has shown that the broker shares the limit.
    Yes,
}
