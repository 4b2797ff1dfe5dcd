//! Where one broker, or Celery on that broker, behaves unlike the others.

/// What callers have to allow for. A new broker needs none of these. In each comment, "it" is the broker, and a
/// *countdown* is a task that waits for its ETA.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Quirks {
    /// It has AMQP's ports, login, timestamps and exclusive queues.
    pub speaks_amqp: bool,
    /// It is a file, which only celeriac can read.
    pub is_file: bool,
    /// Each request is slow, and is billed.
    pub bills_requests: bool,
    /// It delivers no further countdowns to a worker that holds 65,535.
    pub limits_countdowns: bool,
    /// An operator's policy can drop messages, or delete a queue.
    pub has_policies: bool,
    /// It logs an error for each question about a queue that does not exist.
    pub logs_missing_queues: bool,
    /// It may not store the counter by which a worker with limited tasks detects a rollback of the broker
    /// (`Marks::stamp`). The worker then asks for a queue's length instead, to learn that the connection still works.
    pub may_lack_stamps: bool,
    /// It sends messages to a consumer that does not ask for them.
    pub pushes_deliveries: bool,
    /// It marks a message as redelivered even if a worker has only requeued it without starting its task.
    pub marks_given_back: bool,
    /// Every queue has the priorities 0 to 9 without declaring them, and 0 comes first.
    pub has_priority_steps: bool,
    /// It moves a message to a dead-letter queue only after a number of deliveries, and never for a rejection.
    pub only_counts_to_dead_letters: bool,
    /// On this broker, adaptive delivery never prefetches fewer messages than Celery.
    pub prefetch_only_grows: bool,
    /// On this broker, `worker_disable_prefetch` works for every queue: celeriac leaves waiting tasks to other workers.
    pub suits_disabled_prefetch: bool,
    /// To publish, celeriac needs rights that Celery does not.
    pub needs_more_rights: bool,
    /// Celery's worker runs an event loop, and not a loop that blocks.
    pub celery_has_event_loop: bool,
    /// Whatever its settings, Celery raises an error if a message that it sends does not reach the broker.
    pub celery_confirms_sends: bool,
    /// Celery follows `worker_disable_prefetch` (`celery/worker/consumer/tasks.py`).
    pub celery_can_disable_prefetch: bool,
    /// A send of kombu returns before the broker has the message.
    pub kombu_sends_in_background: bool,
    /// Every version of kombu leaves a rejected message with the broker, which delivers it again.
    pub kombu_keeps_rejected: bool,
    /// kombu does not tell it when a queue for remote control's replies expires, so each reply gets its own expiry.
    pub kombu_hides_expiry: bool,
    /// A task waits for its ETA in the broker, so no worker knows of it before.
    pub holds_countdowns: bool,
    /// It stores revokes, and flags the tasks that they concern when it delivers them.
    pub flags_revoked: bool,
    /// It can store tasks in the transaction of their caller.
    pub joins_transactions: bool,
    /// A delivery stays leased to its worker even if its queue is deleted.
    pub leases_outlast_queues: bool,
    /// A worker polls it all the time, so a health check needs no request of its own to notice silence.
    pub is_polled: bool,
    /// It may ignore a task's priority without an error, so the worker watches its deliveries for such priorities.
    pub may_ignore_priorities: bool,
    /// It can order priorities either way, and the app has not said which it needs.
    pub lacks_priority_order: bool,
}

impl Quirks {
    /// The default, for constants.
    pub const NONE: Quirks = Quirks {
        speaks_amqp: false,
        is_file: false,
        bills_requests: false,
        limits_countdowns: false,
        has_policies: false,
        logs_missing_queues: false,
        may_lack_stamps: false,
        pushes_deliveries: false,
        marks_given_back: false,
        has_priority_steps: false,
        only_counts_to_dead_letters: false,
        prefetch_only_grows: false,
        suits_disabled_prefetch: false,
        needs_more_rights: false,
        celery_has_event_loop: false,
        celery_confirms_sends: false,
        celery_can_disable_prefetch: false,
        kombu_sends_in_background: false,
        kombu_keeps_rejected: false,
        kombu_hides_expiry: false,
        holds_countdowns: false,
        flags_revoked: false,
        joins_transactions: false,
        leases_outlast_queues: false,
        is_polled: false,
        may_ignore_priorities: false,
        lacks_priority_order: false,
    };
}
