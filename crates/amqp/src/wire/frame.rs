//! Frames, and the numbers and strings in them.

use std::borrow::Cow;

use bytes::BufMut;
use celeriac_broker::Error;

pub(crate) const METHOD: u8 = 1;
pub(crate) const HEADER: u8 = 2;
pub(crate) const BODY: u8 = 3;
pub(crate) const HEARTBEAT: u8 = 8;
/// The last byte of each frame.
const END: u8 = 0xCE;
/// The bytes of a frame beside its payload.
pub(crate) const OVERHEAD: usize = 8;
/// RabbitMQ's own headers can make a frame larger than agreed, but not so large.
const MAX_PAYLOAD: usize = 128 << 20;

pub(crate) struct Frame<'a> {
    pub kind: u8,
    pub channel: u16,
    pub payload: &'a [u8],
}

impl<'a> Frame<'a> {
    /// The first frame of the input, if all of it has arrived.
    pub(crate) fn read(input: &'a [u8]) -> Result<Option<Self>, Error> {
        let mut input = Reader(input);
        let (Some(kind), Some(channel), Some(size)) = (input.u8(), input.u16(), input.u32()) else {
            return Ok(None);
        };
        if ![METHOD, HEADER, BODY, HEARTBEAT].contains(&kind) || size as usize > MAX_PAYLOAD {
            return Err(invalid());
        }
        match input.take(size as usize + 1) {
            Some([payload @ .., END]) => Ok(Some(Frame { kind, channel, payload })),
            Some(_) => Err(invalid()),
            None => Ok(None),
        }
    }

    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        out.put_u8(self.kind);
        out.put_u16(self.channel);
        put_long(out, self.payload);
        out.put_u8(END);
    }

    pub(crate) fn size(&self) -> usize {
        self.payload.len() + OVERHEAD
    }
}

pub(crate) fn invalid() -> Error {
    Error::Lost("the server has sent something that is not AMQP 0-9-1".to_owned())
}

/// Reads big-endian numbers and strings from the front of a slice. Each method returns `None` at the end of the input.
pub(crate) struct Reader<'a>(pub &'a [u8]);

impl<'a> Reader<'a> {
    pub(crate) fn take(&mut self, count: usize) -> Option<&'a [u8]> {
        self.0.split_off(..count)
    }

    pub(crate) fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.take(N)?.try_into().ok()
    }

    pub(crate) fn u8(&mut self) -> Option<u8> {
        self.array().map(u8::from_be_bytes)
    }

    pub(crate) fn u16(&mut self) -> Option<u16> {
        self.array().map(u16::from_be_bytes)
    }

    pub(crate) fn u32(&mut self) -> Option<u32> {
        self.array().map(u32::from_be_bytes)
    }

    pub(crate) fn u64(&mut self) -> Option<u64> {
        self.array().map(u64::from_be_bytes)
    }

    /// The first bit of a byte.
    pub(crate) fn flag(&mut self) -> Option<bool> {
        Some(self.u8()? & 1 == 1)
    }

    /// Reads a long string: bytes after a size of 32 bits.
    pub(crate) fn long(&mut self) -> Option<&'a [u8]> {
        let size = self.u32()?;
        self.take(size as usize)
    }

    /// Reads a short string, of at most 255 bytes. A byte that is not UTF-8 becomes `?`, since the longer replacement
    /// character could make the text too long to be sent on.
    pub(crate) fn short(&mut self) -> Option<Cow<'a, str>> {
        let size = self.u8()?;
        let bytes = self.take(size.into())?;
        let repaired = |_| {
            bytes
                .utf8_chunks()
                .map(|part| part.valid().to_owned() + &"?".repeat(part.invalid().len()))
                .collect()
        };
        Some(str::from_utf8(bytes).map_or_else(repaired, Cow::Borrowed))
    }
}

/// Writes a short string. `what` names the text in the error if it is too long.
pub(crate) fn put_short(out: &mut Vec<u8>, what: &str, text: &str) -> Result<(), Error> {
    check_short_string(what, text)?;
    out.put_u8(text.len() as u8);
    out.put_slice(text.as_bytes());
    Ok(())
}

pub(crate) fn check_short_string(what: &str, text: &str) -> Result<(), Error> {
    u8::try_from(text.len()).map(drop).map_err(|_| Error::unfit(format!("{what} is longer than 255 bytes")))
}

/// Writes a long string. More than 4 GiB would not fit into a frame, which the sender checks.
pub(crate) fn put_long(out: &mut Vec<u8>, bytes: &[u8]) {
    out.put_u32(bytes.len() as u32);
    out.put_slice(bytes);
}
