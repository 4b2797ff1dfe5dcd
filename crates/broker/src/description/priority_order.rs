//! The transport option by which an app states the order of its priorities. PostgreSQL follows it. Redis and RabbitMQ each
//! have one order, and accept that, because both brokers of a move get the same options.

pub const OPTION: &str = "priority_order";
/// As on Redis.
pub const LOWEST_FIRST: &str = "lowest_first";
/// As on RabbitMQ.
pub const HIGHEST_FIRST: &str = "highest_first";

/// The warning for an app that needs the option.
pub const UNSTATED: &str = "The app uses priorities, but has not stated their order, so on PostgreSQL the highest runs \
                            first. Set priority_order in broker_transport_options: lowest_first as on Redis, or \
                            highest_first as on RabbitMQ.";
