//! The limits of SQS, and those that this transport adds.

/// The most messages in one request.
pub(crate) const MAX_BATCH: usize = 10;
/// The most bytes of a message, and of all messages of a batch together.
pub(crate) const MAX_BYTES: usize = 1 << 20;
/// The most seconds for which a received message can stay invisible.
pub(crate) const MAX_VISIBILITY: u32 = 12 * 60 * 60;
/// The most bytes of a message in S3, and so of any response.
pub(crate) const MAX_PAYLOAD: usize = 256 << 20;
