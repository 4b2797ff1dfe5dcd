//! Follows `docs/guides/move-to-postgresql.md` under load, there and back. Its commands come from that page.

use std::process::Command;

use celeriac_testkit::{Process, Signal, cargo_bin, eventually, postgres, workspace_root};

use crate::project::{DEADLINE, Program, Project, output, start, stop};

const APP: &str = include_str!("apps/moving.py");
const GUIDE: &str = include_str!("../../../docs/guides/move-to-postgresql.md");
/// `celery migrate` would overlook each task of this app.
const ON_REDIS: &str = r#"{"broker_transport_options": {"priority_order": "lowest_first", "global_keyprefix": "shop:",
    "sep": ":", "priority_steps": [0, 1, 2, 3, 4, 5, 6, 7, 8, 9]}}"#;
const ON_RABBITMQ: &str = r#"{"task_queue_max_priority": 9,
    "broker_transport_options": {"priority_order": "highest_first", "confirm_publish": true}}"#;

/// The guide's block of code that has this text.
fn block(text: &str) -> &'static str {
    let found = GUIDE.split("```").skip(1).step_by(2).find(|block| block.contains(text));
    found.unwrap_or_else(|| panic!("the guide lacks {text}")).split_once('\n').unwrap().1
}

fn sorted(lines: impl IntoIterator<Item = impl Into<String>>) -> Vec<String> {
    let mut lines: Vec<_> = lines.into_iter().map(Into::into).collect();
    lines.sort();
    lines
}

/// A broker with its worker and its sender.
struct Side {
    name: &'static str,
    url: String,
    worker: Process,
    sender: Process,
}

struct Move {
    project: Project,
    database: String,
    program: Program,
}

impl Move {
    /// `pause` is the time between a sender's rounds of 13 tasks.
    fn new(project: Project, settings: &str, program: Program, pause: &str) -> Self {
        let package = workspace_root().join("python").display().to_string();
        let project = project.with("SETTINGS", settings).with("PAUSE", pause).with("PYTHONPATH", package);
        Move { project, database: postgres().fresh_database(), program }
    }

    fn python(&self, url: &str, script: &str) -> Command {
        let mut command = self.project.any_command("python");
        command.env("CELERY_BROKER_URL", url).args(["-c", &format!("from proj import *\n{script}")]);
        command
    }

    /// Steps 2 and 3.
    fn begin(&self, name: &'static str, url: &str) -> Side {
        let mut command =
            self.project.line(self.program, &format!("worker -l info -c 2 -n {name}@h --without-mingle"));
        command.envs((self.program == Program::Celery).then_some(("CELERIAC_LIMITS_URL", "false")));
        let worker = start(command.env("CELERY_BROKER_URL", url), " ready.");
        let sender = start(&self.python(url, &format!("send_steadily('{name}')")), "sending");
        Side { name, url: url.to_owned(), worker, sender }
    }

    fn stop_sender(&self, side: &Side) {
        self.project.release(side.name);
        assert!(side.sender.wait(DEADLINE).success(), "{}", side.sender.log());
    }

    /// Step 4, while the new side goes on.
    fn finish(&self, old: &Side, new: &Side) {
        let name = old.name;
        let run = |text| {
            // With a destination, a command ends at the answer.
            let script = block(text)
                .replace("revoked --timeout 10", &format!("revoked --timeout 100 -d {name}@h"))
                .replace("revoke --timeout 10", &format!("revoke --timeout 100 -d {}@h", new.name));
            let mut shell = self.project.any_command("sh");
            shell
                .env("FOLDER", cargo_bin("celeriac").parent().unwrap())
                .envs([("OLD", &old.url), ("NEW", &new.url)]);
            output(shell.args(["-ec", &format!("PATH=$FOLDER:$PATH\n{script}")]))
        };
        let revoke =
            format!("work.apply_async(['revoked'], task_id='{name}-revoked', countdown=400000).revoke()");
        output(&self.python(&old.url, &revoke));
        old.worker.wait_for_line("Tasks flagged as revoked", DEADLINE);
        run("inspect revoked");

        self.fill_limit_store(old);
        self.stop_sender(old);
        old.worker.signal(Signal::TERM);
        old.worker.wait_for_line("Warm shutdown", DEADLINE);
        self.project.release(&format!("{name}-gate"));
        assert!(old.worker.wait(DEADLINE).success(), "{}", old.worker.log());
        for warning in ["priority_order has", "priority_order=", "not stated", "confirm_publish"] {
            assert!(!old.worker.log().contains(warning), "{}", old.worker.log());
        }
        // However fast the worker was, each kind of call is left.
        output(&self.python(&old.url, &format!("for number in range(4): send('{name}-late', number)")));

        if old.url.starts_with("postgres") {
            postgres().sql(&self.database, block("UPDATE"));
        }
        run("celeriac.postgres.move");
        run("limits return");
    }

