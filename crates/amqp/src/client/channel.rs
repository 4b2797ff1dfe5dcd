//! The handle of one channel. Its methods append frames to the connection's output, and wait for the answers.

use std::sync::{Arc, OnceLock};

use celeriac_broker::{Address, Error, QueueLoad, Subscription};
use celeriac_protocol::Message;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use super::driver::Shared;
use super::state::{Delivered, OpenChannel, Report, State};
use crate::wire::content;
use crate::wire::frame::{BODY, Frame, HEADER, OVERHEAD, Reader, invalid};
use crate::wire::method::{self, Method};

/// While more bytes wait for the socket, no further message is published.
const MAX_OUTPUT: usize = 1 << 20;

/// A channel, which closes when it is dropped. Once it is closed, all calls fail with the reason in `closed`.
pub(crate) struct Channel {
    shared: Arc<Shared>,
    pub number: u16,
    closed: Arc<OnceLock<Error>>,
}

/// A message that is encoded and checked against the limits of AMQP, ready for `publish`.
pub(crate) struct Outgoing<'a> {
    method: Method,
    header: Vec<u8>,
    body: &'a [u8],
}

impl Channel {
    pub(super) fn new(shared: Arc<Shared>, report: Report) -> Result<Self, Error> {
        let closed = Arc::<OnceLock<_>>::default();
        let number = shared.with(|state| match &*shared.ended.borrow() {
            Some(reason) => Err(reason.clone()),
            None => state.add_channel(shared.terms.max_channels, closed.clone(), report),
        })?;
        Ok(Channel { shared, number, closed })
    }

    pub(crate) fn is_open(&self) -> bool {
        self.closed.get().is_none()
    }

    fn reason(&self) -> Error {
        self.closed.get().cloned().unwrap_or_else(closed)
    }

    /// Changes the connection's state under its lock, unless the channel is closed.
    fn with(&self, change: impl FnOnce(&mut State)) -> Result<(), Error> {
        self.shared.with(|state| self.is_open().then(|| change(state))).ok_or_else(|| self.reason())
    }

    /// Sends methods that have no answer.
    pub(crate) fn send(&self, methods: impl IntoIterator<Item = Method>) -> Result<(), Error> {
        self.with(|state| methods.into_iter().for_each(|method| state.send(self.number, &method)))
    }

    /// Sends a request, and returns the arguments of its answer.
    pub(crate) async fn call(&self, method: Method) -> Result<Vec<u8>, Error> {
        self.request(&method, |_| {})?.await.map_err(|_| self.reason())
    }

    /// Sends a request, and returns the receiver of its answer. `prepare` updates the channel's state under the same
    /// lock, so before the answer can arrive.
    fn request(
        &self,
        method: &Method,
        prepare: impl FnOnce(&mut OpenChannel),
    ) -> Result<oneshot::Receiver<Vec<u8>>, Error> {
        let (sender, answer) = oneshot::channel();
        self.with(|state| {
            state.send(self.number, method);
            if let Some(channel) = state.channels.get_mut(&self.number) {
                channel.expected.push((method::ok(method.id), sender));
                prepare(channel);
            }
            state.awaited_since.get_or_insert_with(Instant::now); // since when the broker owes an answer
        })?;
        Ok(answer)
    }

    /// The messages that wait in an existing queue, and its active consumers.
    pub(crate) async fn count(&self, queue: &str) -> Result<QueueLoad, Error> {
        self.declare(method::find_queue(queue)?).await
    }

    /// Sends a `queue.declare`, and returns the counts in its answer, which follow the queue's name.
    pub(crate) async fn declare(&self, declaration: Method) -> Result<QueueLoad, Error> {
        let answer = self.call(declaration).await?;
        let mut answer = Reader(&answer);
        let (messages, consumers) = answer.short().and(answer.u32()).zip(answer.u32()).ok_or_else(invalid)?;
        Ok(QueueLoad { messages: messages.into(), consumers: consumers as usize })
    }

    /// Starts a consumer. Its deliveries end when the broker has confirmed its cancellation, or with the channel.
    pub(crate) async fn consume(
        &self,
        subscription: &Subscription,
        tag: &str,
    ) -> Result<mpsc::UnboundedReceiver<Delivered>, Error> {
        let (sender, deliveries) = mpsc::unbounded_channel();
        let answer = self.request(&method::consume(subscription, tag)?, |channel| {
            channel.consumers.insert(tag.to_owned(), sender);
            // A channel requeues what arrives for a cancelled consumer, but only if all deliveries have tags to settle.
            channel.acknowledges &= !subscription.no_ack;
        })?;
        answer.await.map(|_| deliveries).map_err(|_| self.reason())
    }

    /// Takes the next message of a queue, if one waits.
    pub(crate) async fn get(&self, queue: &str) -> Result<Option<Delivered>, Error> {
        let (method, (sender, answer)) = (method::get(queue)?, oneshot::channel());
        self.with(|state| {
            state.send(self.number, &method);
            if let Some(channel) = state.channels.get_mut(&self.number) {
                channel.getters.push_back(sender);
            }
        })?;
        answer.await.map_err(|_| self.reason())
    }

    pub(crate) fn encode<'a>(&self, address: &Address, message: &'a Message) -> Result<Outgoing<'a>, Error> {
        // The broker would close the connection for such a message. No retry helps, so the error is not recoverable.
        let refuse = |what| Error::Unsupported { transport: "amqp", what };
        let invalid = |_| {
            refuse("send a name or a property of more than 255 bytes, or headers that are nested too deeply")
        };
        let header = content::header(message).map_err(invalid)?;
        if header.len() > self.shared.terms.frame_size {
            return Err(refuse("send headers that are larger than the broker's frame_max"));
        }
        Ok(Outgoing { method: method::publish(address).map_err(invalid)?, header, body: &message.body })
    }

    /// Waits until a message may be published: the output is short, and the broker does not block publishers. It also
    /// returns when the channel is closed.
    pub(crate) async fn room(&self) {
        loop {
            let changed = self.shared.has_room.notified();
            let is_blocked = *self.shared.is_blocked.borrow();
            let is_short = || self.shared.with(|state| state.output.len() < MAX_OUTPUT);
            if !self.is_open() || (!is_blocked && is_short()) {
                return;
            }
            changed.await;
        }
    }

    pub(crate) fn publish(&self, Outgoing { method, header, body }: &Outgoing<'_>) -> Result<(), Error> {
        self.with(|state| {
            state.send(self.number, method);
            state.awaited_since.get_or_insert_with(Instant::now);
            let parts = body.chunks(self.shared.terms.frame_size - OVERHEAD).map(|part| (BODY, part));
            for (kind, payload) in [(HEADER, &header[..])].into_iter().chain(parts) {
                Frame { kind, channel: self.number, payload }.write(&mut state.output);
            }
        })
    }

    /// Returns when the broker has handled all that was sent.
    pub(crate) async fn close(&self) -> Result<(), Error> {
        self.begin_to_close()?.await.map(drop).map_err(|_| self.reason())
    }

    fn begin_to_close(&self) -> Result<oneshot::Receiver<Vec<u8>>, Error> {
        self.request(&method::close(method::CHANNEL_CLOSE), |channel| {
            let _ = channel.closed.set(closed());
            channel.consumers.clear();
        })
    }
}

impl Drop for Channel {
    fn drop(&mut self) {
        let _ = self.begin_to_close();
    }
}

fn closed() -> Error {
    Error::Lost("the channel was closed".to_owned())
}
