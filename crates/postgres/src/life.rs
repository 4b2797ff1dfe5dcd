//! Whether a [`Connection`](celeriac_broker::Connection) is open, or else why it has ended. It shares its *link*, the socket to the
//! server, with the transport's other connections, so it can end while they go on.

use std::sync::Arc;

use celeriac_broker::Error;
use tokio::sync::watch;

use crate::link::Link;
use crate::outbox::Outbox;

/// What an open connection uses: the link, and the outbox that sends its messages in batches.
#[derive(Clone)]
struct Open {
    link: Arc<Link>,
    outbox: Outbox,
}

pub(crate) struct Life(watch::Sender<Result<Open, Error>>);

impl Life {
    /// Starts a life, which ends at the latest when its link does. Call it on the transport's runtime.
    pub(crate) fn begin(link: Arc<Link>, outbox: Outbox) -> Arc<Self> {
        let life = Arc::new(Life(watch::Sender::new(Ok(Open { link: link.clone(), outbox }))));
        let watched = life.clone();
        tokio::spawn(async move {
            tokio::select! {
                reason = link.ended() => watched.end(reason),
                _ = watched.ended() => {}
            }
        });
        life
    }

    /// The link for requests, or why the connection has ended.
    pub(crate) fn link(&self) -> Result<Arc<Link>, Error> {
        self.0.borrow().as_ref().map(|open| open.link.clone()).map_err(Error::clone)
    }

    pub(crate) fn outbox(&self) -> Result<Outbox, Error> {
        self.0.borrow().as_ref().map(|open| open.outbox.clone()).map_err(Error::clone)
    }

    /// Ends the connection. Only the first reason is kept.
    pub(crate) fn end(&self, reason: Error) {
        self.0.send_if_modified(|state| state.is_ok() && std::mem::replace(state, Err(reason)).is_ok());
    }

    /// Waits until it has ended, and returns the reason.
    pub(crate) async fn ended(&self) -> Error {
        let mut state = self.0.subscribe();
        let ended = state.wait_for(Result::is_err).await;
        ended.ok().and_then(|state| state.clone().err()).unwrap_or_else(closed)
    }
}

pub(crate) fn closed() -> Error {
    Error::Lost("the connection is closed".to_owned())
}
