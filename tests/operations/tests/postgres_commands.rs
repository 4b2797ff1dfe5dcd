//! `postgres migrate`, `check` and `export-config` with PostgreSQL as the broker, and the guide for Django.

use celeriac_testkit::{
    PgBouncer, Postgres, Process, Tls, eventually, example_bin, free_port, postgres, unique_name,
    workspace_root,
};
use serde_json::Value;

use crate::project::{DEADLINE, Ended, Program, Project, start, stop};

/// The app runs the code in `SETUP` when it is imported.
const APP: &str = "
import os
import celeriac.postgres
from celery import Celery
app = Celery('proj', broker=os.environ['ADDRESS'], backend='rpc://')
@app.task
def add(a, b): return a + b
exec(os.environ.get('SETUP', ''))
";
const SCHEMAS: &str =
    "SELECT string_agg(nspname, ' ') FROM pg_namespace WHERE nspname !~ '^(pg_|public|information)'";

/// A database in which an ordinary role may do nothing but log in.
struct Site<'a> {
    server: &'a Postgres,
    database: String,
    role: String,
    project: Project,
}

impl<'a> Site<'a> {
    fn new(server: &'a Postgres) -> Self {
        let (database, role) = (server.fresh_database(), format!("Role_{}", unique_name()));
        server.sql(&database, &format!("CREATE ROLE \"{role}\" LOGIN PASSWORD 's3cret'"));
        server.sql(&database, "ALTER DEFAULT PRIVILEGES REVOKE EXECUTE ON ROUTINES FROM PUBLIC");
        let url = format!("postgresql://{role}:s3cret@127.0.0.1:{}/{database}", server.port());
        Site {
            server,
            database,
            role,
            project: with_package(Project::without_servers(APP)).with("ADDRESS", url),
        }
    }

    fn set(&mut self, name: &'static str, value: impl Into<String>) {
        self.project.variables.insert(name, value.into());
    }

    fn sql(&self, statements: &str) -> String {
        self.server.sql(&self.database, statements)
    }

    fn superuser(&self) -> String {
        self.server.url(&self.database)
    }

    /// Asserts the exit code of `celeriac -A proj LINE`, and returns all its output.
    #[track_caller]
    fn run(&self, line: &str, code: i32) -> String {
        let process = Process::start(&self.project.line(Program::Celeriac, line));
        assert_eq!(process.wait(DEADLINE).code(), Some(code), "{}", process.log());
        assert!(!process.log().contains("s3cret"), "{}", process.log());
        if code == 0 { process.stdout() } else { process.log() }
    }

    /// The findings about the broker, one on each line.
    #[track_caller]
    fn check(&self, code: i32) -> String {
        let output = self.run("check --json --timeout 60 -c 3", code);
        let json: Value =
            serde_json::from_str(output.lines().find(|line| line.starts_with('{')).unwrap()).unwrap();
        let findings = json["findings"].as_array().unwrap().iter().filter(|one| one["area"] == "broker");
        let line = |one: &Value| {
            ["status", "subject", "message"].map(|name| one[name].as_str().unwrap()).join(" | ")
        };
        findings.map(|one| line(one) + "\n").collect()
    }
}

fn with_package(project: Project) -> Project {
    project.with("PYTHONPATH", workspace_root().join("python").display().to_string())
}

#[track_caller]
fn assert_has(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "{part:?} is not in:\n{text}");
    }
}

