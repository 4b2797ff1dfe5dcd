//! From a delivery to a request that a runner can take.
//!
//! ```text
//!  broker ─▶ delivery_loop.rs ─▶ receive.rs ──▶ submit.rs ─▶ executor
//!               │     ▲           reads it       rate limits
//!               │     │               └────────▶ eta.rs ──▶ submit.rs
//!               │     │                          waits for the ETA
//!               │     └── remote control: queues, limits, size of the pool
//!               └── window.rs keeps the prefetch limit up to date
//! ```
//!
//! # Why does a worker not get messages?
//! `inspect stats` shows the counts that these decisions depend on, as `celeriac.prefetch`. `worker/lifecycle.rs`
//! says what a worker does that is not consuming.
//! - `watchdog.rs` notices queues that have messages while none are delivered. It logs each observation, and
//!   reconnects once.
//! - `prefetch.rs` has everything that the prefetch limit depends on. While `pace.rs` finds that tasks are long, it is
//!   the number of free slots, and `returns.rs` gives back what waits.
//! - `submit.rs` holds tasks back for their rate limit, and they fill the limit. With a store of limits, `admission.rs`
//!   moves them there instead, and the tasks that it takes from there fill slots.
//! - `gate.rs` holds all tasks back while it asks about a redelivered one, and while one runs alone.
//! - `subscribe.rs` ends the consumption of queues that the broker refuses or remote control cancels.
//! - `receive.rs` waits for the app's signal receivers, and rejects unregistered tasks once their failure is
//!   stored.
//! - `orphans.rs` counts tasks that still run after their connection was lost and keep their slots.

mod admission;
mod backlog;
mod delayed_delivery;
mod delivery_loop;
mod eta;
mod gate;
mod give_back;
mod orphans;
mod pace;
mod prefetch;
mod rate_limiter;
mod receive;
mod returns;
mod schedule;
mod sessions;
mod step;
mod submit;
mod subscribe;
mod watchdog;
mod window;

pub(crate) use self::delayed_delivery::DelayedDelivery;
pub(crate) use self::prefetch::usual_count;
pub(crate) use self::step::ConsumeTasks;
