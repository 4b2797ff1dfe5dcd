//! Shows the settings without their secrets (`celery/app/utils.py`).

use std::sync::Arc;

use celeriac_broker::url;
use celeriac_protocol::{Map, Value, repr};

use super::arguments::Arguments;
use super::error::{Answer, ok};
use crate::shared::Consumer;

const MASK: &str = "********";
/// Settings whose names contain one of these are secret (`HIDDEN_SETTINGS`).
const HIDDEN: [&str; 9] =
    ["api", "token", "key", "secret", "pass", "profanities_list", "signature", "database", "beat_dburi"];
/// Settings whose names contain one of these may be URLs with a password.
const URLS: [&str; 4] = ["broker", "backend", "control_url", "limits_url"];

pub(super) fn conf(consumer: &Arc<Consumer>, mut arguments: Arguments) -> Answer {
    let settings = &consumer.settings;
    let mut shown = shown(&settings.conf);
    if arguments.flag("with_defaults") {
        shown = shown.into_iter().chain(self::shown(&settings.conf_defaults)).collect();
    }
    Ok(shown.into())
}

pub(super) fn report(consumer: &Arc<Consumer>, _: Arguments) -> Answer {
    let system = rustix::system::uname();
    let store = &consumer.store;
    let results = match store.name() {
        "disabled" => "disabled".to_owned(),
        _ => url::sanitize(&store.display_url(), MASK),
    };
    let settings = shown(&consumer.settings.conf);
    let settings: Vec<_> =
        settings.iter().map(|(name, value)| format!("{name}: {}", repr::value(value))).collect();
    ok(format!(
        "\nsoftware -> celeriac:{version}\n\
         platform -> system:{system} arch:{arch}\n            kernel version:{kernel} imp:Rust\n\
         loader   -> native tasks\n\
         settings -> transport:{transport} results:{results}\n\n{settings}\n",
        version = env!("CARGO_PKG_VERSION"),
        system = system.sysname().to_string_lossy(),
        arch = system.machine().to_string_lossy(),
        kernel = system.release().to_string_lossy(),
        transport = consumer.broker.transport.name(),
        settings = settings.join("\n"),
    ))
}

/// The settings as `inspect conf` shows them.
pub fn shown(settings: &Map) -> Map {
    let settings = settings.iter().filter(|(name, _)| !name.starts_with('_'));
    settings.map(|(name, value)| (name.to_owned(), censored(name, value))).collect()
}

fn censored(name: &str, value: &Value) -> Value {
    let lower = name.to_ascii_lowercase();
    let has_any = |parts: &[&str]| parts.iter().any(|part| lower.contains(part));
    match value {
        Value::Map(map) => {
            map.iter().map(|(name, value)| (name.to_owned(), censored(name, value))).collect::<Map>().into()
        }
        _ if has_any(&HIDDEN) => MASK.into(),
        Value::List(items) => Value::List(items.iter().map(|item| censored(name, item)).collect()),
        Value::String(text) if text.contains("://") || has_any(&URLS) => url::sanitize(text, MASK).into(),
        value => value.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_masked_everywhere() {
        let nested = Map::from_iter([("password", Value::from("s3cret")), ("user", "me".into())]);
        for (name, value, shown) in [
            (
                "broker_url",
                "amqp://guest:s3cret@h:5672/cap".into(),
                "amqp://guest:********@h:5672/cap".into(),
            ),
            (
                "broker_url",
                "amqp://a:s3cret@h;amqp://b:s3cret@i//".into(),
                "amqp://a:********@h;amqp://b:********@i//".into(),
            ),
            ("celeriac_control_url", "redis://:s3cret@h/9".into(), "redis://:********@h/9".into()),
            ("result_backend", "redis://:s3cret@h/9".into(), "redis://:********@h/9".into()),
            (
                "result_backend",
                "redis://h?password=s3cret&db=1".into(),
                "redis://h?password=********&db=1".into(),
            ),
            ("result_backend", "redis://h/9".into(), "redis://h/9".into()),
            ("AWS_SECRET", "s3cret".into(), MASK.into()),
            ("security_key", Value::Null, MASK.into()),
            (
                "broker_read_url",
                Value::List(vec!["amqp://a:s3cret@h".into()]),
                Value::List(vec!["amqp://a:********@h".into()]),
            ),
            (
                "broker_transport_options",
                nested.into(),
                Map::from_iter([("password", Value::from(MASK)), ("user", "me".into())]).into(),
            ),
            ("task_acks_late", true.into(), true.into()),
        ] {
            assert_eq!(censored(name, &value), shown, "{name}");
        }
    }
}
