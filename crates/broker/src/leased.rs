//! The parts that are common to brokers whose deliveries are leases, such as Amazon SQS and Google Pub/Sub.
//!
//! Such a broker hides a received message for some time, and delivers it again unless the receiver deletes it
//! or extends the lease. It has no sessions, tags or prefetch limits. A transport implements [`LeasedQueue`],
//! and [`Sessions`] adds the rest:
//!
//! ```text
//!  receive ─▶ waiting ── a slot is free ─▶ held ── Ack, Keep ─▶ delete; Reject ─▶ reject
//!                │                          │ │
//!                │ no slot for a second     │ └─ a third of the lease has passed ─▶ extend
//!                ▼                          │
//!             release ◀── Requeue, close ───┘
//! ```
//!
//! If a queue [counts deliveries](LeasedQueue::counts_deliveries), its messages are not released for lack of a slot.
//! The messages of a [group](LeasedQueue::group) are delivered one at a time. Leases are extended while messages wait.
//!
//! [`Routes`] has the exchanges of a broker that has none.
//!
//! A *slot* here is room for one delivery within the prefetch count. `Keep` acknowledges a delivery but keeps its slot.

mod deleted;
mod driver;
mod leases;
mod outbox;
mod queue;
mod routes;
mod session;
mod sessions;
mod slots;
mod source;
#[cfg(test)]
mod tests;

pub use queue::{Demand, Leased, LeasedQueue, LeasedQueues, QueueLimits};
pub use routes::Routes;
pub use sessions::Sessions;
