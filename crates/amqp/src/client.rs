//! A client of AMQP 0-9-1, with what this transport needs. `docs/internals/decisions.md` says why it is no library.
//!
//! Callers append whole frames to a buffer, so their futures can be cancelled at any time. One task, the driver, writes
//! that buffer to the socket and reads the broker's frames.
//!
//! | file | job |
//! |---|---|
//! | `handshake` | logs in |
//! | `driver` | the task that reads, writes and keeps the heartbeats |
//! | `state` | the channels of a connection, and what each frame means for them |
//! | `channel` | sends on one channel |

mod channel;
mod driver;
mod fuzz;
mod handshake;
mod state;

use std::sync::Arc;
use std::time::Duration;

use celeriac_broker::dial::Dialer;
use celeriac_broker::{ConnectionState, Error};
use tokio::io::{AsyncRead, AsyncWrite};

pub(crate) use self::channel::Channel;
pub(crate) use self::driver::ALARM_ADVICE;
use self::driver::Shared;
pub use self::fuzz::fuzz_frames;
pub(crate) use self::handshake::{Login, Terms};
pub(crate) use self::state::{Delivered, Notice};
use crate::wire::method;

/// A connection. It stays open until it is closed or lost.
#[derive(Clone)]
pub(crate) struct Client(Arc<Shared>);

impl Client {
    /// Logs in and starts the driver. This has to run on the I/O thread, the runtime that serves all connections.
    pub(crate) async fn open(
        mut stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
        login: &Login,
        dialer: &Dialer,
    ) -> Result<Self, Error> {
        let mut unread = Vec::new();
        let shared = Arc::new(Shared::new(handshake::run(&mut stream, &mut unread, login, dialer).await?));
        tokio::spawn(driver::run(shared.clone(), stream, unread));
        Ok(Client(shared))
    }

    /// What the handshake has agreed on, and the server's product and version.
    pub(crate) fn terms(&self) -> &Terms {
        &self.0.terms
    }

    /// Opens a channel. `report` gets what the broker says on it without a request, such as confirms. It must not use
    /// the connection, which is locked during the call.
    pub(crate) async fn open_channel(
        &self,
        report: impl Fn(Notice) + Send + 'static,
    ) -> Result<Channel, Error> {
        let channel = Channel::new(self.0.clone(), Box::new(report))?;
        channel.call(method::open_channel()).await?;
        Ok(channel)
    }

    pub(crate) fn state(&self) -> ConnectionState {
        if self.0.ended.borrow().is_some() {
            ConnectionState::Dead
        } else if *self.0.is_blocked.borrow() {
            ConnectionState::Blocked
        } else {
            ConnectionState::Open
        }
    }

    /// Waits until the broker says that it blocks the connection.
    pub(crate) async fn blocked(&self) {
        let _ = self.0.is_blocked.subscribe().wait_for(|is_blocked| *is_blocked).await;
    }

    /// For how long an answer has been due without anything arriving. It is zero while the broker blocks publishing.
    pub(crate) fn silence(&self) -> Duration {
        let since = self.0.with(|state| state.awaited_since).filter(|_| !*self.0.is_blocked.borrow());
        since.map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// Fails once the connection has ended.
    pub(crate) fn ensure_open(&self) -> Result<(), Error> {
        self.0.ended.borrow().clone().map_or(Ok(()), Err)
    }

    /// Waits until the connection has ended, and returns the reason.
    pub(crate) async fn ended(&self) -> Error {
        let mut ended = self.0.ended.subscribe();
        ended
            .wait_for(Option::is_some)
            .await
            .ok()
            .and_then(|ended| ended.clone())
            .unwrap_or_else(driver::closed)
    }

    /// Ends the connection. The frames that are already buffered are still sent.
    pub(crate) fn close(&self) {
        self.0.end(driver::closed(), Some(method::close(method::CONNECTION_CLOSE)));
    }

    /// Waits until the socket is closed.
    pub(crate) async fn finished(&self) {
        let _ = self.0.is_finished.subscribe().wait_for(|is_finished| *is_finished).await;
    }
}
