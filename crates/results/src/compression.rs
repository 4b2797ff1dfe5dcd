//! The format of compressed results since Celery 5.7 (`celery/backends/base.py`, `compress_payload`): a
//! marker, the content type of the compression, a NUL byte, and the compressed data.

use bytes::Bytes;
#[cfg(any(feature = "postgres", feature = "redis"))]
use celeriac_protocol::codec::{Compression, EncodeError};

/// The output of serializers never begins with a NUL byte.
const MARKER: &[u8] = b"\0celery-compressed\0";

/// Compresses a result.
///
/// # Errors
/// When the compressor runs out of memory.
#[cfg(any(feature = "postgres", feature = "redis"))]
pub(crate) fn compress(data: &[u8], compression: Compression) -> Result<Bytes, EncodeError> {
    let body = compression.compress(data)?;
    Ok([MARKER, compression.content_type().as_bytes(), b"\0", &body].concat().into())
}

/// Splits stored data into the content type of the compression, if there is one, and the data itself.
pub(crate) fn split(data: Bytes) -> (Option<String>, Bytes) {
    let Some(rest) = data.strip_prefix(MARKER) else { return (None, data) };
    let end = rest.iter().position(|byte| *byte == 0).unwrap_or(rest.len());
    let (name, body) = rest.split_at(end);
    let compression = String::from_utf8_lossy(name).into_owned();
    (Some(compression), data.slice_ref(body.get(1..).unwrap_or_default()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compressed_plain_and_truncated_data_are_distinguished() {
        let read = |data: &'static [u8]| split(Bytes::from_static(data));
        let (zlib, body) = read(b"\0celery-compressed\0application/x-gzip\0a\0b");
        assert_eq!((zlib.as_deref(), &body[..]), (Some("application/x-gzip"), &b"a\0b"[..]));
        assert_eq!(read(b"{}"), (None, Bytes::from_static(b"{}")));
        assert_eq!(read(b"\0celery-compressed\0gzip"), (Some("gzip".to_owned()), Bytes::new()));
        assert_eq!(read(b"\0celery-compressed\0"), (Some(String::new()), Bytes::new()));
    }
}
