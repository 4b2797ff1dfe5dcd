//! Decides when a task starts, how many a worker takes, and which it leaves to others.
//!
//! The [`Machine`] has no I/O and no clock: [`Input`]s and [`Facts`] go in, and [`Action`]s come out.
//! `consume/delivery_loop.rs` drives it. `docs/internals/architecture.md` shows its states.
//!
//! | term | meaning |
//! |---|---|
//! | prefetch count | the most unsettled deliveries. Those in an *exempt* state, such as countdowns, do not count. |
//! | line | the tasks that wait for a slot, in order |
//! | orphan | a task of an earlier connection that still runs |
//! | ahead | given to the executor although no slot is free, so that a slot never waits for a short task |
//! | renewal | replacing a consumer of RabbitMQ by one with another limit |
//!
//! | file | decides |
//! |---|---|
//! | `machine/wait` | where a task waits |
//! | `machine/start` | which task gets the next slot |
//! | `machine/throttle`, `rate_limiter` | how tasks wait for their `rate_limit` |
//! | `machine/fetch`, `pace` | how many tasks the worker holds |
//! | `machine/refill` | how it gets them past a consumer of RabbitMQ that is full |
//! | `credit` | in adaptive delivery, the limit of each consumer of RabbitMQ |
//! | `machine/share` | in adaptive delivery, which tasks go back to their queues |
//! | `fate` | what follows from the judge's answer about a redelivered task |
//!
//! Debug builds assert `machine/invariants` after each step.

mod credit;
mod fate;
mod interface;
mod machine;
mod pace;
mod rate_limiter;
mod state;
#[cfg(test)]
mod tests;

pub(crate) use self::fate::{Answer, Fate, Recovery};
pub(crate) use self::interface::{Action, Broker, Facts, Input, Prefetching, QueueRules, Rules, Task};
pub(crate) use self::machine::Machine;
pub(crate) use self::state::{NO_QUEUE, QueueId, Report, State, Ticket};
