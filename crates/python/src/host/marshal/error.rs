//! Why data cannot be converted.

/// Why bytes are not a value, or a value cannot be written.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum MarshalError {
    /// The bytes end within a value.
    #[error("it is truncated")]
    Short,
    /// There are more bytes after the value.
    #[error("there is more than one value")]
    Trailing,
    /// The type is not plain data.
    #[error("unsupported value of type {:?}", char::from(*.0))]
    Type(u8),
    /// Containers are nested too deep.
    #[error("it is nested too deeply")]
    Deep,
    /// The key of a dict cannot be converted to text.
    #[error("a dict key is not a string")]
    Key,
    /// A number has thousands of digits, or there are more bytes than the format can count.
    #[error("it is too large")]
    Large,
}
