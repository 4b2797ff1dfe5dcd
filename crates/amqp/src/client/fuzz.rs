//! Feeds bytes to the decoder as a connection does, for the fuzz target and the property tests.

use std::sync::{Arc, mpsc as sync_mpsc};

use tokio::sync::{mpsc, oneshot};

use super::state::{Delivered, Notice, State};
use crate::wire::content::{header, read_header};
use crate::wire::frame::Frame;

/// The channels from 1 to this are open. Each has a consumer with the tag `CONSUMER`, and waits for one `basic.get`.
const CHANNELS: u16 = 2;
const CONSUMER: &str = "tag";

/// What a client has made of a server's bytes.
struct Received {
    /// Those of consumers, then those of `basic.get`, then the returned ones.
    pub messages: Vec<Delivered>,
    /// The frames that the client would send in reply.
    pub answers: Vec<u8>,
    pub is_valid: bool,
}

/// Decodes a server's bytes at once and in pieces of 1 to 13 bytes, and checks that both agree and that each message
/// survives being sent on. Returns whether the bytes hold a whole message.
///
/// # Panics
/// When they show a fault of the decoder.
pub fn fuzz_frames(data: &[u8]) -> bool {
    let (whole, split) = (receive([data]), receive(data.chunks(data.len() % 13 + 1)));
    // Messages are compared in their encoded form, because a NaN in a header would not equal itself.
    let written = |one: &Delivered| (one.tag, header(&one.message).ok(), one.message.body.clone());
    assert!(whole.messages.iter().map(written).eq(split.messages.iter().map(written)));
    assert_eq!((&whole.answers, whole.is_valid), (&split.answers, split.is_valid));
    assert!(whole.answers.len() <= data.len(), "the answers are longer than the input");
    for Delivered { message, .. } in &whole.messages {
        let sent = header(message).expect("what has arrived can be sent on");
        let (_, mut again) = read_header(&sent).expect("our own header is understood");
        again.body = message.body.clone();
        assert_eq!(again.properties, message.properties);
        assert_eq!(header(&again).ok(), Some(sent), "a header changes at each hop");
    }
    !whole.messages.is_empty()
}

/// Feeds these reads of a socket to a new client, up to the first invalid frame.
fn receive<'a>(reads: impl IntoIterator<Item = &'a [u8]>) -> Received {
    let (mut state, mut getters, mut unread) = (State::default(), Vec::new(), Vec::new());
    let ((consumer, mut consumed), (report, notices)) = (mpsc::unbounded_channel(), sync_mpsc::channel());
    for report in vec![report; CHANNELS.into()] {
        let report = Box::new(move |notice| drop(report.send(notice)));
        state.add_channel(CHANNELS, Arc::default(), report).expect("a free number");
    }
    for channel in state.channels.values_mut() {
        let (getter, answer) = oneshot::channel();
        channel.consumers.insert(CONSUMER.to_owned(), consumer.clone());
        channel.getters.push_back(getter);
        getters.push(answer);
    }
    let outcome = reads.into_iter().try_for_each(|bytes| {
        unread.extend(bytes);
        while let Some(frame) = Frame::read(&unread).ok()? {
            state.receive(&frame)?;
            unread.drain(..frame.size());
        }
        Some(())
    });
    let got = getters.into_iter().filter_map(|mut answer| answer.try_recv().ok()?);
    let returned = notices.try_iter().filter_map(|notice| match notice {
        Notice::Returned(delivered) => Some(*delivered),
        _ => None,
    });
    let messages = std::iter::from_fn(|| consumed.try_recv().ok()).chain(got).chain(returned).collect();
    Received { messages, answers: state.output, is_valid: outcome.is_some() }
}

#[cfg(test)]
mod tests;
