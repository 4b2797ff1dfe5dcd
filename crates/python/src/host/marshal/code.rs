//! The codes of types.

pub const NONE: u8 = b'N';
pub const TRUE: u8 = b'T';
pub const FALSE: u8 = b'F';
pub const INT: u8 = b'i';
pub const LONG: u8 = b'l';
pub const FLOAT: u8 = b'g';
pub const STR: u8 = b'u';
pub const BYTES: u8 = b's';
pub const TUPLE: u8 = b'(';
pub const LIST: u8 = b'[';
pub const DICT: u8 = b'{';
pub const FROZENSET: u8 = b'>';
/// Ends a dict.
pub const END: u8 = b'0';
