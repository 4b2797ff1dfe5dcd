//! What the spellings that Celery accepts mean to the worker.

use std::time::Duration;

use celeriac_protocol::codec::Serializer;
use celeriac_python::report::Report;
use celeriac_worker::settings::GossipMode;

use super::report;

const IMPORTS: &str = include_str!("../scripts/report_spellings_imports.py");

/// The report of an app with these arguments of `app.conf.update`.
pub fn with(settings: &str) -> Report {
    report(&format!("{IMPORTS}\napp.conf.update({settings})\n"), "{}").unwrap()
}

#[test]
fn no_limit_has_many_spellings() {
    let limits = "broker_connection_max_retries celeriac_max_deliveries control_queue_ttl event_queue_expires \
                  task_default_rate_limit task_soft_time_limit task_time_limit worker_max_memory_per_child \
                  worker_max_tasks_per_child";
    for none in ["inf", "-1", "sys.maxsize", "10**30", "''"] {
        let options = format!("dict.fromkeys(['max_retries', 'time_limit', 'rate_limit'], {none})");
        let report = with(&format!(
            "dict.fromkeys('{limits}'.split(), {none}), task_annotations={{'proj.add': {options}}}"
        ));
        let (settings, task) = (report.settings(GossipMode::default()).unwrap(), &report.tasks["proj.add"]);
        let counts = [settings.connection_max_retries, settings.max_deliveries, task.max_retries];
        assert_eq!(counts, [None; 3], "{none}");
        let queues = [settings.control.queue.message_ttl, settings.events.queue.expires];
        assert_eq!(queues, [None; 2], "{none}");
        assert_eq!([settings.task_time_limit, settings.task_soft_time_limit, task.time_limit], [None; 3]);
        assert_eq!((&settings.task_default_rate_limit, &task.rate_limit), (&None, &None), "{none}");
        assert_eq!([report.worker.max_memory_per_child, report.worker.max_tasks_per_child], [None; 2]);
        // Celery reads some negative numbers in another way.
        assert_eq!(report.read.unsupported.len(), if none == "-1" { 9 } else { 0 }, "{none}");
    }
}

#[test]
fn numbers_and_paths_are_read_as_python_reads_them() {
    let report = with(
        "worker_max_tasks_per_child=' 200_000 ', worker_max_memory_per_child=0.8 * 512 * 1024, \
         worker_concurrency='3', worker_prefetch_multiplier=100_000, worker_eta_task_limit=inf, \
         task_time_limit=Decimal('1.5'), task_default_rate_limit='1_200/m', task_acks_late=Decimal(0), \
         task_queue_max_priority='10', broker_heartbeat=inf, worker_proc_alive_timeout=0, \
         worker_state_db=Path('/nowhere/state'), broker_use_ssl={'ca_certs': Path('/ca.pem'), 'server_hostname': None}, \
         control_exchange=''",
    );
    let (settings, worker) = (report.settings(GossipMode::default()).unwrap(), &report.worker);
    assert_eq!((worker.max_tasks_per_child, worker.max_memory_per_child), (Some(200_000), Some(419_431)));
    assert_eq!((settings.concurrency, settings.prefetch_multiplier), (3, 0));
    assert!(settings.eta_task_limit > 1_000_000_000 && !settings.task_acks_late);
    assert_eq!(settings.task_time_limit, Some(Duration::from_millis(1500)));
    assert_eq!(settings.task_default_rate_limit.unwrap().per_second(), 20.0);
    assert_eq!(report.consume[0].queue.max_priority, Some(10));
    assert_eq!((worker.statedb.as_deref(), &*settings.control.namespace), (Some("/nowhere/state"), ""));
    assert!(report.read.url.contains("?heartbeat=65535&connection_timeout=4000&ssl_ca_certs=/ca.pem&"));
    assert_eq!(report.seconds("worker_proc_alive_timeout"), Ok(None));
    assert_eq!(report.read.unsupported, ["worker_proc_alive_timeout: 0 is treated as not set"]);
}

#[test]
fn options_of_redis_are_read_as_kombu_reads_them() {
    let report = with(
        "broker_url='redis://one/2 ', broker_transport_options={'priority_steps': range(3), \
         'visibility_timeout': timedelta(hours=1), 'socket_timeout': inf, 'unacked_restore_limit': 0, \
         'fanout_prefix': None, 'fanout_patterns': 'yes'}",
    );
    let parameters = "priority_steps=0%2C1%2C2&visibility_timeout=3600&socket_timeout=315360000\
                      &fanout_prefix=false&fanout_patterns=true";
    assert_eq!(report.read.url, format!("redis://one:6379/2?{parameters}"));
    assert_eq!(report.read.unsupported, [""; 0]);
}

