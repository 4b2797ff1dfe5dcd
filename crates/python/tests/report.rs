//! Reads the reports that Python makes of real apps.

use std::collections::BTreeSet;
use std::time::Duration;

use celeriac_broker::{ExchangeKind, QueueKind};
use celeriac_protocol::codec::{self, Accept};
use celeriac_protocol::{EncodedBody, Value};
use celeriac_python::report::{Report, ReportError};
use celeriac_testkit::{Python, TempDir, workspace_root};
use celeriac_worker::settings::GossipMode;
use celeriac_worker::settings::celery::{NEW_IN_5_7, OTHERS};
use celeriac_worker::settings::{Config, HonouredBy};

mod defaults;
mod secure;
mod spellings;

/// Sets up the worker as the main process does, and prints what it would report.
const SCRIPT: &str = include_str!("scripts/report_script.py");

const APP: &str = include_str!("scripts/report_app.py");

fn value(app: &str, options: &str) -> Value {
    let dir = TempDir::new();
    dir.write("proj.py", app);
    let package = workspace_root().join("python");
    let args = [package.to_str().unwrap(), dir.path().to_str().unwrap(), options];
    let text = Python::find().run(SCRIPT, &args, &[]);
    let body = EncodedBody {
        content_type: "application/json".to_owned(),
        content_encoding: "utf-8".to_owned(),
        compression: None,
        data: text.into(),
    };
    codec::decode(&body, &Accept::default()).unwrap()
}

fn report(app: &str, options: &str) -> Result<Report, ReportError> {
    Report::read(&value(app, options))
}