#[test]
fn a_role_without_create_works_after_the_printed_sql() {
    let mut site = Site::new(postgres());
    site.set("SETUP", "app.conf.broker_transport_options = {'schema': 'Tasks-1'}");
    let (hint, worker) = ("celeriac postgres migrate --sql", "worker -P solo");
    assert_has(&site.run("postgres migrate", 1), &["the role may not create it", hint]);
    assert_has(
        &site.check(1),
        &["error | schema | its schema Tasks-1 is not installed, and the role may not create it"],
    );

    let migrate = format!("postgres migrate -b {}", site.superuser());
    assert_has(&site.run(&migrate, 0), &["Installed version 3 of the schema Tasks-1 in postgresql://"]);
    assert_has(&site.run(worker, 1), &["permission denied for schema Tasks-1", hint]);
    assert_has(&site.check(1), &["error | rights | the role lacks these permissions in Tasks-1: USAGE"]);

    site.sql(r#"CREATE TABLE "Tasks-1".other ()"#);
    site.server.script(&site.database, &site.run("postgres migrate --sql", 0));
    let may_read = format!(r#"SELECT has_table_privilege('{}', '"Tasks-1".other', 'SELECT')"#, site.role);
    assert_eq!(site.sql(&may_read), "f");
    assert_has(&site.check(0), &["ok | schema | Tasks-1 has version 3", "ok | rights"]);
    let running = site.project.worker(Program::Celeriac, &["-P", "solo"]);
    assert_eq!(site.project.in_app("print(add.delay(2, 3).get(timeout=60))"), "5");
    stop(&running);

    site.sql(r#"CREATE OR REPLACE VIEW "Tasks-1".version AS SELECT 4 AS number, 1 AS oldest_client"#);
    assert_has(&site.run("postgres migrate", 0), &["Nothing to do", "has version 4"]);
    site.sql(r#"CREATE OR REPLACE VIEW "Tasks-1".version AS SELECT 4 AS number, 4 AS oldest_client"#);
    assert_has(&site.run("postgres migrate", 1), &["has version 4, which is too new"]);
    assert_has(&site.check(1), &["error | schema | its schema Tasks-1 has version 4, which is too new"]);
}

mod ci {
    use super::*;

    #[test]
    fn a_role_without_create_keeps_limits_after_the_printed_sql() {
        let mut site = Site::new(postgres());
        let setup = "app.conf.celeriac_limits_url = os.environ['ADDRESS']\nadd.concurrency_limit = 1";
        site.set("SETUP", setup);
        let hint = "celeriac postgres migrate --limits --sql";
        assert_has(
            &site.run("postgres migrate --limits", 1),
            &["is not installed, and the role may not create it"],
        );

        site.server.script(&site.database, &site.run("postgres migrate --limits --sql", 0));
        assert_has(&site.run("postgres migrate --limits", 0), &["Nothing to do", "has version 3"]);
        let running = site.project.worker(Program::Celeriac, &["-P", "solo"]);
        assert_eq!(site.project.in_app("print(add.delay(2, 3).get(timeout=60))"), "5");
        stop(&running);
        assert_ne!(site.sql("SELECT count(*) FROM celeriac.limit_known"), "0", "it has passed the store");

        site.sql(&format!("REVOKE UPDATE ON celeriac.limit_flush FROM \"{}\"", site.role));
        assert_has(&site.run("check --timeout 60", 1), &["the role lacks UPDATE on limit_flush", hint]);
    }
}

#[test]
fn migrate_needs_one_url_and_sql_needs_no_server() {
    let (project, away) =
        (Project::without_servers(""), format!("postgresql://a:s3cret@127.0.0.1:{}/b", free_port()));
    for (line, code, text) in [
        ("postgres migrate".to_owned(), 2, "There is no broker"),
        ("postgres migrate --limits".to_owned(), 2, "There is no limit store"),
        (format!("postgres migrate -b {away}"), 1, "cannot connect to"),
        (format!("postgres migrate -b {away};{away}"), 1, "several URLs"),
        (format!("postgres migrate -b {away}?schema=a.b"), 1, "schema must have"),
        ("postgres migrate -b redis://:s3cret@127.0.0.1/0".to_owned(), 1, "its scheme is not postgresql"),
        (format!("-b {away} postgres migrate --sql"), 0, " TO \"a\";"),
        (format!("-b {away} postgres migrate --sql --role x\";y"), 0, " TO \"x\"\";y\";"),
        (format!("-b {away} postgres migrate --sql --role public"), 2, "not the name of a role"),
    ] {
        let ended = project.run(Program::Celeriac, &line.split(' ').collect::<Vec<_>>());
        let all = format!("{}{}", ended.stdout, ended.stderr);
        assert!(
            ended.code == Some(code) && all.contains(text) && !all.contains("s3cret"),
            "{line}: {ended:?}"
        );
    }
}

#[test]
fn check_names_only_the_settings_of_another_broker_that_have_no_effect() {
    let mut site = Site::new(postgres());
    site.sql(&format!("GRANT CREATE ON DATABASE {} TO \"{}\"", site.database, site.role));
    let options = "{'priority_order': 'lowest_first', 'confirm_publish': True, 'max_retries': 1, 'sep': ':'}";
    let setup = format!("app.conf.update(broker_use_ssl=True, broker_transport_options={options})");
    site.set("SETUP", format!("{setup}\napp.conf.broker_url += '?sslmode=prefer'"));
    let findings = site.run("check --json --timeout 60", 0);
    assert_has(&findings, &["the lowest runs first", "broker_use_ssl has no", "sep has no"]);
    assert!(!findings.contains("confirm_publish") && !findings.contains("max_retries"), "{findings}");
}

#[test]
fn check_creates_nothing_and_counts_what_waits() {
    let mut site = Site::new(postgres());
    site.sql(&format!("GRANT CREATE ON DATABASE {} TO \"{}\"", site.database, site.role));
    // With limits, it would ask the other workers.
    let limited = "@app.task(concurrency_limit=1)\ndef one(): pass";
    site.set("SETUP", format!("app.conf.celeriac_limits_url = 'sqlite:limits.db'\n{limited}"));
    assert_has(
        &site.check(0),
        &[
            "ok | connection | connected to PostgreSQL 1",
            "ok | schema | celeriac is not installed; the worker installs it",
        ],
    );
    assert_eq!(site.sql(SCHEMAS), "");

    site.set("SETUP", "app.conf.task_queue_max_priority = 5");
    assert_has(&site.run("check --timeout 60", 1), &["has not stated their order"]);
    site.set("SETUP", "app.conf.task_queue_max_priority = 5\napp.conf.broker_transport_options['priority_order'] = 'highest_first'");
    site.project.in_app("add.delay(1, 1); add.delay(1, 2); add.apply_async((1, 3), countdown=3600)");
    assert_has(
        &site.check(0),
        &[
            "ok | queue celery | 2 messages waiting, and 1 countdown",
            "ok | priorities | the highest runs first",
        ],
    );
    let pooler = PgBouncer::start(postgres());
    site.set("ADDRESS", pooler.url(&site.database));
    assert_has(&site.check(0), &["ok | pooler", "not_checked | TLS", "2 messages waiting"]);
}

#[test]
fn check_names_what_harms_the_broker_to_an_ordinary_role() {
    let (tls, old) = (
        Tls::generate(),
        "DO $$ BEGIN FOR i IN 1..10000 LOOP PERFORM txid_current(); COMMIT; END LOOP; END $$",
    );
    let server = Postgres::start_with_tls(&tls);
    let mut site = Site::new(&server);
    site.server.script(&site.database, &site.run("postgres migrate --sql", 0));
    let url = site.project.variables["ADDRESS"].clone();
    site.set("ADDRESS", format!("{url}?sslmode=verify-full&sslrootcert={}", tls.authority().display()));
    assert_has(
        &site.check(0),
        &[
            "by TLS; certificate and host name are verified",
            "of 200 are in use (max_connections); this worker needs 2, up to 3 more",
            "ok | vacuum | no old snapshot",
            "warning | durability | fsync is off",
        ],
    );

    // Python trusts the system's authorities too, although libpq alone would not.
    site.set("ADDRESS", format!("{url}?sslmode=verify-full"));
    site.set("SSL_CERT_FILE", tls.authority().display().to_string());
    assert_has(&site.check(0), &["ok | connection", "ok | sending tasks"]);

    site.sql("ALTER SYSTEM SET autovacuum = off");
    site.sql("ALTER SYSTEM SET max_prepared_transactions = 1");
    site.sql(&format!("ALTER ROLE \"{}\" CONNECTION LIMIT 4", site.role));
    server.restart();
    let mut psql = site.project.any_command("psql");
    let _report = Process::start(psql.env("PGAPPNAME", "report").args([
        &site.superuser(),
        "-c",
        "SELECT 's3cret', pg_sleep(600)",
    ]));
    let find =
        "SELECT pid FROM pg_stat_activity WHERE application_name = 'report' AND wait_event = 'PgSleep'";
    let pid = eventually(DEADLINE, "the snapshot", || Some(site.sql(find)).filter(|pid| !pid.is_empty()));
    site.sql(old);
    site.set("ADDRESS", &url);
    assert_has(
        &site.check(0),
        &[
            "by TLS, but sslmode=prefer accepts any host",
            "warning | connections | 0 of 4 are in use (the role's connection limit)",
            "warning | vacuum | autovacuum is off",
            &format!(
                "warning | vacuum | the transaction of process {pid} (role celeriac, application 'report') keeps"
            ),
        ],
    );

    site.sql(&format!("SELECT pg_terminate_backend({pid})"));
    site.sql("BEGIN; SELECT txid_current(); PREPARE TRANSACTION 'forgotten'");
    site.sql(old);
    site.sql("CREATE DATABASE latin TEMPLATE template0 ENCODING LATIN1");
    site.set("ADDRESS", url.replace(&site.database, "latin"));
    assert_has(
        &site.check(1),
        &["the prepared transaction 'forgotten'", "warning | encoding | it is LATIN1"],
    );
}

#[test]
fn a_rust_program_loads_the_exported_settings() {
    let mut site = Site::new(postgres());
    // An app that has just moved here still has the setting of its old broker.
    let options =
        "broker_transport_options={'schema': 'shop', 'priority_order': 'lowest_first'}, broker_use_ssl=True";
    site.set("SETUP", format!("app.conf.update({options}, task_routes={{'tasks.add': 'rust'}})"));
    let url = format!("{}?sslmode=prefer", site.project.variables["ADDRESS"]);
    site.set("ADDRESS", &url);
    site.server.script(&site.database, &site.run("postgres migrate --sql", 0));
    site.set("ADDRESS", url.replace('@', &format!("@127.0.0.1:{},", free_port())));
    site.run("export-config", 0);
    let file = std::fs::read_to_string(site.project.folder.join("celeriac.json")).unwrap();
    assert!(!file.contains("s3cret") && file.contains("${CELERIAC_BROKER_PASSWORD}"), "{file}");
    // Another address gets the app's options, but not its hosts.
    let json: Value = serde_json::from_str(&file).unwrap();
    let options = json["url_options"]["broker_url"].as_str().unwrap();
    assert_has(options, &["schema=shop", "priority_order=lowest_first", "sslmode=prefer"]);
    assert!(!options.contains("host"), "{options}");

    let mut hello = site.project.any_command(example_bin("hello"));
    hello.args(["--config", "celeriac.json", "worker", "-l", "info"]);
    assert_has(&Ended::from(hello.output().unwrap()).stderr, &["CELERIAC_BROKER_PASSWORD is not set"]);
    let worker = start(hello.env("CELERIAC_BROKER_PASSWORD", "s3cret"), " ready.");
    assert_eq!(site.project.in_app("print(app.send_task('tasks.add', [2, 3]).get(timeout=60))"), "5");
    assert_eq!(site.sql("SELECT max_priority FROM shop.queue WHERE name = 'rust'"), "254");
    stop(&worker);
}

#[test]
fn the_guide_for_django_works() {
    crate::project::follow_guide("django-postgresql.md", "add total tick welcome");
}
