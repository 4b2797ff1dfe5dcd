//! Notices a mistake in the *source* of a resumable loop, the function that returns the items after a given key: it
//! filters by that key, but orders by something else.
//!
//! Unordered keys alone prove nothing, since a service may look an id up to continue after it. But a source that
//! filters by comparing them returns some keys again, and has then skipped others.

use std::cmp::Ordering;
use std::collections::HashSet;

use celeriac_protocol::Value;

use super::warnings::Warnings;

/// The keys of the source's last page, if they were neither ascending nor descending.
#[derive(Default)]
pub(super) struct KeyOrder(HashSet<String>);

impl KeyOrder {
    /// Takes the keys of a page of the loop `name`. Returns one that the unordered page before it had too.
    pub(super) fn repeated<'k>(
        &mut self,
        name: &str,
        keys: &'k [Value],
        warnings: &Warnings,
    ) -> Option<&'k Value> {
        let (earlier, text) = (std::mem::take(&mut self.0), |key: &Value| format!("{key:?}"));
        let has =
            |order| keys.iter().zip(keys.iter().skip(1)).any(|(one, next)| compare(one, next) == Some(order));
        if has(Ordering::Greater) && has(Ordering::Less) {
            self.0 = keys.iter().map(text).collect();
            // Only numbers get the warning, because a database may have another order for texts.
            if matches!(keys, [Value::Int(_) | Value::Float(_), ..]) {
                warnings.add(format!(
                    "gets the items of '{name}' out of the order of their keys; some may be skipped"
                ));
            }
        }
        keys.iter().find(|key| !earlier.is_empty() && earlier.contains(&text(key)))
    }
}

fn compare(one: &Value, other: &Value) -> Option<Ordering> {
    use Value::{BigInt, Bytes, Date, DateTime, Decimal, Float, Int, List, String, Uuid};
    match (one, other) {
        (Int(one), Int(other)) => one.partial_cmp(other),
        (Float(one), Float(other)) => one.partial_cmp(other),
        (Bytes(one), Bytes(other)) => one.partial_cmp(other),
        (BigInt(one), BigInt(other)) | (Decimal(one), Decimal(other)) => {
            one.parse::<f64>().ok()?.partial_cmp(&other.parse().ok()?)
        }
        (String(one), String(other))
        | (Uuid(one), Uuid(other))
        | (Date(one), Date(other))
        | (DateTime(one), DateTime(other)) => one.partial_cmp(other),
        (List(one), List(other)) => {
            let (one, other) = one.iter().zip(other).find(|(one, other)| one != other)?;
            compare(one, other)
        }
        _ => None,
    }
}
