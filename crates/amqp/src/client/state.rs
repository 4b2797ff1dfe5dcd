//! The channels of a connection, and what each frame means for them. It does no I/O.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::{Arc, OnceLock};

use celeriac_broker::{Error, PREFETCH_REFUSED};
use celeriac_protocol::Message;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use crate::wire::content::read_header;
use crate::wire::frame::{BODY, Frame, HEADER, METHOD, Reader};
use crate::wire::method::{self, Id, Method};

/// The most bytes that are allocated for a body in advance, whatever size its header announces.
const RESERVED: u64 = 16 << 20;

/// What the broker says on a channel without a request.
pub(crate) enum Notice {
    /// The broker has closed the channel: the error for its reply code, and its own text.
    Closed(Error, String),
    /// The broker has ended the consumer with this tag. Deliveries may follow until the client cancels it too.
    Cancelled(String),
    /// A publisher confirm of the message with this sequence number, and with `multiple` of all earlier ones.
    Confirmed { number: u64, multiple: bool, is_accepted: bool },
    /// No queue has taken this mandatory message.
    Returned(Box<Delivered>),
}

#[derive(Default)]
pub(crate) struct Delivered {
    pub tag: u64,
    pub redelivered: bool,
    pub exchange: String,
    pub routing_key: String,
    pub message: Message,
}

pub(super) type Report = Box<dyn Fn(Notice) + Send>;

#[derive(Default)]
pub(super) struct State {
    /// The frames that wait for the socket.
    pub output: Vec<u8>,
    pub channels: BTreeMap<u16, OpenChannel>,
    /// Since when an answer is due. A request or a published message sets it, and any input clears it.
    pub awaited_since: Option<Instant>,
    last_channel: u16,
}

pub(super) struct OpenChannel {
    /// Why the channel is closed. Once this is set, the channel's handle sends nothing, so the number can be reused.
    pub closed: Arc<OnceLock<Error>>,
    /// The answers that are due, by their method ids. RabbitMQ's queues send some answers themselves, so only answers
    /// with the same id keep their order.
    pub expected: Vec<(Id, oneshot::Sender<Vec<u8>>)>,
    pub consumers: HashMap<String, mpsc::UnboundedSender<Delivered>>,
    /// Those who wait for an answer to `basic.get`, in their order.
    pub getters: VecDeque<oneshot::Sender<Option<Delivered>>>,
    /// Whether all its deliveries need an acknowledgement.
    pub acknowledges: bool,
    report: Report,
    arriving: Option<Arriving>,
}

/// A message between its method and the end of its body.
struct Arriving {
    recipient: Recipient,
    delivered: Delivered,
    size: Option<u64>,
    body: Vec<u8>,
}

enum Recipient {
    Consumer(String),
    Getter,
    /// No queue has taken its message.
    Publisher,
}

impl State {
    /// Adds a channel, and returns its number: the next free one after the last, wrapping around after `most`.
    pub(super) fn add_channel(
        &mut self,
        most: u16,
        closed: Arc<OnceLock<Error>>,
        report: Report,
    ) -> Result<u16, Error> {
        let mut numbers = (self.last_channel..most).chain(0..self.last_channel).map(|before| before + 1);
        let free = numbers.find(|number| !self.channels.contains_key(number));
        self.last_channel =
            free.ok_or_else(|| Error::Lost(format!("the broker allows only {most} channels")))?;
        let (expected, consumers, getters, arriving) = Default::default();
        self.channels.insert(
            self.last_channel,
            OpenChannel { closed, expected, consumers, getters, acknowledges: true, report, arriving },
        );
        Ok(self.last_channel)
    }

    pub(super) fn send(&mut self, channel: u16, method: &Method) {
        Frame { kind: METHOD, channel, payload: &method.payload }.write(&mut self.output);
    }

    /// Fails all requests, and ends all consumers.
    pub(super) fn end(&mut self, reason: &Error) {
        for channel in std::mem::take(&mut self.channels).into_values() {
            let _ = channel.closed.set(reason.clone());
        }
    }

