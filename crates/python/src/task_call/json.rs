//! Decodes short plain JSON bodies for the children, and checks the others.
//!
//! Decoding through kombu is a quarter of what a short task costs a child.

use bytes::Bytes;
use celeriac_protocol::codec::{self, JsonToken};

use super::error::CallError;
use crate::host::marshal::Writer;

/// Longer bodies are decoded by Python. For them, kombu's overhead is small beside the parsing itself.
const MAX_DECODED: usize = 4 << 10;
/// Deeper bodies are decoded by Python too.
const MAX_DECODED_DEPTH: usize = 128;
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
pub(super) fn decode(text: &Bytes) -> Result<Option<Vec<u8>>, CallError> {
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
fn decode_plain(text: &[u8]) -> Option<Vec<u8>> {
    let (mut writer, mut lists) = (Writer::with_capacity(2 * text.len()), Vec::new());
    let parts = codec::scan_plain_json(text, MAX_DECODED_DEPTH, &mut |token| match token {
        JsonToken::Text(text) => _ = writer.str(text),
        JsonToken::Scalar(value) => _ = writer.value(value),
        JsonToken::List => lists.push(writer.begin_list()),
        JsonToken::ListEnd(count) => _ = lists.pop().map(|place| writer.end_list(place, count)),
        JsonToken::Dict => _ = writer.dict(),
        JsonToken::DictEnd => _ = writer.end(),
    })?;
    writer.finish().ok().filter(|_| parts == PARTS)
}

#[cfg(test)]
mod tests {
    use celeriac_protocol::{Map, Value};

    use super::*;
    use crate::host::marshal::{dumps, loads};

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
    fn a_decoded_body_has_the_values_of_its_json() {
        let deep = |depth: usize| format!("[{}{}, {{}}, {{}}]", "[".repeat(depth - 1), "]".repeat(depth - 1));
        for text in [
            r#" [ [ [], [[1, 2], "é"], {"a": [3]} ] , {"a": 1, "b": 2, "a": 3} , null ] "#,
            r#"[[{"__type__": "a"}, {"__type__": "a", "__value__": 1, "more": 2}], {}, {}]"#,
            &deep(MAX_DECODED_DEPTH),
        ] {
            let value = codec::carry_json(text.as_bytes()).unwrap();
            let decoded = decode_plain(text.as_bytes()).unwrap();
            assert!(decoded == dumps(&value).unwrap() || loads(&decoded) == Ok(value), "{text}");
        }
        assert_eq!(decode_plain(deep(MAX_DECODED_DEPTH + 1).as_bytes()), None);
    }

    #[test]
    fn plain_json_is_decoded_and_the_rest_is_left_to_python() {
        let read = |text: &'static str| decode_plain(text.as_bytes());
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
            r#"[[{"__value__": 1, "__type__": "a", "\u005f_type__": "b"}], {}, {}]"#,
            "[[\"\u{fffd}\"], {}, {}]",
            "[[1,], {}, {}]",
            "[[,1], {}, {}]",
            "[[1 2], {}, {}]",
            r#"[[], {"a": 1,}, {}]"#,
            r#"[[], {"a": 1 "b": 2}, {}]"#,
            "[[}, {}, {}]",
            "[[], {}, {}] ]",
            "5",
            "[[], {}]",
            "",
        ] {
            assert_eq!(read(left), None, "{left}");
        }
    }
}