#[test]
fn the_app_s_settings_become_the_worker_s() {
    let mut fields = value(APP, r#"{"concurrency": 3, "queues": ["video"], "task_events": true}"#)
        .as_map()
        .unwrap()
        .clone();
    let main = [("without_mingle", Value::from(true)), ("heartbeat_interval", 7.into())];
    fields.insert("main", celeriac_protocol::Map::from_iter(main));
    let report = Report::read(&fields.into()).unwrap();
    let settings = report.settings(GossipMode::default()).unwrap();
    assert!(settings.hostname.starts_with("celery@"));
    assert_eq!((settings.concurrency, settings.prefetch_multiplier), (3, 9));
    assert_eq!(settings.consume_from, ["video"]);
    assert!(settings.task_acks_late && settings.task_events && settings.gossip && !settings.mingle);
    assert_eq!(settings.task_time_limit, Some(Duration::from_secs(90)));
    assert_eq!(settings.task_soft_time_limit, Some(Duration::from_secs(60)));
    assert_eq!(settings.heartbeat_interval, Duration::from_secs(7));
    assert_eq!((settings.gossip_watchers, settings.gossip_beat), (2, Duration::from_millis(1500)));
    assert_eq!(settings.task_default_rate_limit.as_ref().map(|rate| rate.per_second()), Some(0.5));
    assert!(!settings.connection_retry_on_startup && settings.connection_max_retries == Some(100));
    assert!(settings.accept.allows("application/x-own") && !settings.accept.allows("application/x-yaml"));
    assert_eq!(settings.events.queue.name, "seen");
    assert_eq!(settings.control.queue.message_ttl, Some(Duration::from_secs(30)));
    assert_eq!(settings.conf.get("worker_prefetch_multiplier"), Some(&Value::Int(9)));
    assert_eq!(settings.conf_defaults.get("result_expires"), Some(&Value::Float(86400.0)));
    assert_eq!(settings.conf_defaults.get("celeriac_gossip_watchers"), Some(&Value::Int(2)));
    assert!(report.banner.contains("[queues]") && report.versions["celery"].starts_with("5."));
    let task = &report.tasks["proj.add"];
    assert_eq!((task.acks_late, task.max_retries), (Some(false), None));
    assert_eq!(task.time_limit, Some(Duration::from_secs(5)));
    assert_eq!(task.rate_limit.as_ref().unwrap().as_str(), "10/m");
    assert!(report.registry().task("proj.add").is_some());
}

#[test]
fn all_queues_can_be_excluded() {
    let consumed = |excluded: &str| {
        let options = format!(r#"{{"exclude_queues": [{excluded}]}}"#);
        report(APP, &options).unwrap().settings(GossipMode::default()).unwrap().consumed()
    };
    assert_eq!(consumed(r#""video""#), ["audio", "plain"]);
    assert!(consumed(r#""video", "audio", "plain""#).is_empty());
}

#[test]
fn queues_keep_their_exchanges_and_arguments() {
    let report = report(APP, "{}").unwrap();
    let queue = |name: &str| report.consume.iter().find(|queue| queue.name() == name).unwrap();
    let video = queue("video");
    assert_eq!((video.exchange.name.as_str(), video.exchange.kind), ("media", ExchangeKind::Topic));
    assert!(
        !video.exchange.durable && video.routing_key == "video.#" && video.queue.kind == QueueKind::Quorum
    );
    let audio = queue("audio");
    let bound: BTreeSet<_> = audio.bindings.iter().map(|(exchange, key)| (&*exchange.name, &**key)).collect();
    // A queue without an exchange gets the default exchange of Celery.
    assert_eq!(bound, BTreeSet::from([("media", "audio"), ("all", "")]));
    assert_eq!(audio.queue.dead_letter_exchange.as_deref(), Some("dead"));
    assert_eq!(audio.queue.arguments.get("x-custom"), Some(&Value::Int(1)));
    assert!(!audio.queue.durable && audio.topology().bindings.len() >= 2);
    let plain = queue("plain");
    assert_eq!(plain.queue.max_priority, Some(7));
    assert_eq!(plain.queue.expires, Some(Duration::from_secs(10)));
    assert_eq!(plain.queue.message_ttl, Some(Duration::from_millis(2500)));
}

#[test]
fn all_broker_options_are_in_the_url() {
    let read = report(APP, "{}").unwrap().read;
    let rest = &read.url[read.url.find('?').unwrap()..];
    assert!(
        rest.starts_with("?heartbeat=120&connection_timeout=4000&ssl_ca_certs=/ca%20%26%20co.pem&"),
        "{rest}"
    );
    assert!(rest.contains("&ssl_cert_reqs=none"), "{rest}");
    let expected =
        [format!("amqps://me:s3cret@one:5671//{rest}"), format!("amqps://me:s3cret@two:1234//{rest}")];
    assert_eq!(read.urls().collect::<Vec<_>>(), expected);
    assert!(!format!("{read:?}").contains("s3cret"));
    let sqlite = report(
        &APP.replace("amqp://me:s3cret@one//;amqp://me:s3cret@two:1234//", "sqla+sqlite:////tmp/x.db"),
        "{}",
    );
    assert_eq!(sqlite.unwrap().read.url, "sqla+sqlite:////tmp/x.db");
}

/// The options for the sentinels themselves have their own names.
#[test]
fn sentinels_become_one_url() {
    let app = r#"
from celery import Celery
app = Celery("proj", broker="sentinel://me:s3cret@one/3;sentinel://two:1234/3")
app.conf.broker_use_ssl = {"ssl_ca_certs": "/ca.pem"}
app.conf.broker_transport_options = {
    "master_name": "mymaster", "min_other_sentinels": 1, "visibility_timeout": 60, "sentinel_fanout_compat": True,
    "sentinel_kwargs": {"password": "th&irs", "ssl": True, "ssl_cert_reqs": 0, "socket_timeout": 1, "health_check_interval": 3},
}
"#;
    let report = report(app, "{}").unwrap();
    let (_, parameters) = report.read.url.rsplit_once('?').unwrap();
    for part in [
        "master_name=mymaster&min_other_sentinels=1&visibility_timeout=60&sentinel_fanout_compat=true&",
        "&sentinel_password=th%26irs&sentinel_ssl=true&",
        "&sentinel_ssl_cert_reqs=none&",
        "&ssl=true&ssl_ca_certs=/ca.pem&",
        "&ssl_cert_reqs=required&",
    ] {
        assert!(parameters.contains(part), "{part} in {parameters}");
    }
    let one = format!("sentinel://me:s3cret@one:26379/3?{parameters}");
    assert_eq!(report.read.url, format!("{one};sentinel://two:1234/3?{parameters}"));
    assert_eq!(report.read.urls().count(), 1);
    let unsupported = report.read.unsupported.join(" ");
    assert!(
        unsupported.contains("health_check_interval") && !unsupported.contains("fanout"),
        "{unsupported}"
    );
    assert!(!format!("{:?}", report.read).contains("s3cret"));
}

#[test]
fn login_method_and_custom_logging_are_read() {
    let plain = report(APP, "{}").unwrap().worker;
    assert_eq!(plain.log_through_app, None);
    let own = "app.conf.broker_login_method = 'EXTERNAL'\nimport logging\nlogging.getLogger('celery').setLevel('ERROR')";
    let own = report(&format!("{APP}\n{own}\n"), r#"{"pidfile": "one.pid", "loglevel": "INFO"}"#).unwrap();
    assert!(own.read.url.contains("&auth_mechanism=external&"), "{}", own.read.url);
    // The root logger does not matter.
    assert_eq!(own.worker.log_through_app, Some(40));
    assert_eq!(own.worker.pidfile.as_deref(), Some("one.pid"));
    assert_eq!(own.worker.identity, plain.identity);
}

#[test]
fn json_is_left_to_an_app_with_its_own_decoder() {
    assert!(report(APP, "{}").unwrap().worker.json_is_kombus);
    let own = "import json\nfrom kombu.serialization import register\n\
               register('json', json.dumps, json.loads, content_type='application/json', content_encoding='utf-8')";
    assert!(!report(&format!("{APP}\n{own}\n"), "{}").unwrap().worker.json_is_kombus);
}

#[test]
fn every_setting_of_celery_is_declared() {
    let script = "from celery.app.defaults import DEFAULTS\nprint(*DEFAULTS, sep='\\n')";
    let real = Python::find().run(script, &[], &[]);
    let real: BTreeSet<_> = real.lines().collect();
    // In Celery, these two are in `result_backend_transport_options`.
    let is_celerys = |name: &&str| {
        !name.starts_with("celeriac_") && !["result_global_keyprefix", "result_chord_ordered"].contains(name)
    };
    let others = OTHERS.iter().flat_map(|row| row.names).copied();
    let names: Vec<_> =
        Config::DECLARED.iter().map(|setting| setting.name).filter(is_celerys).chain(others).collect();
    let listed: BTreeSet<_> = names.iter().copied().collect();
    let newer: BTreeSet<_> = NEW_IN_5_7.iter().copied().collect();
    let other: BTreeSet<_> = listed.symmetric_difference(&real).copied().collect();
    // All of 5.7 or none.
    assert!(other.is_empty() || other == newer, "{other:?}");
    assert_eq!(names.len(), listed.len(), "none twice");
}

/// What the worker reads by itself is not declared as ignored.
#[test]
fn settings_that_are_read_are_honoured() {
    let source = include_str!("../src/report/settings.rs");
    let others = OTHERS.iter().filter(|row| row.by == HonouredBy::Nobody).flat_map(|row| row.names).copied();
    let own = Config::DECLARED.iter().filter(|setting| setting.by == HonouredBy::Nobody);
    for name in others.chain(own.map(|setting| setting.name)) {
        let is_read = source.contains(&format!("\"{name}\""));
        assert!(!is_read, "{name} is read");
    }
}

mod long {
    use super::*;

    #[test]
    fn invalid_settings_are_named() {
        for (line, error) in [
            (
                "broker_login_method='GSSAPI'",
                "broker_login_method: expected PLAIN, AMQPLAIN or EXTERNAL, not GSSAPI",
            ),
            ("task_time_limit='soon'", "task_time_limit: expected a number of seconds, not 'soon'"),
            (
                "task_default_rate_limit=[1]",
                "task_default_rate_limit: expected a rate such as '10/m', not [1]",
            ),
            (
                "task_annotations={'proj.add': {'rate_limit': 'fast'}}",
                "task proj.add: rate_limit: expected a rate such as '10/m', not 'fast'",
            ),
            (
                "worker_max_tasks_per_child=len",
                "worker_max_tasks_per_child: expected a whole number within the setting's range, not <built-in function len>",
            ),
            (
                "worker_eta_task_limit='many'",
                "worker_eta_task_limit: expected a whole number within the setting's range, not 'many'",
            ),
            ("event_serializer='morse'", "event_serializer: unknown serializer morse"),
            ("celeriac_gossip_watchers=17", "celeriac_gossip_watchers: expected 1 to 16, not 17"),
            (
                "task_queues=[Queue('q', Exchange('e', 'headers'))]",
                "queue q: exchange: expected the type direct, topic or fanout, not headers",
            ),
            (
                "broker_url='redis://one', broker_transport_options={'priority_steps': [0, 'high']}",
                "broker_transport_options: priority_steps: expected text, a number or a list of integers, not [0, 'high']",
            ),
        ] {
            let app = format!("{APP}\napp.conf.update({line})\n");
            let error_of = |report: Report| report.settings(GossipMode::default()).unwrap_err();
            let told = report(&app, "{}").map_or_else(|error| error, error_of).to_string();
            assert_eq!(told, error, "{line}");
        }
    }
}
