//! Workers and clients of celeriac and of Celery on one emulator of Pub/Sub.

use std::process::Command;
use std::time::Instant;

use celeriac_testkit::{Process, Pubsub, Signal, Tls, eventually};

use crate::project::{DEADLINE, Program, Project};

const REVOKED: &str = "a-revoked-id";

/// A project whose processes all use the emulator.
struct Emulated {
    project: Project,
    port: u16,
}

impl Emulated {
    fn new() -> Option<Self> {
        let emulator = Pubsub::shared()?;
        let mut project = Project::on_redis(include_str!("apps/pubsub_app.py"));
        project.broker = emulator.fresh_url();
        Some(Emulated { project, port: emulator.port() })
    }

    fn start(&self, command: &mut Command) -> Process {
        Process::start(command.envs(Pubsub::env(self.port)))
    }

    fn program(&self, program: Program, args: &str) -> Process {
        self.start(self.project.command(program, &["-A", "proj"]).args(args.split(' ')))
    }

    fn worker(&self, program: Program, options: &str) -> Process {
        let worker = self.program(program, &format!("worker -l debug -c 1 -E {options}"));
        worker.wait_for_line(" ready.", DEADLINE);
        worker
    }

    /// Starts workers until one hears `neighbour`: on a busy machine the answer may miss mingle's time limit.
    fn mingled(&self, options: &str, neighbour: &str) -> Process {
        eventually(DEADLINE, "an answer to mingle", || {
            let (worker, started) = (self.worker(Program::Celeriac, options), Instant::now());
            let has_heard = || worker.log().contains(&format!("mingle: processing reply from {neighbour}"));
            eventually(DEADLINE, "the end of mingle", || {
                (has_heard() || started.elapsed().as_secs() > 10).then_some(())
            });
            if has_heard() {
                return Some(worker);
            }
            worker.signal(Signal::TERM);
            worker.wait(DEADLINE);
            None
        })
    }

    fn celeriac(&self, args: &str) -> String {
        output(&self.program(Program::Celeriac, args))
    }

    fn python(&self, script: &str) -> String {
        output(&self.start(self.project.any_command("python").args(["-c", script, REVOKED])))
    }
}

fn output(process: &Process) -> String {
    assert!(process.wait(DEADLINE).success(), "{}", process.log());
    process.stdout().trim_end().to_owned()
}

#[test]
fn a_mixed_cluster_shares_tasks_events_and_remote_control() {
    let Some(site) = Emulated::new() else { return };
    let _python = site.worker(Program::Celery, "-n python@test -Q python");
    assert!(
        site.celeriac(&format!("control -t 100 -d python@test revoke {REVOKED}"))
            .contains("flagged as revoked")
    );
    let _rust = site.mingled("-n rust@test -Q rust.jobs", "python@test");
    let _late = site.mingled("-n late@test", "rust@test");

    assert_eq!(site.python(include_str!("apps/pubsub_cluster.py")), "rust@test python@test rust@test");
    eventually(DEADLINE, "gossip finds both other workers", || {
        let roster = site.celeriac("inspect -t 100 -d rust@test cluster");
        (roster.contains("python@test") && roster.contains("late@test")).then_some(())
    });
}

#[test]
fn a_task_outlives_its_deadline() {
    let Some(site) = Emulated::new() else { return };
    let worker = site.worker(Program::Celeriac, "-n rust@test --prefetch-multiplier 1");
    site.python(include_str!("apps/pubsub_lease.py"));
    worker.wait_for_line("Pub/Sub: deleting message", DEADLINE);
}

#[test]
fn workers_and_commands_leave_only_the_task_queue_behind() {
    let Some(site) = Emulated::new() else { return };
    let worker = site.worker(Program::Celeriac, "-n rust@test");
    assert!(site.celeriac("inspect -t 100 -d rust@test ping").contains("pong"));
    worker.signal(Signal::TERM);
    output(&worker);
    let project = site.project.broker.trim_start_matches("gcpubsub://");
    let left = site.python(&format!(
        "from google.cloud.pubsub_v1 import SubscriberClient\n\
         for one in SubscriberClient().list_subscriptions(project='{project}'):\n \
         print(one.name, one.filter, one.ack_deadline_seconds)"
    ));
    assert_eq!(left, format!("{project}/subscriptions/shop-celery attributes.routing_key=\"celery\" 10"));
}

#[test]
fn an_app_may_name_the_emulator_while_it_is_imported() {
    let Some(site) = Emulated::new() else { return };
    let variable = format!("os.environ['PUBSUB_EMULATOR_HOST'] = '127.0.0.1:{}'", site.port);
    site.project.dir.write("late.py", format!("import os\n{variable}\nfrom proj import app"));
    let mut command =
        site.project.command(Program::Celeriac, &["-A", "late", "worker", "-l", "info", "-n", "late@test"]);
    let worker = Process::start(command.envs(Pubsub::env(site.port)).env_remove("PUBSUB_EMULATOR_HOST"));
    worker.wait_for_line(" ready.", DEADLINE);
    assert_eq!(site.python("from proj import visit\nprint(*visit.delay([]).get(100))"), "late@test");
}

#[test]
fn the_key_of_a_service_account_authenticates_calls_over_tls() {
    let (mut project, tls) = (Project::on_redis(""), Tls::generate());
    let mut mock = project.any_command("python");
    mock.args(["-c", include_str!("apps/pubsub_credentials.py")]).arg(tls.key()).arg(tls.certificate());
    let mock = Process::start(&mock);
    let host = mock.wait_for_line("localhost:", DEADLINE);
    project.broker = format!("gcpubsub://projects/shop?api_endpoint={}", host.trim());
    let failure = |credentials: &str, options: &str, trusted: &Tls| {
        let url = project.broker.clone() + options;
        let mut command = project.command(Program::Celeriac, &["-b", &url, "status"]);
        command.env("GOOGLE_APPLICATION_CREDENTIALS", credentials).env_remove("PUBSUB_EMULATOR_HOST");
        let process = Process::start(command.env("SSL_CERT_FILE", trusted.authority()));
        assert!(!process.wait(DEADLINE).success());
        process.log()
    };
    for (log, expected) in [
        (failure("account.json", "", &tls), "no role for Bearer worker@example.test/pubsub"),
        (failure("account.json", "", &Tls::generate()), "invalid peer certificate"),
        (failure("missing.json", "&credentials_file=account.json", &tls), "no role for Bearer worker@"),
        (failure("missing.json", "", &tls), "application default credentials"),
    ] {
        assert!(log.contains(expected), "{log}\n{}", mock.log());
    }
}
