//! Native delayed delivery: RabbitMQ holds a message until its ETA, with the exchanges and queues that Celery
//! uses for this (`kombu/transport/native_delayed_delivery.py`).
//!
//! ```text
//!  level 27 ──▶ level 26 ──▶ … ──▶ level 0 ──▶ exchange celery_delayed_delivery ──▶ queues
//!   2²⁷ s         2²⁶ s              1 s
//! ```
//!
//! The delay is written as 28 bits in the routing key, one for each level. Where the bit is 1, the message
//! waits in the queue of that level until it expires there; where it is 0, it skips the queue. Behind the
//! last level the exchange [`EXCHANGE`] delivers it to all queues that are bound to it, also through topic
//! exchanges.
//!
//! celeriac delays a message for exactly one queue. Its key has a word for that queue in place of the last bit, so the
//! exchange of level 0 delivers it straight to that queue, and it never reaches [`EXCHANGE`].

use std::time::Duration;

use crate::Address;

/// The exchange that delivers the messages of Celery's clients after their delay.
pub const EXCHANGE: &str = "celery_delayed_delivery";
/// The prefix of the names of all exchanges and queues.
const PREFIX: &str = "celery_delayed_";
/// The number of levels.
pub const LEVELS: usize = 28;
/// The longest delay in seconds. The consumer waits for the rest.
const LONGEST: u64 = (1 << LEVELS) - 1;
/// The longest routing key in bytes.
pub const LONGEST_KEY: usize = 255;

/// The name of a level's exchange and queue. The queue holds a message for 2ˡᵉᵛᵉˡ seconds.
pub fn level(level: usize) -> String {
    format!("{PREFIX}{level}")
}

/// Whether a delivery was delayed. A message that expires in a level's queue is republished to the next exchange of the
/// chain, and its delivery names that `exchange`.
pub fn has_delayed(exchange: &str) -> bool {
    exchange.starts_with(PREFIX)
}

/// The address that delivers a message to a queue after a delay, which is rounded down to a multiple of two seconds. `None`
/// for shorter delays, and for a queue whose name is too long.
pub fn address(queue: &str, delay: Duration) -> Option<Address> {
    let seconds = delay.as_secs().min(LONGEST);
    // Without its last bit, the key matches no binding of the last level except that of the queue.
    let bits = (1..LEVELS).rev().map(|level| if seconds >> level & 1 == 1 { "1." } else { "0." });
    let key = bits.collect::<String>() + &queue_key(queue);
    (seconds > 1 && key.len() <= LONGEST_KEY).then(|| Address::exchange(level(LEVELS - 1), key))
}

/// The end of a routing key for one queue, whatever its exchange. It is a single word: Celery binds queues by
/// the last words of a key, so `mail` would otherwise also receive messages for `new.mail`.
pub fn queue_key(queue: &str) -> String {
    format!("queue:{}", queue.replace('%', "%25").replace('.', "%2E"))
}

/// The binding pattern for delayed messages whose original routing key matches `key`. A message that was
/// delayed several times has the bits of each delay in front of it.
pub fn pattern(key: &str) -> String {
    if key.starts_with('#') { key.to_owned() } else { format!("#.{key}") }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ExchangeKind;

    #[test]
    fn a_delay_is_a_word_for_each_bit_but_the_last() {
        let address =
            |delay| address("my.mail", Duration::from_millis(delay)).map(|address| address.routing_key);
        assert_eq!(address(1_999), None);
        let zeros = "0.".repeat(LEVELS - 3);
        assert_eq!(address(5_900), Some(format!("{zeros}1.0.queue:my%2Email")));
        assert_eq!(address(u64::MAX), Some(format!("{}queue:my%2Email", "1.".repeat(LEVELS - 1))));
        assert_eq!(super::address(&"q".repeat(200), Duration::from_secs(1)), None);
    }

    #[test]
    fn only_the_queue_that_is_meant_gets_a_message() {
        let mail = pattern(&queue_key("mail"));
        let fits = |queue: &str| {
            let address = address(queue, Duration::from_secs(9)).unwrap();
            ExchangeKind::Topic.matches(&mail, &address.routing_key)
        };
        assert!(fits("mail") && !fits("new.mail") && !fits("new%2Email"));
    }
}
