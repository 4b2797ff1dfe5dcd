//! Decodes large messages on other threads, because that takes seconds and the worker's thread sends the heartbeats.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use celeriac_broker::lock::lock;
use celeriac_protocol::EncodedBody;
use celeriac_protocol::codec::{Accept, Compression, DecodeError};
use tokio::sync::Semaphore;
use tokio::task::{JoinError, spawn_blocking};

/// The most bytes that are decoded in place. Waking a thread would cost a small message more than its decoding.
pub const SMALL: usize = 64 << 10;

thread_local! {
    /// Allows two decodings at a time, because each needs many times the size of its message in memory.
    static DECODERS: Arc<Semaphore> = Arc::new(Semaphore::new(2));
}

/// Whether a body may take long to decode. A compressed one does not show its size.
pub fn may_be_large(body: &EncodedBody) -> bool {
    body.data.len() > SMALL || body.compression.as_ref().is_some_and(|name| !name.is_empty())
}

/// Decodes on another thread if the work `is_long`, and else at once.
pub async fn run<T: Send + 'static>(is_long: bool, work: impl FnOnce() -> T + Send + 'static) -> T {
    if !is_long {
        return work();
    }
    let permit = DECODERS.with(Arc::clone).acquire_owned().await;
    // The closure holds the permit until the work is done.
    blocking(move || (work(), permit).0).await
}

/// Does work on another thread, or on this one if the system refuses a new thread.
pub async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    let shared = Arc::new(Mutex::new(Some(work)));
    // A failed spawn drops its closure, so the work stays in a cell from which this thread can take it back.
    let thread = {
        let (mut work, shared) = (lock(&shared), shared.clone());
        let spawn = || spawn_blocking(move || lock(&shared).take().map(|work| work()));
        // tokio panics if the system refuses a new thread.
        catch_unwind(AssertUnwindSafe(spawn)).map_err(|_| work.take())
    };
    let done = match thread {
        Ok(thread) => thread.await.map_err(JoinError::try_into_panic),
        Err(work) => Ok(work.map(|work| work())),
    };
    match done {
        Ok(Some(done)) => done,
        Err(Ok(panic)) => resume_unwind(panic),
        // The runtime ends, and drops the caller too.
        Ok(None) | Err(Err(_)) => std::future::pending().await,
    }
}

/// Decodes a body with the function `by`: on another thread if the body is large and accepted, and else at once.
pub(crate) async fn decode<T: Send + 'static>(
    body: &EncodedBody,
    accept: &Accept,
    by: fn(&EncodedBody, &Accept) -> T,
) -> T {
    if !may_be_large(body) || !accept.allows(&body.content_type) {
        return by(body, accept);
    }
    if let Some(data) = decompress_small(body, accept.max_size) {
        return by(&EncodedBody { data, compression: None, ..body.clone() }, accept);
    }
    let (body, accept) = (body.clone(), accept.clone());
    run(true, move || by(&body, &accept)).await
}

/// The bytes of a body as its serializer has written them.
///
/// # Errors
/// When it cannot be decompressed into `limit` bytes.
pub async fn decompress(body: &EncodedBody, limit: usize) -> Result<Bytes, DecodeError> {
    let data = body.data.clone();
    let Some(name) = body.compression.as_deref().filter(|name| !name.is_empty()) else { return Ok(data) };
    let compression =
        Compression::from_name(name).ok_or_else(|| DecodeError::UnknownCompression(name.to_owned()))?;
    if let Some(small) = decompress_small(body, limit) {
        return Ok(small);
    }
    run(true, move || compression.decompress(&data, limit).map(Bytes::from)).await
}

/// Decompresses a body on this thread if it has at most [`SMALL`] bytes afterwards. `None` if it is uncompressed,
/// invalid or larger. Input beyond an eighth of that size is not tried.
pub(crate) fn decompress_small(body: &EncodedBody, limit: usize) -> Option<Bytes> {
    let compression =
        Compression::from_name(body.compression.as_deref()?).filter(|_| body.data.len() <= SMALL / 8)?;
    compression.decompress(&body.data, limit.min(SMALL)).ok().map(Bytes::from)
}
