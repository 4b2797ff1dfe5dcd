//! The brokers that need a build with their features.

mod pubsub;
mod sqs;
