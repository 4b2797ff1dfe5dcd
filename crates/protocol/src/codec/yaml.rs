//! YAML 1.1 as in PyYAML's `safe_load` and `safe_dump`, limited to the types of [`Value`](crate::Value).

mod read;
mod scalar;
mod timestamp;
mod write;

pub(super) use read::read;
pub(crate) use read::to_json;
pub(super) use write::write;

const NAME: &str = "yaml";
