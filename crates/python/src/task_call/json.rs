//! Decodes short plain JSON bodies for the children, and checks the others.
//!
//! kombu's way to `json.loads` is a quarter of what a short task costs a child.

use bytes::Bytes;
use celeriac_protocol::codec::{self, Accept, Serializer};
use celeriac_protocol::{EncodedBody, Value};

use super::error::CallError;
use crate::host::marshal::dumps;

/// Longer bodies are decoded by Python: there the decoding itself is what costs, not the code around it.
const MAX_DECODED: usize = 4 << 10;
/// Longer bodies are not checked, since that would delay all other tasks.
const MAX_CHECKED: usize = 1 << 20;
/// A body has arguments, keyword arguments, and options such as callbacks.
const PARTS: usize = 3;
/// How deep lists and dicts may be nested: more than Python reads, whose limit depends on its version and the app.
const MAX_DEPTH: usize = 50_000;

/// The marshalled body, or `None` if Python has to decode it, because it is long or has values that only Python can
/// represent.
///
/// # Errors
/// When it is not JSON, or not a body of three parts.
pub fn decode(text: &Bytes) -> Result<Option<Vec<u8>>, CallError> {
    if text.len() <= MAX_DECODED
        && let Some(decoded) = decode_plain(text)
    {
        return Ok(Some(decoded));
    }
    if text.len() > MAX_CHECKED || codec::check_json(text, MAX_DEPTH)? == PARTS {
        Ok(None)
    } else {
        Err(CallError::Parts)
    }
}

/// The marshalled value, or `None` where it would differ from what Python decodes.
fn decode_plain(text: &Bytes) -> Option<Vec<u8>> {
    let body = EncodedBody {
        content_type: Serializer::Json.content_type().to_owned(),
        content_encoding: "utf-8".to_owned(),
        compression: None,
        data: text.clone(),
    };
    let value = codec::decode(&body, &Accept::default()).ok()?;
    let has_parts = value.as_list().is_some_and(|parts| parts.len() == PARTS);
    if has_parts && is_plain(&value) { dumps(&value).ok() } else { None }
}

/// Whether a value has only JSON's own types, and no text with lone surrogates, which only Python can represent.
fn is_plain(value: &Value) -> bool {
    let is_whole = |text: &str| !text.contains(char::REPLACEMENT_CHARACTER);
    match value {
        Value::Null | Value::Bool(_) | Value::Int(_) | Value::BigInt(_) | Value::Float(_) => true,
        Value::String(text) => is_whole(text),
        Value::List(items) => items.iter().all(is_plain),
        Value::Map(map) => map.iter().all(|(key, value)| is_whole(key) && is_plain(value)),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use celeriac_protocol::Map;

    use super::*;
    use crate::host::marshal::loads;

    #[test]
    fn a_body_that_is_not_json_is_refused() {
        let is_decoded = |text: &str| decode(&text.to_owned().into()).map(|decoded| decoded.is_some());
        let nested = |depth: usize| format!("{}{}", "[".repeat(depth), "]".repeat(depth));
        assert!(is_decoded("[[1], {}, {}]").unwrap());
        let deepest = format!("[{}, {{}}, {{}}]", nested(MAX_DEPTH - 1));
        for left in [r#"[[{"__type__": "mine", "__value__": 1}], {}, {}]"#, &deepest] {
            assert!(!is_decoded(left).unwrap(), "{left}");
        }
        for odd in ["[1, 2]", "[[[], {}, {}]]", r#"{"a": 1, "b": 2, "c": 3}"#, "3", "[]", "[[], {}, {}, 4]"] {
            assert!(matches!(is_decoded(odd), Err(CallError::Parts)), "{odd}");
        }
        let long = format!("[[\"{}\"], {{}}", "x".repeat(MAX_DECODED));
        for wrong in
            ["", "{", "[[1], {}, {}] 2", "[[1], {}, {]}", &nested(MAX_DEPTH + 1), &"[".repeat(100_000), &long]
        {
            assert!(matches!(is_decoded(wrong), Err(CallError::Body(_))), "{wrong}");
        }
    }

    #[test]
    fn plain_json_is_decoded_and_the_rest_is_left_to_python() {
        let read = |text: &'static str| decode_plain(&Bytes::from_static(text.as_bytes()));
        let text =
            r#"[[-0, 18446744073709551616, 0.1, -1e999, true, null, "\u00e9\ud83d\ude00"], {"a": {}}, []]"#;
        let list = [
            0.into(),
            Value::BigInt("18446744073709551616".into()),
            0.1.into(),
            f64::NEG_INFINITY.into(),
            true.into(),
            Value::Null,
            "é😀".into(),
        ];
        let named = Map::from_iter([("a", Value::Map(Map::new()))]);
        let wanted = Value::List(vec![Value::List(list.into()), Value::Map(named), Value::List(Vec::new())]);
        assert_eq!(loads(&read(text).unwrap()), Ok(wanted));
        for left in [
            r#"[[{"__type__": "uuid", "__value__": "c0ffee00-0000-4000-8000-000000000000"}], {}, {}]"#,
            r#"[[{"__type__": "unheard-of", "__value__": 1}], {}, {}]"#,
            r#"[["\ud800"], {}, {}]"#,
            r#"[[], {"\udfff": 1}, {}]"#,
            "[[], {}, {}] ]",
            "5",
            "[[], {}]",
            "",
        ] {
            assert_eq!(read(left), None, "{left}");
        }
    }
}
