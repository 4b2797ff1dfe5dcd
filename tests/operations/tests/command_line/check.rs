//! `celeriac check` with real servers.

mod text;
mod values;

use std::fs;
use std::net::TcpListener;

use celeriac_testkit::{Process, Python, Redis, Tls, free_port, rabbitmq, workspace_root};
use serde_json::{Value, json};

use crate::project::{DEADLINE, Program, Project};

/// The app runs the code in `SETUP` when it is imported.
const APP: &str = "
import os
from celery import Celery, bootsteps, signals
print('the app prints s3cret')
app = Celery('proj')
@app.task
def add(a, b): return a + b
exec(os.environ['SETUP'])
";

const SEND: &str = "
import sys, celery
app = celery.Celery(broker=sys.argv[1], broker_transport_options={'confirm_publish': True})
for id in 'abc':
    app.send_task('proj.add', (1, 2), task_id=id)
";

struct App(Project);

/// The exit code and the JSON of a check.
#[derive(Debug)]
struct Checked(i32, Value);

impl App {
    fn new() -> Self {
        App(Project::without_servers(APP))
    }

    /// Returns the exit code and the standard output.
    fn run(&self, setup: &str, line: &str) -> (i32, String) {
        let (code, process) = self.run_unnamed(setup, &format!("-A proj {line}"));
        (code, process.stdout())
    }

    /// Runs the command to its end, without `-A`.
    fn run_unnamed(&self, setup: &str, line: &str) -> (i32, Process) {
        let mut command = self.0.command(Program::Celeriac, &line.split(' ').collect::<Vec<_>>());
        let process = Process::start(command.env("SETUP", setup).env("PYTHONDONTWRITEBYTECODE", "1"));
        let code = process.wait(DEADLINE).code().unwrap();
        assert!(!process.log().contains("s3cret"), "{}", process.log());
        (code, process)
    }

    fn check(&self, setup: &str, globals: &str, options: &str) -> Checked {
        let (code, out) = self.run(setup, format!("{globals} check --json --timeout 60 {options}").trim());
        let json: Value = serde_json::from_str(&out).unwrap_or_else(|error| panic!("{error}: {out}"));
        assert_eq!((&json["format"], &json["ready"]), (&json!(1), &json!(code != 1)), "{out}");
        Checked(code, json)
    }
}

impl Checked {
    /// Asserts the exit code, and that the findings other than `ok` contain these texts, in order.
    #[track_caller]
    fn expect(&self, code: i32, expected: &[&str]) {
        let found: Vec<_> = self.lines().filter(|line| !line.starts_with("ok ")).collect();
        let is_met = found.len() == expected.len()
            && found.iter().zip(expected).all(|(line, text)| line.contains(text));
        assert!(self.0 == code && is_met, "exit code {}: {found:#?}", self.0);
    }

    #[track_caller]
    fn has(&self, line: &str) {
        assert!(self.lines().any(|found| found == line), "{line}: {self:#?}");
    }

    fn lines(&self) -> impl Iterator<Item = String> {
        self.1["findings"].as_array().unwrap().iter().map(|finding| {
            let [status, area, subject, message] =
                ["status", "area", "subject", "message"].map(|name| finding[name].as_str().unwrap());
            format!("{status} {area} {subject}: {message}")
        })
    }
}

/// The lines of the manual that follow a line with this start, up to an empty one.
fn documented(start: &str) -> Vec<String> {
    let page = fs::read_to_string(workspace_root().join("docs/guides/security.md")).unwrap();
    let lines = page.lines().skip_while(|line| !line.starts_with(start)).skip(1);
    lines.take_while(|line| !line.is_empty()).map(str::to_owned).collect()
}

