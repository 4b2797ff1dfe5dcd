//! JSON as Python's `json` and kombu's hooks read and write it (`kombu/utils/json.py`).

pub(crate) mod envelope;
mod read;
mod write;

pub use read::{JsonToken, scan_plain_json};
pub(crate) use read::{check, parts, read, read_task};
pub(super) use write::{write, write_node};

const NAME: &str = "json";
