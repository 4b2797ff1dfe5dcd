//! Records the traffic of a socket, so that the health check and callers know for how long the server has been silent.

use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll, Waker};

use celeriac_broker::lock::lock;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Instant;

use crate::stream::Stream;

#[derive(Debug, Clone)]
pub(crate) struct Traffic(Arc<Mutex<Record>>);

#[derive(Debug)]
pub(crate) struct Record {
    /// When bytes last arrived, or a full socket took more.
    pub heard: Instant,
    /// When the first request after `heard` was written.
    pub asked: Option<Instant>,
    pub bytes_written: usize,
    /// Whether a health check has found the server stalled since `heard`.
    pub is_blocked: bool,
    /// Why the socket has failed. It is kept here because the redis crate reports it only to the oldest request.
    pub failure: Option<String>,
    /// Wakes the health check, which sleeps in `until_written_beyond` until the next request.
    idler: Option<Waker>,
}

impl Traffic {
    pub(crate) fn new() -> Self {
        let record = Record {
            heard: Instant::now(),
            asked: None,
            bytes_written: 0,
            is_blocked: false,
            failure: None,
            idler: None,
        };
        Traffic(Arc::new(Mutex::new(record)))
    }

    pub(crate) fn record(&self) -> MutexGuard<'_, Record> {
        lock(&self.0)
    }

    /// Waits until more than so many bytes are written.
    pub(crate) async fn until_written_beyond(&self, bytes: usize) {
        let is_written = |cx: &mut Context<'_>| {
            let mut record = self.record();
            record.idler = (record.bytes_written == bytes).then(|| cx.waker().clone());
            if record.idler.is_some() { Poll::Pending } else { Poll::Ready(()) }
        };
        std::future::poll_fn(is_written).await;
    }

    /// Wraps a stream so that its reads and writes update this record.
    pub(crate) fn observe(&self, stream: Box<dyn Stream>) -> impl Stream + use<> {
        Observed { stream, traffic: self.clone(), was_full: false }
    }

    /// Records a finished read or write: a success is a sign of life, and an error is kept as the failure.
    fn note<T>(&self, outcome: &Poll<io::Result<T>>) {
        let Poll::Ready(outcome) = outcome else { return };
        let mut record = self.record();
        match outcome {
            Ok(_) => (record.heard, record.asked, record.is_blocked) = (Instant::now(), None, false),
            Err(error) => record.failure = Some(error.to_string()),
        }
    }
}

struct Observed {
    stream: Box<dyn Stream>,
    traffic: Traffic,
    /// The last write had to wait. If a later one succeeds, the server has read something, which is a sign of life.
    was_full: bool,
}

impl AsyncRead for Observed {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        to: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let read = Pin::new(&mut self.stream).poll_read(cx, to);
        self.traffic.note(&read);
        read
    }
}

impl AsyncWrite for Observed {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(cx, data);
        if std::mem::replace(&mut self.was_full, written.is_pending()) {
            self.traffic.note(&written);
        }
        if let Poll::Ready(Ok(count)) = written {
            let mut record = self.traffic.record();
            record.asked.get_or_insert_with(Instant::now);
            record.bytes_written = record.bytes_written.wrapping_add(count);
            if let Some(idler) = record.idler.take() {
                idler.wake();
            }
        }
        written
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