    /// One call holds the only permit until the old worker stops.
    fn fill_limit_store(&self, Side { name, url, .. }: &Side) {
        let call =
            format!("limited.delay('{name} gate', 'gate', '{name}-gate'); note('sent', '{name} gate')");
        output(&self.python(url, &call));
        let has_begun = || self.project.notes("ran").contains(&format!("{name} gate")).then_some(());
        eventually(DEADLINE, "the gate", has_begun);
        let label = format!("'{name} stored'");
        output(&self.python(
            url,
            &format!(
                "limited.apply_async([{label}, 'gate'], task_id='{name}-stored'); note('sent', {label})"
            ),
        ));
        if self.program == Program::Celeriac {
            let mut show = self.project.line(Program::Celeriac, "limits show gate");
            show.env("CELERY_BROKER_URL", url);
            eventually(DEADLINE, "a task in the store", || {
                output(&show).contains(&format!("{name}-stored")).then_some(())
            });
        }
    }

    fn there(&self) -> Side {
        let old = self.begin("old", &self.project.broker);
        let new = self.begin("new", &postgres().url(&self.database));
        self.finish(&old, &new);
        self.assert_order_of_far_rows();
        new
    }

    fn there_and_back(&self) {
        let new = self.there();
        let back = self.begin("back", &self.project.broker);
        self.finish(&new, &back);
        let left = GUIDE.split('`').find(|code| code.starts_with("SELECT")).unwrap();
        assert_eq!(postgres().sql(&self.database, left), "");
        self.end(&back, || output(&self.python(&back.url, "print_scheduled()")));
    }

    /// Each task has run once, and none early. Each far countdown waits once, unless it is revoked.
    fn end(&self, last: &Side, countdowns: impl Fn() -> String) {
        self.stop_sender(last);
        let (sent, far) = (sorted(self.project.notes("sent")), sorted(self.project.notes("far")));
        self.project.wait_for_notes("ran", sent.len());
        assert_eq!(sorted(countdowns().lines()), far);
        stop(&last.worker);
        assert_eq!(sorted(self.project.notes("ran")), sent);
    }

    /// A call's number is its priority. Those that have moved and those that were sent there have one order.
    fn assert_order_of_far_rows(&self) {
        let sql = "SELECT string_agg(right(task_id, 1), '' ORDER BY priority DESC) FROM celeriac.message \
                   WHERE task_id ~ '^(old-late|new)[12]$'";
        let order = if self.project.broker.starts_with("redis") { "1122" } else { "2211" };
        assert_eq!(postgres().sql(&self.database, sql), order);
    }
}

#[test]
fn from_rabbitmq() {
    Move::new(Project::on_rabbitmq(APP), ON_RABBITMQ, Program::Celeriac, "0.1").there_and_back();
}

#[test]
fn from_redis() {
    Move::new(Project::on_redis(APP), ON_REDIS, Program::Celeriac, "0.1").there_and_back();
}

#[test]
fn a_scheduler_goes_on_from_the_last_runs_on_the_other_broker() {
    let Move { project, database, .. } = Move::new(Project::on_redis(APP), ON_REDIS, Program::Celeriac, "");
    let hourly_runs =
        [project.broker.clone(), postgres().url(&database), project.broker.clone()].map(|url| {
            let mut command = project.line(Program::Celeriac, "beat -l info -s schedule");
            let scheduler = start(command.env("CELERY_BROKER_URL", url), "Sending due task often");
            stop(&scheduler);
            scheduler.log().matches("Sending due task hourly").count()
        });
    assert_eq!(hourly_runs, [1, 0, 0]);
}

#[test]
fn with_celerys_workers() {
    Move::new(Project::on_redis(APP), ON_REDIS, Program::Celery, "0.3").there_and_back();
    Move::new(Project::on_rabbitmq(APP), ON_RABBITMQ, Program::Celery, "0.3").there_and_back();
}

#[test]
fn no_task_is_lost_on_the_way_from_redis() {
    let moving = Move::new(Project::on_redis(APP), ON_REDIS, Program::Celeriac, "1");
    let sql = "SELECT task_id || ' ' || queue || ' ' || 9 - priority || ' ' || floor(extract(epoch FROM due_at)) \
                   FROM celeriac.message WHERE due_at > now() + '1 day'";
    moving.end(&moving.there(), || postgres().sql(&moving.database, sql));
}
