//! JSON exactly as Python's `json.dumps` prints it, so that scripts can compare.

use celeriac_protocol::codec::ascii_json_text;
use celeriac_protocol::{Value, repr};

/// On one line, with the keys of dicts in their order.
pub(super) fn line(value: &Value) -> String {
    dump(value, None)
}

/// On many lines, indented by four spaces, with sorted keys.
pub(super) fn pretty(value: &Value) -> String {
    dump(value, Some(0))
}

/// `depth` is that of the nesting, or `None` for output on one line. The decoder has limited the depth.
fn dump(value: &Value, depth: Option<usize>) -> String {
    let inner = |value| dump(value, depth.map(|depth| depth + 1));
    match value {
        Value::Null => "null".to_owned(),
        Value::Bool(flag) => flag.to_string(),
        Value::Int(number) => number.to_string(),
        Value::BigInt(digits) => digits.clone(),
        Value::Float(number) if number.is_nan() => "NaN".to_owned(),
        Value::Float(f64::INFINITY) => "Infinity".to_owned(),
        Value::Float(f64::NEG_INFINITY) => "-Infinity".to_owned(),
        Value::Float(_) => repr::value(value),
        Value::String(text) | Value::Decimal(text) | Value::Uuid(text) => ascii_json_text(text),
        Value::DateTime(text) | Value::Date(text) | Value::Time(text) => ascii_json_text(text),
        Value::Bytes(_) => ascii_json_text(&repr::value(value)),
        Value::List(items) => format!("[{}]", join(items.iter().map(inner).collect(), depth)),
        Value::Map(map) => {
            let mut entries: Vec<_> = map.iter().collect();
            if depth.is_some() {
                entries.sort_by_key(|(key, _)| *key);
            }
            let entry = |(key, value)| format!("{}: {}", ascii_json_text(key), inner(value));
            format!("{{{}}}", join(entries.into_iter().map(entry).collect(), depth))
        }
    }
}

/// The text between the brackets of a list or a dict.
fn join(items: Vec<String>, depth: Option<usize>) -> String {
    let Some(depth) = depth.filter(|_| !items.is_empty()) else { return items.join(", ") };
    let indent = "    ".repeat(depth);
    let lines: Vec<_> = items.iter().map(|item| format!("{indent}    {item}")).collect();
    format!("\n{}\n{indent}", lines.join(",\n"))
}

#[cfg(test)]
mod tests {
    use celeriac_protocol::Map;

    use super::*;

    fn sample() -> Value {
        let inner: Map = [("z", Value::List(vec![Value::Int(1), Value::Float(2.0)])), ("a", Value::Null)]
            .into_iter()
            .collect();
        let entries = [
            ("b", Value::Map(inner)),
            ("a", "h\u{e9}\u{1f980}\"\\\n\u{7f}".into()),
            ("e", Value::List(vec![])),
            ("m", Map::new().into()),
            ("t", Value::Bool(true)),
        ];
        Value::Map(entries.into_iter().collect())
    }

    /// `json.dumps` of the same value.
    #[test]
    fn a_line_is_pythons() {
        let text = r#"{"b": {"z": [1, 2.0], "a": null}, "a": "h\u00e9\ud83e\udd80\"\\\n\u007f", "e": [], "m": {}, "t": true}"#;
        assert_eq!(line(&sample()), text);
    }

    /// `json.dumps(..., sort_keys=True, indent=4)` of the same value.
    #[test]
    fn many_lines_are_pythons() {
        let text = r#"{
    "a": "h\u00e9\ud83e\udd80\"\\\n\u007f",
    "b": {
        "a": null,
        "z": [
            1,
            2.0
        ]
    },
    "e": [],
    "m": {},
    "t": true
}"#;
        assert_eq!(pretty(&sample()), text);
    }
}