#[test]
fn rabbitmq_stays_as_it_is_and_missing_rights_are_named() {
    const READ: &str = "
import sys, kombu
channel = kombu.Connection(sys.argv[1]).channel()
while message := channel.basic_get('celery', no_ack=True):
    print(message.headers['id'], message.delivery_info['redelivered'])
";
    let (app, vhost) = (App::new(), rabbitmq().vhost());
    let patterns = documented("rabbitmqctl set_permissions -p VHOST worker");
    let [configure, write, read] = [0, 1, 2].map(|at| patterns[at].split('\'').nth(1).unwrap());
    let url = vhost.user(configure, write, read);
    Python::find().run(SEND, &[&vhost.url()], &[]);
    let state = || {
        let names = |kind| {
            let all = rabbitmq().management(&format!("{kind}/{}", vhost.name()));
            let names =
                all.as_array().unwrap().iter().map(|one| format!("{} {}", one["name"], one["source"]));
            names.collect::<std::collections::BTreeSet<_>>()
        };
        ["queues", "exchanges", "bindings"].map(names)
    };
    let before = state();

    // The first address of the list refuses the password.
    let list = format!("-b {};{url} --result-backend rpc://", url.replace(":secret@", ":s3cret@"));
    let checked = app.check("", &list, "--strict --gossip stream");
    checked.expect(3, &["warning broker connection: "]);
    checked.has("ok broker queue celery: 3 messages waiting");
    checked.has("ok broker remote control: the permissions suffice");

    let limited = vhost.user("^(?!celeriac)", "^(?!celeryev$)", "^(?!other$)");
    app.check("app.conf.task_queue_max_priority = 5", &format!("-b {limited}"), "-Q celery,other").expect(
        1,
        &[
            "error broker queue celery: PRECONDITION_FAILED - inequivalent arg 'x-max-priority'",
            "error broker queue other: the user lacks these permissions: other (read)",
            "warning broker sending tasks: the user lacks these permissions: other (read)",
            "warning broker dead workers: the user lacks these permissions: celeriac.UUID (configure), ",
            "error broker events: the user lacks these permissions: celeryev (write)",
            "warning broker cluster: the user lacks these permissions: celeriac.UUID (configure), ",
        ],
    );
    assert_eq!(state(), before);
    assert_eq!(Python::find().run(READ, &[&vhost.url()], &[]), "a False\nb False\nc False\n");
}

#[test]
fn certificates_and_silent_servers_are_reported() {
    let (app, tls, stranger, port) = (App::new(), Tls::generate(), Tls::generate(), free_port().to_string());
    let [certificate, key] = [tls.certificate(), tls.key()].map(|path| path.display().to_string());
    let _server = Redis::start_with(&[
        "--tls-port",
        &port,
        "--tls-cert-file",
        &certificate,
        "--tls-key-file",
        &key,
        "--tls-auth-clients",
        "no",
    ]);
    let unverified = format!("rediss://127.0.0.1:{port}/0?ssl_cert_reqs=none");
    let [good, bad] = [&tls, &stranger].map(|tls| {
        format!(
            "rediss://127.0.0.1:{port}/0?ssl_cert_reqs=required&ssl_ca_certs={}",
            tls.authority().display()
        )
    });
    let setup = format!("app.conf.update(broker_write_url='{unverified}', celeriac_control_url='{bad}')");
    let checked = app.check(
        &format!("app.conf.broker_url = '{good}'; {setup}"),
        &format!("--result-backend {bad}"),
        "",
    );
    checked.has("ok broker connection: connected by TLS; certificate and host name are verified");
    assert!(checked.1.to_string().contains("Set the TLS option ssl_cert_reqs to"), "{checked:?}");
    checked.expect(
        1,
        &[
            "warning app settings: broker_use_ssl: Python's default authorities are trusted",
            "warning write_broker connection: connected by TLS, but the certificate is not verified",
            "error control_broker connection: certificate verify failed",
            "certificate verify failed",
        ],
    );

    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = format!("me:s3cret@{}", silent.local_addr().unwrap());
    let checked =
        app.check("", &format!("-b amqp://{address} --result-backend redis://{address}"), "--timeout 0.5");
    checked
        .expect(1, &["error broker connection: no answer within 0.5 s", "error result_store connection: "]);
}

