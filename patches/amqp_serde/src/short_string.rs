use std::fmt;
use std::num::TryFromIntError;

use serde::{Deserialize, Deserializer, Serialize};

use crate::Prefixed;

/// A name or a property of at most 255 bytes. A byte that is not UTF-8 is read as `?`, which keeps the length.
#[derive(Clone, Debug, Default, Eq, Hash, PartialEq, Serialize)]
pub struct ShortStr(u8, String);

impl<'de> Deserialize<'de> for ShortStr {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        let Prefixed::<u8, &[u8]>(length, bytes) = Prefixed::deserialize(input)?;
        let mut text = String::with_capacity(bytes.len());
        for chunk in bytes.utf8_chunks() {
            text.push_str(chunk.valid());
            text.extend(chunk.invalid().iter().map(|_| '?'));
        }
        Ok(ShortStr(length, text))
    }
}

impl TryFrom<String> for ShortStr {
    type Error = TryFromIntError;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        Ok(ShortStr(text.len().try_into()?, text))
    }
}

impl TryFrom<&str> for ShortStr {
    type Error = TryFromIntError;

    fn try_from(text: &str) -> Result<Self, Self::Error> {
        Self::try_from(text.to_owned())
    }
}

impl From<ShortStr> for String {
    fn from(ShortStr(_, text): ShortStr) -> String {
        text
    }
}

impl AsRef<String> for ShortStr {
    fn as_ref(&self) -> &String {
        &self.1
    }
}

impl fmt::Display for ShortStr {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&self.1)
    }
}
