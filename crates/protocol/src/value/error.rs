//! The error of a conversion. Python programs that call a Rust task see it, so it names types as Python does.

use std::fmt::Display;

use serde::de::{Expected, Unexpected};

use crate::repr;

/// A value that does not fit the requested type, or a Rust value that Celery's data model does not support.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
#[error("{0}")]
pub struct ValueError(pub(crate) String);

impl serde::de::Error for ValueError {
    fn custom<T: Display>(message: T) -> Self {
        ValueError(message.to_string())
    }

    fn invalid_type(found: Unexpected<'_>, expected: &dyn Expected) -> Self {
        ValueError(format!("expected {}, got {}", type_name(&expected.to_string()), describe(found)))
    }

    fn invalid_value(found: Unexpected<'_>, expected: &dyn Expected) -> Self {
        let expected = expected.to_string();
        let expected = range(&expected).unwrap_or_else(|| type_name(&expected).to_owned());
        ValueError(format!("expected {expected}, got {}", describe(found)))
    }
}

impl serde::ser::Error for ValueError {
    fn custom<T: Display>(message: T) -> Self {
        ValueError(message.to_string())
    }
}

/// Translates serde's description of an expected type, such as "a sequence", to Python's name for it.
fn type_name(expected: &str) -> &str {
    match expected {
        _ if range(expected).is_some() => "int",
        "f32" | "f64" => "float",
        "a boolean" => "bool",
        "a string" | "path string" => "str",
        "a sequence" => "list",
        "a map" => "dict",
        "unit" => "None",
        _ if expected.starts_with("struct ") || expected.starts_with("internally tagged enum ") => "dict",
        _ => expected,
    }
}

/// Describes the range of an integer type, such as "int from 0 to 255" for `u8`. `None` for any other text.
fn range(integer: &str) -> Option<String> {
    let (sign, bits) = integer.split_at_checked(1)?;
    let bits = if bits == "size" { usize::BITS } else { bits.parse().ok()? };
    let unused = 128_u32.checked_sub(bits).filter(|unused| *unused < 128)?;
    match sign {
        "u" => Some(format!("int from 0 to {}", u128::MAX >> unused)),
        "i" => Some(format!("int from {} to {}", i128::MIN >> unused, i128::MAX >> unused)),
        _ => None,
    }
}

fn describe(found: Unexpected<'_>) -> String {
    match found {
        Unexpected::Unit => "None".to_owned(),
        Unexpected::Bool(flag) => repr::value(&flag.into()),
        Unexpected::Signed(number) => format!("int {number}"),
        Unexpected::Unsigned(number) => format!("int {number}"),
        Unexpected::Float(number) => format!("float {}", repr::value(&number.into())),
        Unexpected::Str(text) => format!("str {}", repr::value(&text.into())),
        Unexpected::Bytes(_) => "bytes".to_owned(),
        Unexpected::Seq => "list".to_owned(),
        Unexpected::Map => "dict".to_owned(),
        other => other.to_string(),
    }
}
