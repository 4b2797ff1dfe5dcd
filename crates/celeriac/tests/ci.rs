//! Tests that need servers or the built examples, or are too slow for the quick tier.

mod backlog;
mod countdown;
mod examples;
mod outages;
mod postgres;
mod refusals;
#[cfg(feature = "postgres")]
mod statuses;
#[cfg(feature = "postgres")]
mod transactions;
