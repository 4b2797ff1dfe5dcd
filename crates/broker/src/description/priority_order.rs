//! The transport option by which an app states the order of its priorities. PostgreSQL follows it. Redis and RabbitMQ
//! each have a fixed order. They accept the option if it names that order, because an app that moves to another broker
//! gives both the same options.

use crate::Transport;

pub const OPTION: &str = "priority_order";
/// As on Redis.
pub const LOWEST_FIRST: &str = "lowest_first";
/// As on RabbitMQ.
pub const HIGHEST_FIRST: &str = "highest_first";

/// The error of an app that needs the option.
pub const UNSTATED: &str = "The app uses priorities, but has not stated their order. Set priority_order in \
                            broker_transport_options or in the URL: lowest_first as on Redis, or highest_first as on RabbitMQ.";

/// Checks that a broker does not run priorities against the order that an app has stated.
///
/// # Errors
/// The reason, with its remedy.
pub fn check(stated: &str, broker: &dyn Transport) -> Result<(), String> {
    // A broker with priority steps runs 0 first, as Redis does. A broker without any priorities cannot disagree.
    let actual = match (broker.quirks().has_priority_steps, broker.capabilities().priorities) {
        (true, _) => LOWEST_FIRST,
        (false, true) => HIGHEST_FIRST,
        (false, false) => return Ok(()),
    };
    if stated != actual && [LOWEST_FIRST, HIGHEST_FIRST].contains(&stated) {
        return Err(format!(
            "{OPTION} is {stated}, but this broker only has {actual}. Reverse the priorities and the option."
        ));
    }
    Ok(())
}