    /// Handles a frame of a channel. A message takes a method, a header and any number of body frames. Returns `None`
    /// for a frame that is invalid.
    pub(super) fn receive(&mut self, frame: &Frame<'_>) -> Option<()> {
        let Some(channel) = self.channels.get_mut(&frame.channel) else { return Some(()) };
        match frame.kind {
            METHOD => return self.receive_method(frame.channel, Reader(frame.payload)),
            HEADER => {
                let (arriving, (size, message)) = (channel.arriving.as_mut()?, read_header(frame.payload)?);
                (arriving.size, arriving.delivered.message) = (Some(size), message);
                arriving.body.reserve_exact(size.min(RESERVED) as usize);
            }
            BODY => channel.arriving.as_mut().filter(|one| one.size.is_some())?.body.extend(frame.payload),
            _ => return Some(()),
        }
        // The message is complete once its body has the size that its header has announced.
        let whole = channel.arriving.take_if(|one| one.size <= Some(one.body.len() as u64));
        let Some(Arriving { recipient, mut delivered, body, .. }) = whole else { return Some(()) };
        delivered.message.body = body.into();
        match recipient {
            Recipient::Publisher => (channel.report)(Notice::Returned(Box::new(delivered))),
            Recipient::Getter => drop(channel.getters.pop_front()?.send(Some(delivered))),
            Recipient::Consumer(tag) => match channel.consumers.get(&tag) {
                Some(consumer) => drop(consumer.send(delivered)),
                // The consumer is cancelled. The message is requeued, or a later `multiple` ack would delete it.
                None if channel.acknowledges && channel.closed.get().is_none() => {
                    self.send(frame.channel, &method::requeue(delivered.tag, /* multiple */ false));
                }
                None => {}
            },
        }
        Some(())
    }

    /// Passes an answer to the request that awaits it, and then acts on the method. `None` if that is invalid.
    fn receive_method(&mut self, number: u16, mut input: Reader<'_>) -> Option<()> {
        let (channel, id) = (self.channels.get_mut(&number)?, (input.u16()?, input.u16()?));
        if let Some(at) = channel.expected.iter().position(|(expected, _)| *expected == id) {
            let _ = channel.expected.remove(at).1.send(input.0.to_vec());
        }
        match id {
            method::GET_EMPTY => drop(channel.getters.pop_front()?.send(None)),
            method::DELIVER | method::GET_OK | method::RETURN => {
                let (recipient, tag, redelivered) = match id {
                    method::DELIVER => {
                        (Recipient::Consumer(input.short()?.into()), input.u64()?, input.flag()?)
                    }
                    method::GET_OK => (Recipient::Getter, input.u64()?, input.flag()?),
                    // A returned message has a reply code and a text instead of a tag.
                    _ => input.u16().and(input.short()).map(|_reason| (Recipient::Publisher, 0, false))?,
                };
                let (exchange, routing_key) = (input.short()?.into(), input.short()?.into());
                let delivered = Delivered { tag, redelivered, exchange, routing_key, ..Delivered::default() };
                channel.arriving = Some(Arriving { recipient, delivered, size: None, body: Vec::new() });
            }
            method::ACK | method::NACK => {
                (channel.report)(Notice::Confirmed {
                    number: input.u64()?,
                    multiple: input.flag()?,
                    is_accepted: id == method::ACK,
                });
            }
            method::CANCEL => (channel.report)(Notice::Cancelled(input.short()?.into())),
            method::CANCEL_OK => drop(channel.consumers.remove(&*input.short()?)),
            method::CHANNEL_FLOW if channel.closed.get().is_none() => {
                self.send(number, &Method::answer_to(id).bytes(input.0))
            }
            method::CHANNEL_CLOSE => {
                let (code, text) = read_close(&mut input)?;
                let error =
                    code.map_or_else(|| Error::Lost(text.clone()), |code| refusal(code, text.clone()));
                // `set` fails if this side is closing it too. The number then stays in use until the broker's answer.
                if channel.closed.set(error.clone()).is_ok() {
                    (channel.report)(Notice::Closed(error, text));
                    self.channels.remove(&number);
                }
                self.send(number, &Method::answer_to(id));
            }
            method::CHANNEL_CLOSE_OK if channel.closed.get().is_some() => drop(self.channels.remove(&number)),
            _ => {}
        }
        Some(())
    }
}

/// Reads the code and the text with which the broker closes a channel or a connection. The id of the refused method
/// follows them. Servers differ in how they refuse a prefetch count, so that case gets a fixed prefix and no code.
pub(super) fn read_close(input: &mut Reader<'_>) -> Option<(Option<u16>, String)> {
    let (code, text) = (input.u16()?, String::from(input.short()?));
    Some(match input.u16().zip(input.u16()) {
        Some(method::QOS) => (None, format!("{PREFETCH_REFUSED}: {text}")),
        _ => (Some(code), text),
    })
}

fn refusal(code: u16, reason: String) -> Error {
    match code {
        404 => Error::NotFound(reason),
        406 => Error::Precondition(reason),
        403 | 405 => Error::AccessRefused { broker: "this queue or exchange".to_owned(), reason },
        _ => Error::Lost(reason),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refused_prefetch_count_is_known_by_its_method_whatever_its_code() {
        let close = |method: u8| read_close(&mut Reader(&[1, 150, 2, b'n', b'o', 0, 60, 0, method])).unwrap();
        assert_eq!(close(10), (None, format!("{PREFETCH_REFUSED}: no")));
        assert_eq!(close(20), (Some(406), "no".to_owned()));
    }
}