#[test]
fn the_app_gets_the_findings_of_the_worker_s_start() {
    const SETUP: &str = "
class Batches(bootsteps.StartStopStep):
    def __init__(self, consumer, **options): consumer.strategies
app.steps['consumer'].add(Batches)
app.conf.celeriac_fast_paths = False
for signal in (signals.worker_init, signals.worker_process_init, signals.worker_ready, signals.worker_shutdown):
    signal.connect(lambda **_: open('ran', 'w'), weak=False)
";
    let (app, globals) = (App::new(), "-b sqla+sqlite:///broker.db --result-backend db+sqlite:///results.db");
    for (options, code, status) in [("", 1, "error"), ("--ignore-unsupported", 0, "warning")] {
        let checked = app.check(SETUP, globals, &format!("-P threads --time-limit 9 {options}"));
        checked.expect(
            code,
            &[
                "not_checked app signals: receivers of worker_init and worker_process_init did not run",
                "not_checked app bootsteps: ",
                &format!("{status} app unsupported: consumer bootstep proj.Batches: consumer.strategies"),
                "warning app settings: ",
                "not_checked broker connection: ",
                "not_checked result_store connection: ",
            ],
        );
        assert_eq!(checked.1["fast_paths"]["repr"], "off: celeriac_fast_paths is false");
    }
    assert_eq!(
        fs::read_dir(app.0.dir.path()).unwrap().count(),
        1,
        "no receiver has run, and no database is created"
    );

    let globals_with_password = "-b memory:// --result-backend db+sqlite://app:7/s3cret@db/x";
    let checked = app.check("", globals_with_password, "-f no/log --pidfile %n.pid -S no/state");
    let files = ["error app files: --logfile", "error app files: --statedb"];
    checked.expect(1, &[&files[..], &["warning broker", "error result_store"]].concat());

    let checked = app.check("raise ValueError('redis://:s3cret@host')", globals, "");
    checked.expect(1, &["error app start: cannot import the app: ValueError: "]);
    assert_eq!(app.run("", &format!("{globals} check --json --no-such-option")), (2, String::new()));
}

#[test]
fn what_would_fail_with_the_first_task_is_an_error() {
    const SETUP: &str = "
import tempfile
from celery.worker.request import Request
app.conf.update(result_serializer='missing', timezone='Europe/Nowhere', beat_scheduler='proj.Missing')
@app.task(name='odd', Request=type('Own', (Request,), {}))
def odd(): pass
tempfile.tempdir, tempfile._candidate_tempdir_list = None, list
";
    let checked = App::new().check(SETUP, "-b memory:// --result-backend cache+memory://", "-B");
    checked.expect(
        1,
        &[
            "error app files: the app's own classes need Celery's prefork pool, which finds no writable",
            "error app settings: result_serializer: the serializer missing is not installed",
            "error app settings: timezone: Europe/Nowhere is unknown",
            "error app beat: cannot import the scheduler proj.Missing: AttributeError",
            "warning broker connection: ",
            "not_checked app beat: ",
            "error result_store connection: ",
        ],
    );
    assert_eq!(checked.1["fast_paths"]["all"], "off: odd has its own Request or Strategy");
}

#[test]
fn a_policy_that_can_evict_queues_is_reported() {
    let (app, server) = (App::new(), Redis::start_with(&["--maxmemory", "100mb"]));
    let expiring = "import kombu; app.conf.task_queues = [kombu.Queue('brief', expires=60)]
app.conf.broker_transport_options = {'queue_expiry': True}";
    let all = "warning broker eviction: maxmemory-policy is allkeys-lfu, so Redis deletes queues with their";
    for (policy, denied, setup, expected) in [
        ("allkeys-lfu", "config", "", &[all][..]),
        ("allkeys-lfu", "info", "", &[all]),
        ("allkeys-lfu", "@dangerous", "", &["not_checked broker eviction: "]),
        ("volatile-lru", "config", "", &[]),
        ("volatile-lru", "config", expiring, &["that expire when it is full: brief"]),
    ] {
        server.cli(&["CONFIG", "SET", "maxmemory-policy", policy]);
        server.cli(&[
            "ACL",
            "SETUSER",
            "hosted",
            "on",
            ">s3cret",
            "~*",
            "&*",
            "+@all",
            &format!("-{denied}"),
        ]);
        let url = server.url(0).replace("//", "//hosted:s3cret@");
        app.check(setup, &format!("-b {url} --result-backend {url}"), "").expect(0, expected);
    }
}

#[test]
fn a_file_celeryconfig_is_an_app() {
    let app = App::new();
    let (code, check) = app.run_unnamed("", "check");
    assert_eq!((code, check.stdout()), (2, String::new()));
    assert!(check.log().contains("There is no app to check"), "{}", check.log());
    app.0.dir.write("celeryconfig.py", "broker_url = 'memory://'\n");
    let (code, check) = app.run_unnamed("", "check");
    assert!(code == 0 && check.stdout().contains("Broker memory://"), "{}", check.log());
}

