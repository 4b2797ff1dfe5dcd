//! The test suite that every transport passes.
//!
//! The tests of a transport implement [`Fixture`], which provides an empty broker or an unused part of one, and call
//! `celeriac_broker::conformance_suite!(fixture().await)`, which creates one test for each property:
//!
//! | module | properties |
//! |---|---|
//! | [`declaring`] | queues, exchanges and bindings; when exclusive and auto-delete queues are deleted |
//! | [`routing`] | direct, topic and fanout exchanges; messages that reach no queue |
//! | [`content`] | headers, properties and bodies arrive unchanged |
//! | [`settling`] | acknowledging, requeueing, rejecting; dead letters and priorities |
//! | [`prefetch`] | limits of unsettled deliveries, and how they change |
//! | [`expiry`] | messages and queues that expire |
//! | [`lifecycle`] | sessions and connections that close, are dropped, or lose their queue |
//! | [`ledgers`] | one holder at a time; rows change with their messages |
//! | [`load`] | thousands of messages, each delivered once and in order |
//!
//! A property that needs one of the [`Capabilities`](crate::Capabilities) or a
//! [`StandardFeature`](crate::StandardFeature) checks it first: without it the property is skipped, or the test expects
//! that the transport refuses the operation.
//!
//! No test waits a while to show that nothing is delivered. It waits for a later event instead, by which the
//! delivery would have arrived. Each test has a deadline, so that a hang is a failure.

pub mod content;
pub mod declaring;
pub mod expiry;
pub mod ledgers;
pub mod lifecycle;
pub mod load;
pub mod prefetch;
pub mod routing;
pub mod settling;
mod support;

use std::sync::Arc;
use std::time::Duration;

use crate::Transport;

/// A broker to test, or a part of one that no other test uses.
pub trait Fixture: Send + Sync {
    /// A transport to this broker. Each call stands for another process.
    fn transport(&self) -> Arc<dyn Transport>;

    /// Makes the name of a queue or an exchange unique. Override this if tests share the broker.
    fn name(&self, base: &str) -> String {
        base.to_owned()
    }

    /// Whether a prefetch limit can apply to all queues of a session together.
    fn counts_sessions(&self) -> bool {
        true
    }

    /// The number of messages for a test that usually sends `usual`. A slow emulator may divide it by up to 20.
    fn load(&self, usual: usize) -> usize {
        usual
    }
}

/// After this time a test counts as hung.
pub const DEADLINE: Duration = Duration::from_secs(300);

/// Creates one test for each property. The argument is an expression that returns a new
/// [`Fixture`](crate::conformance::Fixture). Each test evaluates it, and it may contain `await`. The calling
/// crate needs tokio's features `macros`, `rt-multi-thread` and `time`.
///
/// After `@optional`, the expression returns an `Option`, and `None` skips the test.
#[macro_export]
macro_rules! conformance_suite {
    ($fixture:expr) => {
        $crate::conformance_suite!(@optional Some($fixture));
    };
    (@optional $fixture:expr) => {
        $crate::conformance_suite! { @expand $fixture;
            content: headers_of_every_type, every_property, bodies_of_every_size;
            declaring: redeclaring_changes_nothing, other_arguments_are_refused,
                missing_queues_and_exchanges_are_reported, bindings_are_listed, streams,
                exclusive_queues_end_with_their_connection, auto_delete_queues_end_with_their_last_consumer;
            expiry: messages_expire, messages_of_a_queue_expire, unused_queues_expire;
            ledgers: rows_outlive_their_holder, holders_take_turns, a_holder_is_asked_to_release,
                a_lost_holder_is_replaced, messages_go_with_their_rows, notes_need_no_holder;
            lifecycle: close_is_idempotent, closed_sessions_requeue, closed_connections_requeue,
                dropped_connections_requeue, unsubscribing_stops_deliveries, deleted_queues_cancel_consumers,
                exclusive_consumer, consumers_share_a_queue, without_acknowledgements,
                abandoned_calls_are_harmless;
            load: concurrent_publishers_lose_nothing, ten_thousand_arrive_once, order_is_kept,
                connections_wake_each_other, short_sessions_lose_nothing;
            prefetch: per_session, per_queue, unlimited, changed, per_queue_then_per_session, kept_places,
                nothing, exempt;
            routing: default_exchange, direct, topic, fanout, one_copy_per_queue, mandatory, mailboxes;
            settling: acks_are_final, ack_through_several_queues, requeued_is_redelivered,
                rejected_is_deleted, rejected_goes_to_the_dead_letter_exchange,
                invalid_settlements_are_harmless, purge_counts, priorities;
        }
    };
    (@expand $fixture:expr; $($module:ident: $($name:ident),+;)+) => {
        $(mod $module {
            #[allow(unused_imports)]
            use super::*;
            $(#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn $name() {
                let Some(fixture) = $fixture else { return };
                let property = $crate::conformance::$module::$name(&fixture);
                tokio::time::timeout($crate::conformance::DEADLINE, property).await.expect("hung");
            })+
        })+
    };
}
