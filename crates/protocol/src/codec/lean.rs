//! What a build with `--cfg celeriac_lean` leaves out: YAML, and every compression but zlib.
//!
//! zlib stays because workers compress their recovery log and large messages to each other with it.

use super::error::LEFT_OUT;
use super::{Compression, Serializer};

/// Checks that the build has the serializer or compression with this name or content type. Unknown names pass.
///
/// # Errors
/// The reason, which names the flag.
pub fn check_included(name: &str) -> Result<(), &'static str> {
    let is_left_out = cfg!(celeriac_lean)
        && (Serializer::from_name(name) == Some(Serializer::Yaml)
            || Compression::from_name(name).is_some_and(|compression| compression != Compression::Zlib));
    if is_left_out { Err(LEFT_OUT) } else { Ok(()) }
}

/// Stands in for the serializer.
#[cfg(celeriac_lean)]
pub(crate) mod yaml {
    use super::LEFT_OUT;
    use crate::Value;
    use crate::codec::{DecodeError, EncodeError, Node};

    pub(crate) fn read(_: &[u8], _: usize, _: usize) -> Result<Value, DecodeError> {
        Err(DecodeError::malformed("yaml", LEFT_OUT))
    }

    pub(crate) fn to_json(_: &[u8], _: usize, _: usize) -> Result<Option<Vec<u8>>, DecodeError> {
        Err(DecodeError::malformed("yaml", LEFT_OUT))
    }

    pub(crate) fn write(_: Node<'_>) -> Result<Vec<u8>, EncodeError> {
        Err(EncodeError::Unsupported {
            serializer: "yaml",
            type_name: "anything in a program that is built with `--cfg celeriac_lean`",
        })
    }
}
