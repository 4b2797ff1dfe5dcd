//! The names of queues in SQS (`kombu/transport/SQS`, `canonical_queue_name`).

/// The end of the name of a FIFO queue.
pub(crate) const FIFO: &str = ".fifo";
/// The name of the header, and of SQS's parameter and attribute, for the group of a message.
pub(crate) const GROUP: &str = "MessageGroupId";

pub(crate) fn is_fifo(name: &str) -> bool {
    name.ends_with(FIFO)
}

/// The prefix and the name, with hyphens for dots and underscores for other punctuation.
pub(crate) fn sqs_name(prefix: &str, queue: &str) -> String {
    let whole = format!("{prefix}{queue}");
    let (stem, suffix) = whole.strip_suffix(FIFO).map_or((&*whole, ""), |stem| (stem, FIFO));
    let replace = |c: char| match c {
        '.' | '-' => '-',
        c if c.is_ascii_punctuation() => '_',
        c => c,
    };
    stem.chars().map(replace).chain(suffix.chars()).collect()
}
