//! Ends a connection to a silent master as soon as the sentinels, or the other nodes of its cluster, name another one.
//!
//! [`Watched`] wraps the socket. While an answer is overdue, it asks them every [`SILENCE`], and fails if they have
//! a new master.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use std::{fmt, io};

use futures_util::future::BoxFuture;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::task::JoinSet;
use tokio::time::{Instant, Sleep, sleep};

use crate::stream::Stream;

/// The silence after which they are asked. It is also the timeout of that question.
const SILENCE: Duration = Duration::from_secs(2);

/// Asks them, with this timeout, whether a master is replaced.
#[derive(Clone)]
pub(crate) struct Question(pub(crate) Arc<dyn Fn(Duration) -> BoxFuture<'static, bool> + Send + Sync>);

impl fmt::Debug for Question {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Question")
    }
}

pub(crate) struct Watched {
    stream: Box<dyn Stream>,
    ask: Question,
    /// Whether a request has been written since the last read.
    awaits_answer: bool,
    next_question: Pin<Box<Sleep>>,
    /// The questions under way. Each returns whether the master is replaced.
    questions: JoinSet<bool>,
}

impl Watched {
    pub(crate) fn new(stream: Box<dyn Stream>, ask: Question) -> Self {
        let (next_question, questions) = (Box::pin(sleep(SILENCE)), JoinSet::new());
        Watched { stream, ask, awaits_answer: false, next_question, questions }
    }

    /// Starts a question if one is due. Ready with an error once the master is replaced while its answer is still due.
    fn poll_replaced(&mut self, cx: &mut Context<'_>) -> Poll<io::Error> {
        while self.awaits_answer && self.next_question.as_mut().poll(cx).is_ready() {
            self.next_question.as_mut().reset(Instant::now() + SILENCE);
            self.questions.spawn(self.ask.0(SILENCE));
        }
        while let Some(is_replaced) = ready!(self.questions.poll_join_next(cx)) {
            if self.awaits_answer && is_replaced.unwrap_or_default() {
                let reason = "another server has replaced the silent master";
                return Poll::Ready(io::Error::new(io::ErrorKind::ConnectionReset, reason));
            }
        }
        Poll::Pending
    }
}

impl AsyncRead for Watched {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        to: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let read = Pin::new(&mut self.stream).poll_read(cx, to);
        self.awaits_answer &= read.is_pending();
        if read.is_pending() { self.poll_replaced(cx).map(Err) } else { read }
    }
}

impl AsyncWrite for Watched {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        if !std::mem::replace(&mut self.awaits_answer, true) {
            self.next_question.as_mut().reset(Instant::now() + SILENCE);
        }
        match self.poll_replaced(cx) {
            Poll::Ready(error) => Poll::Ready(Err(error)),
            Poll::Pending => Pin::new(&mut self.stream).poll_write(cx, data),
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