#[test]
fn options_of_redis_s_sockets_are_obeyed_or_named() {
    let report = with(
        "broker_url='redis://one', broker_transport_options={'socket_keepalive': 1, 'health_check_interval': 4, \
         'socket_keepalive_options': {4: 7, 2: 1200}, 'polling_interval': 9, 'region': 'x'}",
    );
    let (url, unsupported) = (report.read.url, report.read.unsupported);
    let query = "?socket_keepalive=true&health_check_interval=4&tcp_keepidle=7&polling_interval=9";
    assert!(url.ends_with(query), "{url}");
    let note = |name| format!("broker_transport_options: {name} has no effect on Redis");
    assert_eq!(unsupported, ["2 in socket_keepalive_options", "region"].map(note));
}

#[test]
fn kombu_reads_every_url_of_a_list() {
    let report = with(
        "broker_url='redis://:p@s:s%zz@one/1;redis://:p@s:s%zz@two/1; rediss://three?ssl_ca_certs=/ca.pem;four;\
         redis://:s3cret#@five;'",
    );
    let expected = [
        "redis://:p%40s%3As%25zz@one:6379/1",
        "redis://:p%40s%3As%25zz@two:6379/1",
        "rediss://three:6379//?ssl_ca_certs=/ca.pem",
        "redis://:p%40s%3As%25zz@four:6379/1",
    ];
    let without_defaults = report.read.urls().map(|url| url.split('&').next().unwrap());
    assert_eq!(without_defaults.collect::<Vec<_>>(), expected);
    let left_out = "broker_url: URL 5 of the list is invalid and is ignored (ValueError)";
    let weak = "broker_use_ssl: Python's default authorities are trusted beside the named ones, as in Celery; \
                set trust_default_authorities=False in broker_transport_options";
    assert_eq!(report.read.unsupported, [weak, left_out]);
    let by_class = with("broker_url='one', broker_transport='kombu.transport.redis:Transport'");
    assert_eq!(by_class.read.url, "redis://one:6379//");
}

#[test]
fn what_only_python_uses_is_not_checked() {
    let app = format!(
        "{IMPORTS}\napp.conf.update(task_default_priority='high', task_publish_retry_policy={{'max_retries': 'some'}}, \
         task_annotations={{'*': {{'max_retries': 'many', 'default_retry_delay': len}}}}, \
         task_queues=[Queue('mine'), Queue('theirs', Exchange('e', 'x-consistent-hash'))])"
    );
    let report = report(&app, r#"{"queues": ["mine"]}"#).unwrap();
    assert!(report.settings(GossipMode::default()).is_ok() && report.producer_settings().is_ok());
    let known: Vec<_> = report.known.iter().map(|queue| (queue.name(), queue.no_declare)).collect();
    assert_eq!(known, [("mine", false), ("theirs", true)]);
}

#[test]
fn what_the_worker_does_not_take_as_written_has_one_note() {
    let report = with(
        "event_serializer='pickle', broker_url='redis://one;redis://two', broker_use_ssl={'ssl_validate_ocsp': True}, \
         broker_transport_options={'priority_steps': (9, 0), 'queue_order_strategy': 'my:cycle'}, \
         task_queues=[Queue('q', consumer_arguments={'x-priority': 1})]",
    );
    let events = report.settings(GossipMode::default()).unwrap().events;
    assert!(events.serializer == Serializer::Json && events.accept.allows("application/x-python-serialize"));
    let expected = [
        "queue q: consumer_arguments is ignored",
        "broker_use_ssl: ssl_validate_ocsp is ignored",
        "broker_transport_options: priority_steps: the steps are served in ascending order",
        "broker_transport_options: queue_order_strategy: 'my:cycle' is not supported, so the queues are served by \
         round_robin",
    ];
    assert_eq!(report.read.unsupported, expected);
}

#[test]
fn control_commands_may_be_declared_loosely() {
    let commands = "
control_command(name='flat', alias='short', args=['name', str])(lambda state: None)
control_command(name='odd', args=7)(lambda state: None)
Panel.data['bare'] = functools.partial(print)
";
    let controls = report(&format!("{IMPORTS}{commands}"), "{}").unwrap().controls;
    let mut names: Vec<_> = controls.keys().collect();
    names.sort();
    assert_eq!(names, ["bare", "flat", "odd"]);
    assert_eq!(controls["flat"].alias.as_deref(), Some("short"));
}
