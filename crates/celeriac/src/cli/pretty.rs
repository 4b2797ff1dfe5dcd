//! Replies in the format of Celery's command (`celery/bin/base.py`, `CLIContext.pretty`).

use celeriac_protocol::{Value, repr};

use super::console::{Console, clean};
use super::json;
use crate::control::Reply;

/// What is printed of a worker's reply.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Shown {
    Name,
    Reply,
}

/// Prints which worker replied, and the reply if it is wanted.
pub(super) fn say(console: Console, reply: &Reply, shown: Shown) {
    let (is_ok, text) = pretty(console, &reply.value);
    let node = console.paint(&format!("{}: ", clean(&reply.node)), "1;36");
    let word = if is_ok { console.paint("OK", "1;32") } else { console.paint("ERROR", "1;31") };
    let arrow = if console.quiet { String::new() } else { format!("{} ", console.paint("->", "1;37")) };
    console.say(&format!("{arrow} {node}{word}"));
    if shown == Shown::Reply && !text.is_empty() {
        console.say(&indent(&text));
    }
}

/// Whether the worker obeyed, and its reply as readable text.
fn pretty(console: Console, value: &Value) -> (bool, String) {
    match value {
        Value::List(items) if items.is_empty() => (true, "- empty -".to_owned()),
        Value::List(items) => {
            let star = console.paint("*", "37");
            let lines: Vec<_> = items.iter().map(|item| format!("{star} {}", text(item))).collect();
            (true, lines.join("\n"))
        }
        Value::Map(map) => match (map.get("ok"), map.get("error")) {
            (Some(inner), _) => (true, indent(&pretty(console, inner).1)),
            (None, Some(inner)) => (false, indent(&pretty(console, inner).1)),
            (None, None) => (true, json::pretty(value)),
        },
        other => (true, text(other)),
    }
}

fn indent(text: &str) -> String {
    format!("    {}", text.replace('\n', "\n    "))
}

/// Python's `str` of a value.
pub(super) fn text(value: &Value) -> String {
    match value {
        Value::String(text) => clean(text).into_owned(),
        Value::DateTime(text) | Value::Date(text) | Value::Time(text) => clean(text).into_owned(),
        other => python(other),
    }
}

/// Python's `repr` of a value. The decoder has limited its depth.
fn python(value: &Value) -> String {
    let entry = |(key, value): (&str, &Value)| format!("{}: {}", repr::value(&key.into()), python(value));
    match value {
        Value::List(items) => format!("[{}]", items.iter().map(python).collect::<Vec<_>>().join(", ")),
        Value::Map(map) => format!("{{{}}}", map.iter().map(entry).collect::<Vec<_>>().join(", ")),
        scalar => repr::value(scalar),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PLAIN: Console = Console { colours: false, quiet: false };

    fn map(key: &'static str, value: impl Into<Value>) -> Value {
        Value::Map([(key, value.into())].into_iter().collect())
    }

    #[test]
    fn answers_look_like_celerys() {
        let shown = |value: Value| pretty(PLAIN, &value);
        assert_eq!(shown(map("ok", "pong")), (true, "    pong".to_owned()));
        assert_eq!(shown(map("error", "unknown task")), (false, "    unknown task".to_owned()));
        assert_eq!(shown(Value::List(vec![])), (true, "- empty -".to_owned()));
        let items = vec!["a".into(), map("x", vec![Value::Null, Value::Float(1.0)])];
        assert_eq!(shown(Value::List(items)), (true, "* a\n* {'x': [None, 1.0]}".to_owned()));
        assert_eq!(shown(map("clock", 3)), (true, "{\n    \"clock\": 3\n}".to_owned()));
        assert_eq!(shown(Value::Null), (true, "None".to_owned()));
        assert_eq!(shown(map("ok", "two\nlines")), (true, "    two\n    lines".to_owned()));
    }

    #[test]
    fn no_answer_steers_the_terminal() {
        for value in [Value::from("\x1b[2J"), map("ok", "\x1b]0;x\x07"), Value::List(vec!["\u{9b}2J".into()])]
        {
            let (_, text) = pretty(PLAIN, &value);
            assert!(!text.contains(|char: char| char.is_control()), "{text:?}");
        }
    }

    #[test]
    fn depth_is_no_danger() {
        let deep = (0..100).fold(Value::Null, |inner, _| Value::List(vec![inner]));
        assert_eq!(text(&deep).len(), 2 * 100 + 4);
    }
}
