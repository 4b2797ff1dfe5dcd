//! Wraps a socket whose TLS is already negotiated. The wrapper poses as the TLS connector of `tokio_postgres`, which is
//! the only way to give that driver the certificate's hash for SCRAM's channel binding.
//!
//! The wrapper also sees all bytes. So it records the server's [`Progress`], checks that `require_auth` allows the
//! server's login method (`methods.rs`), and behind a pooler sends one call at a time (`turns.rs`).

use std::convert::Infallible;
use std::future::{Ready, ready};
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::time::Instant;

use celeriac_broker::lock::lock;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_postgres::tls::{ChannelBinding, TlsConnect, TlsStream};

use crate::methods::Methods;
use crate::turns::Turns;

/// When the server has last shown activity on a connection: it has sent bytes, or has let a blocked write continue.
#[derive(Clone, Default)]
pub struct Progress(Arc<Mutex<Option<Instant>>>);

impl Progress {
    /// `None` before the first byte.
    pub fn last(&self) -> Option<Instant> {
        *lock(&self.0)
    }

    fn note(&self) {
        *lock(&self.0) = Some(Instant::now());
    }
}

/// The driver's TLS connector, which only wraps the socket together with this state.
#[derive(Default)]
pub(crate) struct Binding {
    /// The hash of the server's certificate, if there is one.
    pub(crate) certificate: Option<Vec<u8>>,
    pub(crate) methods: Methods,
    pub(crate) progress: Progress,
    pub(crate) turns: Turns,
}

pub(crate) struct Stream<S> {
    inner: S,
    binding: Binding,
    /// The last write had to wait.
    was_full: bool,
}

impl<S: AsyncRead + AsyncWrite + Unpin> TlsConnect<S> for Binding {
    type Stream = Stream<S>;
    type Error = Infallible;
    type Future = Ready<Result<Stream<S>, Infallible>>;

    fn connect(self, inner: S) -> Self::Future {
        ready(Ok(Stream { inner, binding: self, was_full: false }))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> TlsStream for Stream<S> {
    fn channel_binding(&self) -> ChannelBinding {
        self.binding
            .certificate
            .clone()
            .map_or_else(ChannelBinding::none, ChannelBinding::tls_server_end_point)
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Stream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        to: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = to.filled().len();
        std::task::ready!(Pin::new(&mut self.inner).poll_read(cx, to))?;
        self.binding.progress.note();
        let received = to.filled().get(before..).unwrap_or_default();
        self.binding.turns.note_received(received);
        Poll::Ready(self.binding.methods.check(received))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Stream<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        let allowed = std::task::ready!(self.binding.turns.poll_allowed(cx, data));
        let written = Pin::new(&mut self.inner).poll_write(cx, data.get(..allowed).unwrap_or(data));
        if let Poll::Ready(Ok(count)) = written {
            self.binding.turns.note_sent(data.get(..count).unwrap_or(data));
        }
        if std::mem::replace(&mut self.was_full, written.is_pending()) && written.is_ready() {
            self.binding.progress.note();
        }
        written
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }
}
