//! Task calls as they are sent to a child or the main process.

use std::borrow::Cow;

use super::error::HostError;
use super::marshal::{MarshalError, Writer};

/// The arguments of a task.
#[derive(Debug, Clone, Copy)]
pub enum Body<'a> {
    /// Decompressed, for Python to decode.
    Encoded { bytes: &'a [u8], content_type: &'a str, content_encoding: &'a str },
    /// Decoded: a marshalled `(args, kwargs, embed)`, made with a [`Writer`].
    Decoded(&'a [u8]),
}

/// A task call in the form that Celery's tracer and request class take.
#[derive(Debug, Clone, Copy)]
pub struct Call<'a> {
    pub name: &'a str,
    pub id: &'a str,
    /// The request: a marshalled dict with exactly Celery's keys, made with a [`Writer`].
    pub request: &'a [u8],
    pub body: Body<'a>,
}

/// A call for a child to run.
#[derive(Debug, Clone, Copy)]
pub struct Job<'a> {
    /// Identifies the job in answers, on the page and in signals. Positive, and unique within the child.
    pub token: u64,
    pub call: Call<'a>,
}

/// Larger bodies are sent as a memfd beside the packet.
const MAX_INLINE: usize = 32 << 10;
/// A job that is still larger, by its headers or decoded arguments, is sent as a memfd as a whole.
const MAX_FRAME: usize = 48 << 10;
/// Most jobs have fewer bytes.
const USUAL_FRAME: usize = 2 << 10;

/// A job as it is sent to a child: a part of a packet on its socket, and memfds for what is too large for that.
pub(super) struct Frame<'a> {
    pub in_packet: Vec<u8>,
    /// The contents of its memfds.
    pub beside: Vec<Cow<'a, [u8]>>,
}

impl<'a> Job<'a> {
    /// Marshals `(token, name, id, request, body, content_type, content_encoding)`. A large body moves to a memfd, and
    /// its length takes its place. If the tuple is still too large, it moves too, and `(token, length)` takes its
    /// place.
    pub(super) fn frame(&self) -> Result<Frame<'a>, HostError> {
        let mut writer = Writer::with_capacity(USUAL_FRAME);
        let call = &self.call;
        writer.tuple(7);
        writer.uint(self.token).str(call.name).str(call.id).raw(call.request);
        let beside = match call.body {
            Body::Encoded { bytes, .. } if bytes.len() > MAX_INLINE => Some(bytes),
            _ => None,
        };
        match beside {
            Some(bytes) => {
                writer.uint(bytes.len() as u64);
                call.body.write_type(&mut writer);
            }
            None => call.body.write(&mut writer),
        }
        let frame = writer.finish().map_err(|_: MarshalError| HostError::TooLarge(self.token))?;
        let mut beside: Vec<_> = beside.into_iter().map(Cow::Borrowed).collect();
        if frame.len() <= MAX_FRAME {
            return Ok(Frame { in_packet: frame, beside });
        }
        let mut stub = Writer::new();
        stub.tuple(2).uint(self.token).uint(frame.len() as u64);
        beside.insert(0, frame.into());
        Ok(Frame { in_packet: stub.finish()?, beside })
    }
}

impl Call<'_> {
    /// Writes four values: `request, body, content_type, content_encoding`.
    pub(super) fn write_message(&self, writer: &mut Writer) {
        writer.raw(self.request);
        self.body.write(writer);
    }
}

impl Body<'_> {
    fn write(&self, writer: &mut Writer) {
        match self {
            Body::Encoded { bytes, .. } => writer.bytes(bytes),
            Body::Decoded(arguments) => writer.raw(arguments),
        };
        self.write_type(writer);
    }

    fn write_type(&self, writer: &mut Writer) {
        match self {
            Body::Encoded { content_type, content_encoding, .. } => {
                writer.str(content_type).str(content_encoding)
            }
            Body::Decoded(_) => writer.none().none(),
        };
    }
}