#[test]
fn django_s_table_of_results_is_read_whatever_its_fields_are() {
    const SETUP: &str = include_str!("../scripts/check_setup.py");
    const MIGRATE: &str = "with connection.schema_editor() as editor: editor.create_model(JobResult)";
    let (app, globals) = (App::new(), "-b memory:// --result-backend proj:Backend");
    app.check(SETUP, globals, "").expect(1, &["warning broker", "the database site.db does not exist"]);
    app.0.dir.write("site.db", "");
    app.check(SETUP, globals, "").expect(1, &["warning broker", "no such table: proj_jobresult"]);
    app.check(&format!("{SETUP}{MIGRATE}"), globals, "")
        .expect(0, &["warning broker", "not_checked result_store results", "not_checked result_store TLS"]);
}

#[test]
fn a_command_of_this_name_in_a_package_takes_precedence() {
    let app = App::new();
    app.0.dir.write("proj.py", "import celery, click\napp = celery.Celery(broker='memory://')\ncheck = click.Command('check', callback=lambda: print('theirs'))\n");
    fs::create_dir(app.0.dir.path().join("proj-1.dist-info")).unwrap();
    app.0.dir.write("proj-1.dist-info/METADATA", "Name: proj\nVersion: 1\n");
    app.0.dir.write("proj-1.dist-info/entry_points.txt", "[celery.commands]\nany = proj:check\n");
    assert_eq!(app.run("", "check"), (0, "theirs\n".to_owned()));
    let (code, out) = app.run("", "check-worker");
    assert!(code == 0 && out.ends_with("\nReady: 1 warning.\n"), "{out}");
}

#[test]
fn redis_stays_as_it_is_and_missing_rights_are_named() {
    let (app, server) = (App::new(), Redis::start());
    let rules = documented("ACL SETUSER worker").join(" ");
    let set_user = |rules: &str| {
        let words = ["ACL", "SETUSER", "worker"].into_iter().chain(rules.split_whitespace());
        assert_eq!(server.cli(&words.collect::<Vec<_>>()).trim(), "OK");
    };
    set_user(&format!("on >s3cret {rules}"));
    let url = server.url(0).replace("//", "//worker:s3cret@");
    let globals = format!("-b {url} --result-backend {url}");
    Python::find().run(SEND, &[&server.url(0)], &[]);
    let state = || {
        let changes = server.cli(&["INFO", "persistence"]);
        let changes = changes.lines().find(|line| line.starts_with("rdb_changes")).unwrap().to_owned();
        (changes, server.cli(&["LRANGE", "celery", "0", "-1"]))
    };
    let before = state();

    let (code, out) = app
        .run("", &format!("{globals} check --timeout 60 --strict --purge -E -f log --pidfile pid -S state"));
    assert!(
        code == 0 && out.contains("queue celery: 3 messages waiting") && out.ends_with("\nReady.\n"),
        "{out}"
    );
    assert!(out.contains("log_line, lookups, publishing, redis_results, repr\n"), "{out}");
    assert_eq!(fs::read_dir(app.0.dir.path()).unwrap().count(), 1, "no log, pidfile or state");

    set_user("-ltrim -setex resetchannels &/0.celeryev/* &/0.celeryev/worker.* &celery-task*");
    app.check("", &globals, "--without-mingle").expect(
        1,
        &[
            "error broker rights: the user lacks these permissions: +ltrim",
            "error broker remote control: the user lacks these permissions: +subscribe &/0.celery.pidbox",
            "warning broker cluster: ",
            "error result_store results: the user lacks these permissions: +setex",
        ],
    );
    // The usual categories lack TIME. The advice is that of the migration guide, and it suffices.
    set_user("allchannels -@all +@read +@write +@connection +@pubsub +@transaction +@scripting -@dangerous");
    let line = "ACL SETUSER worker +time";
    let (code, out) = app.run("", &format!("{globals} check --timeout 60"));
    assert!(code == 1 && out.contains(&format!("{line}\n")), "{out}");
    assert!(fs::read_to_string(workspace_root().join("docs/guides/migration.md")).unwrap().contains(line));
    set_user("+time");
    let (code, out) = app.run("", &format!("{globals} check --timeout 60"));
    assert_eq!(code, 0, "{out}");

    let wrong = globals.replace("s3cret", "s3cret-not");
    app.check("", &wrong, "").expect(1, &["error broker connection: ", "error result_store connection: "]);
    assert_eq!(state(), before);
    let calls = server.cli(&["INFO", "commandstats"]);
    assert!(calls.lines().all(|line| !line.contains("publish:") || line.contains(":calls=0,")), "{calls}");
}
