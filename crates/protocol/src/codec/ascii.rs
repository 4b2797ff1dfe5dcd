//! JSON in ASCII, as Python writes it by default.

use std::fmt::Write;

/// Replaces DEL and all non-ASCII characters of a JSON document by `\uXXXX` escapes.
pub fn ascii_json(json: &str) -> String {
    let mut ascii = String::with_capacity(json.len());
    for unit in json.encode_utf16() {
        match u8::try_from(unit) {
            Ok(byte @ ..0x7f) => ascii.push(byte.into()),
            _ => _ = write!(ascii, "\\u{unit:04x}"),
        }
    }
    ascii
}

/// Writes a text as a JSON string in ASCII, with its quotes.
pub fn ascii_json_text(text: &str) -> String {
    let mut json = String::from('"');
    for character in text.chars() {
        match character {
            '"' | '\\' | '\n' | '\r' | '\t' => json.extend(character.escape_default()),
            '\u{8}' => json += "\\b",
            '\u{c}' => json += "\\f",
            ..' ' => _ = write!(json, "\\u{:04x}", u32::from(character)),
            _ => json.push(character),
        }
    }
    ascii_json(&(json + "\""))
}
