//! What the view `task` in PostgreSQL shows of a task besides its state (`sql/results/writes.sql`).

use std::sync::LazyLock;

use celeriac_protocol::codec::{self, Accept, Foreign, Serializer};
use celeriac_protocol::result::Exception;
use celeriac_protocol::{Body, EncodedBody, Map, TaskHeaders, Value, repr};

use crate::Report;

/// The most bytes of `args` or `kwargs` as JSON, and of `error`.
const MAX_ARGUMENTS: usize = 8 << 10;
const MAX_ERROR: usize = 1 << 10;
/// A larger body is not decoded a second time. Besides the arguments, it has the rest of its workflow.
const MAX_BODY: usize = 64 << 10;

/// The worker has accepted the body's serializer already.
static ACCEPT: LazyLock<Accept> = LazyLock::new(|| {
    let types = [Serializer::Json, Serializer::Msgpack, Serializer::Yaml].map(Serializer::content_type);
    let mut accept = Accept::new(types).unwrap_or_default().with_foreign(Foreign::Keep);
    accept.max_size = MAX_BODY;
    accept
});

/// The details of a task.
#[derive(Debug, Default)]
pub struct Details(Map);

impl Details {
    /// Those that the headers of its message have.
    pub fn of(headers: &TaskHeaders) -> Self {
        let TaskHeaders { task, retries, parent_id, root_id, group, argsrepr, kwargsrepr, .. } = headers;
        let texts = [
            ("parent_id", parent_id),
            ("root_id", root_id),
            ("group", group),
            ("argsrepr", argsrepr),
            ("kwargsrepr", kwargsrepr),
        ];
        let given = texts.into_iter().filter_map(|(name, text)| Some((name, text.as_deref()?.into())));
        Details(Map::from_iter(given)).with("task", task.as_str()).with("retries", *retries)
    }

    /// Those that a worker reports with a state.
    pub fn reported(report: &Report<'_>) -> Self {
        let mut details = Details::of(report.headers);
        if let Some(worker) = report.worker {
            details = details.with("worker", worker);
        }
        match report.body {
            Some(body) => details.with_arguments(report.headers, body),
            None => details,
        }
    }

    /// Adds one.
    pub fn with(mut self, name: &'static str, value: impl Into<Value>) -> Self {
        self.0.insert(name, value);
        self
    }

    /// Adds the exception of a state, if it has one.
    pub fn with_error(self, exception: Option<Exception>) -> Self {
        let Some(mut error) = exception.as_ref().map(Exception::repr) else { return self };
        if error.len() > MAX_ERROR {
            error.replace_range(error.floor_char_boundary(MAX_ERROR - 3).., "...");
        }
        self.with("error", error)
    }

    /// Adds `args` and `kwargs` from the body of the task's message. Each is left out if it is large, or if the sender has
    /// hidden something of it by `argsrepr` or `kwargsrepr`.
    pub fn with_arguments(mut self, headers: &TaskHeaders, body: &EncodedBody) -> Self {
        let Ok(Body { args, kwargs, .. }) = body.decode_lazily(&ACCEPT) else { return self };
        // Most bodies are so short that no argument needs measuring.
        let is_short = body.data.len() <= MAX_ARGUMENTS
            && body.compression.is_none()
            && body.content_type == Serializer::Json.content_type();
        let shows_args = headers.argsrepr.as_ref().is_none_or(|shown| is_same(shown, &repr::args(&args)));
        let shows_kwargs =
            headers.kwargsrepr.as_ref().is_none_or(|shown| is_same(shown, &repr::kwargs(&kwargs)));
        for (name, value, is_shown) in
            [("args", Value::List(args), shows_args), ("kwargs", Value::Map(kwargs), shows_kwargs)]
        {
            let fits = || json(&value).is_some_and(|json| json.len() <= MAX_ARGUMENTS);
            if is_shown && suits_jsonb(&value) && (is_short || fits()) {
                self = self.with(name, value);
            }
        }
        self
    }

    /// Their JSON, which is empty if one cannot be encoded.
    pub fn into_json(self) -> Vec<u8> {
        json(&Value::Map(self.0)).unwrap_or_default()
    }
}

fn json(value: &Value) -> Option<Vec<u8>> {
    codec::encode(value, Serializer::Json, None).ok().map(|json| json.data.into())
}

/// Whether two reprs show the same values. A message does not tell a tuple from a list, and Celery's `saferepr` quotes and
/// escapes in its own way.
fn is_same(shown: &str, own: &str) -> bool {
    const SPELLINGS: [(&str, &str); 8] = [
        (",)", "]"),
        (")", "]"),
        ("(", "["),
        ("\\n", "\n"),
        ("\\r", "\r"),
        ("\\t", "\t"),
        ("\\", ""),
        ("\"", "'"),
    ];
    let plain =
        |text: &str| SPELLINGS.iter().fold(text.to_owned(), |text, (from, to)| text.replace(from, to));
    shown == own || plain(shown) == plain(own)
}

/// A value that `jsonb` refuses would take all other details from the view.
fn suits_jsonb(value: &Value) -> bool {
    match value {
        Value::Float(number) => number.is_finite(),
        Value::List(items) => items.iter().all(suits_jsonb),
        Value::Map(map) => value.as_verbatim().is_none() && map.iter().all(|(_, item)| suits_jsonb(item)),
        _ => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The names of the arguments that the details of such a message have.
    fn shown(arguments: &str, argsrepr: Option<&str>, kwargsrepr: Option<&str>) -> Vec<&'static str> {
        let mut headers = TaskHeaders::new("add", "id");
        (headers.argsrepr, headers.kwargsrepr) = (argsrepr.map(str::to_owned), kwargsrepr.map(str::to_owned));
        let body = codec::body_of(Serializer::Json, format!("[{arguments}, {{}}]"));
        let details = Details::default().with_arguments(&headers, &body);
        ["args", "kwargs"].into_iter().filter(|name| details.0.get(name).is_some()).collect()
    }

    #[test]
    fn arguments_are_shown_unless_their_repr_hides_something() {
        let arguments = r#"[[1], "it's\n"], {"card": "4242"}"#;
        for argsrepr in [None, Some("([1], \"it's\\n\")"), Some("[(1,), 'it\\'s\n']")] {
            assert_eq!(
                shown(arguments, argsrepr, Some("{'card': '4242'}")),
                ["args", "kwargs"],
                "{argsrepr:?}"
            );
            assert_eq!(shown(arguments, argsrepr, Some("{'card': '****'}")), ["args"], "{argsrepr:?}");
        }
        for argsrepr in ["", "()", "(...)", "([1], '***')"] {
            assert_eq!(shown(arguments, Some(argsrepr), None), ["kwargs"], "{argsrepr}");
        }
    }

    #[test]
    fn large_arguments_and_those_that_jsonb_refuses_are_left_out() {
        assert_eq!(shown(&format!(r#"["{}"], {{}}"#, "x".repeat(MAX_ARGUMENTS)), None, None), ["kwargs"]);
        assert_eq!(shown(r#"[NaN], {"a": "\ud800"}"#, None, None), [""; 0]);
    }

    #[test]
    fn a_long_error_is_cut() {
        let details = Details::default().with_error(Some(Exception::new("E", "m", "é".repeat(MAX_ERROR))));
        let error = details.0.get("error").and_then(Value::as_str).unwrap();
        assert!(error.len() <= MAX_ERROR && error.starts_with("E('é") && error.ends_with("..."), "{error}");
    }
}
