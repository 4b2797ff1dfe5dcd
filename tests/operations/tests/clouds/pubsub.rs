//! Workers and clients of celeriac and of Celery on one emulator of Pub/Sub, and the ways to reach the service.

use std::process::Command;
use std::time::Instant;

use celeriac_testkit::{Process, Pubsub, Python, Signal, Tls, eventually};

use crate::project::{DEADLINE, Program, Project};

const REVOKED: &str = "a-revoked-id";

/// A project whose processes all use the emulator.
struct Emulated {
    project: Project,
    port: u16,
}

impl Emulated {
    fn new() -> Option<Self> {
        let emulator = celeriac_testkit::pubsub()?;
        let mut project = Project::on_redis(include_str!("../apps/pubsub_app.py"));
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

    assert_eq!(site.python(include_str!("../apps/pubsub_cluster.py")), "rust@test python@test rust@test");
    eventually(DEADLINE, "gossip finds both other workers", || {
        let roster = site.celeriac("inspect -t 100 -d rust@test cluster");
        (roster.contains("python@test") && roster.contains("late@test")).then_some(())
    });
}

#[test]
fn a_task_outlives_its_deadline() {
    let Some(site) = Emulated::new() else { return };
    let worker = site.worker(Program::Celeriac, "-n rust@test --prefetch-multiplier 1");
    site.python(include_str!("../apps/pubsub_lease.py"));
    worker.wait_for_line("Pub/Sub: deleting message", DEADLINE);
}

#[test]
fn workers_and_commands_leave_only_the_task_queue_behind() {
    let Some(site) = Emulated::new() else { return };
    let worker = site.worker(Program::Celeriac, "-n rust@test");
    assert!(site.celeriac("inspect -t 100 -d rust@test ping").contains("pong"));
    worker.signal(Signal::TERM);
    output(&worker);
    let checked = site.celeriac("check --timeout 60 -Q celery,other");
    for line in ["queue celery: found", "queue other: not found"] {
        assert!(checked.contains(line), "{checked}");
    }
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

/// A mock of Pub/Sub with TLS, of Google's token servers and of a proxy.
struct Secured {
    project: Project,
    tls: Tls,
    mock: Process,
    service: String,
    /// The address of the token servers and of the proxy.
    web: String,
}

impl Secured {
    fn start() -> Self {
        let (project, tls) = (Project::on_redis(""), Tls::generate());
        let mut mock = project.any_command("python");
        mock.args(["-c", include_str!("../apps/pubsub_credentials.py")])
            .arg(tls.key())
            .arg(tls.certificate());
        let mock = Process::start(&mock);
        let line = mock.wait_for_line("localhost:", DEADLINE);
        let (service, web) = line.trim().split_once(' ').unwrap();
        Secured { service: service.to_owned(), web: web.to_owned(), project, tls, mock }
    }

    /// Runs a command, which the mock refuses. `variables` has the form `NAME=VALUE NAME=VALUE`.
    fn failure(&self, mut command: Command, variables: &str) -> String {
        command.env_remove("PUBSUB_EMULATOR_HOST").env_remove("GOOGLE_CLOUD_QUOTA_PROJECT");
        command.env("GOOGLE_APPLICATION_CREDENTIALS", "account.json").env("CLOUDSDK_CONFIG", "missing");
        command.env("GCE_METADATA_HOST", &self.web).env("PATH", self.path());
        command.env("GRPC_DEFAULT_SSL_ROOTS_FILE_PATH", self.tls.authority());
        let process =
            Process::start(command.envs(variables.split(' ').filter_map(|one| one.split_once('='))));
        assert!(!process.wait(DEADLINE).success());
        process.log()
    }

    /// Finds the mock's `gcloud` first.
    fn path(&self) -> String {
        format!("{}:{}", self.project.dir.path().display(), std::env::var("PATH").unwrap())
    }

    fn expect(&self, options: &str, variables: &str, expected: &str) {
        let url = format!("gcpubsub://projects/shop?api_endpoint={}{options}", self.service);
        let log = self.failure(self.project.command(Program::Celeriac, &["-b", &url, "status"]), variables);
        assert!(log.contains(expected), "{variables}: {log}\n{}", self.mock.log());
    }

    fn tunnels(&self) -> Vec<String> {
        self.mock.stdout().lines().skip(1).map(str::to_owned).collect()
    }
}

#[test]
fn each_kind_of_credentials_authenticates_calls() {
    let site = Secured::start();
    let no_metadata = format!(" GCE_METADATA_HOST={}/missing", site.web);
    for (file, expected) in [
        ("account.json", "no role for signed-by-worker@example.test, paid by None"),
        ("user.json GOOGLE_CLOUD_QUOTA_PROJECT=other", "no role for refreshed-ann, paid by other"),
        ("federation.json", "no role for exchanged-pod, paid by pool"),
        ("federated-account.json", "no role for impersonated-by-exchanged-pod"),
        ("impersonation.json", "no role for impersonated-by-refreshed-ann"),
        (" CLOUDSDK_CONFIG=login", "no role for refreshed-bob, paid by billing"),
        ("", "no role for metadata"),
        (&no_metadata, "no role for printed"),
        ("missing.json", "application default credentials: missing.json: No such file"),
        ("unknown.json", "credentials of the type 'password' are not supported"),
    ] {
        site.expect("", &format!("GOOGLE_APPLICATION_CREDENTIALS={file}"), expected);
    }
    site.expect("&credentials_file=user.json", "", "no role for refreshed-ann");
}

#[test]
fn a_revoked_token_is_replaced_although_a_renewal_fails() {
    Secured::start().expect("&credentials_file=revoked.json", "", "no role for token-3");
}

#[test]
fn a_file_of_authorities_replaces_those_of_the_system() {
    let (site, stranger) = (Secured::start(), Tls::generate());
    let (right, wrong) = (site.tls.authority(), stranger.authority());
    let missing = "missing.pem".into();
    for (system, file, expected) in [
        (&wrong, &right, "no role for"),
        (&right, &wrong, "invalid peer certificate"),
        (&right, &missing, "no role for"),
        (&wrong, &missing, "invalid peer certificate"),
    ] {
        let variables =
            format!("SSL_CERT_FILE={} GRPC_DEFAULT_SSL_ROOTS_FILE_PATH={}", system.display(), file.display());
        site.expect("", &variables, expected);
    }
    let no_authorities = "SSL_CERT_FILE=/dev/null SSL_CERT_DIR=login";
    site.expect("&credentials_file=user.json", no_authorities, "No CA certificates");
}

#[test]
fn the_proxy_is_chosen_as_by_the_grpc_library_of_python() {
    let site = Secured::start();
    let script = "import grpc, sys\n\
        grpc.secure_channel(sys.argv[1], grpc.ssl_channel_credentials()).unary_unary('/any/call')(b'')";
    for (variables, caller) in [
        ("https_proxy=http://WEB", Some("None")),
        ("http_proxy=http://ann:p%40ss@WEB", Some("Basic YW5uOnBAc3M=")),
        ("grpc_proxy=http://a:b@WEB https_proxy=http://WEB", Some("Basic YTpi")),
        ("grpc_proxy= https_proxy=http://WEB", None),
        ("HTTPS_PROXY=http://WEB", None),
        ("https_proxy=WEB", None),
        ("https_proxy=http://WEB no_proxy=example.test,.localhost", None),
        ("https_proxy=http://WEB no_proxy=*,host", Some("None")),
        ("https_proxy=http://WEB no_proxy=localhost no_grpc_proxy=example.test", Some("None")),
    ] {
        let (variables, before) = (variables.replace("WEB", &site.web), site.tunnels().len());
        site.expect("", &variables, "no role for signed-by-worker");
        let mut python = site.project.any_command(Python::find().command().get_program());
        python.args(["-c", script, &site.service]);
        assert!(site.failure(python, &variables).contains("no role for"), "{variables}");
        let tunnel = caller.map(|caller| format!("tunnel to {} for {caller}", site.service));
        let expected: Vec<_> = [tunnel.clone(), tunnel].into_iter().flatten().collect();
        assert_eq!(site.tunnels()[before..], expected, "{variables}");
    }
    let options =
        format!("&grpc_proxy=http://{}&ssl_roots_file={}", site.web, site.tls.authority().display());
    let before = site.tunnels().len();
    site.expect(&options, "grpc_proxy= GRPC_DEFAULT_SSL_ROOTS_FILE_PATH=", "no role for");
    assert_eq!(site.tunnels().len(), before + 1);
}
