//! A setup of TLS works with the worker if it works with a sender that imports `celeriac`, and is refused otherwise.

use celeriac_testkit::{Process, Tls, eventually, workspace_root};

use crate::project::{DEADLINE, Program, Project};

const APP: &str = include_str!("apps/tls.py");
const DEFAULT_AUTHORITY: &str = "SSL_CERT_FILE counts too";
const WORKER: [&str; 8] =
    ["-A", "proj", "worker", "-l", "info", "-Psolo", "--without-mingle", "--without-gossip"];

/// `weak` is a setup that lacks a setting, and `remedy` is what the worker and `check` have to say about it.
fn compare(project: &Project, weak: &str, remedy: &str) {
    let tls = Tls::generate();
    tls.add_variants();
    let mut sender = project.any_command("python");
    sender.arg("proj.py").env("PYTHONPATH", workspace_root().join("python"));
    let front = Process::start(sender.env("CERTIFICATES", tls.path("")));
    front.wait_for_line("listening", DEADLINE);
    let lines = front.stdout();
    let setups: Vec<(String, String, bool, bool)> =
        lines.lines().filter_map(|line| serde_json::from_str(line).ok()).collect();
    assert!(setups.len() > 10 && setups.iter().any(|setup| setup.0 == weak), "{}", front.log());
    for (name, url, should_work, celery) in setups {
        let start = |args: &[&str], transport_options: &str| {
            let mut command = project.command(Program::Celeriac, args);
            command.env("CERTIFICATES", tls.path("")).env("SETUP", &name).env("SETUP_URL", &url);
            Process::start(command.env("TRANSPORT_OPTIONS", transport_options))
        };
        let worker = start(&WORKER, "{}");
        let works = eventually(DEADLINE, &name, || {
            let log = worker.log();
            let is_refused = ["certificate verify failed", "handshake"].iter().any(|text| log.contains(text));
            assert!(is_refused || worker.exit_status().is_none() || worker.log() != log, "{name}: {log}");
            (is_refused || log.contains(" ready.")).then_some(!is_refused)
        });
        assert_eq!((celery, works), (should_work, should_work), "{name}: {}", worker.log());
        if name == weak {
            worker.wait_for_line(remedy, DEADLINE);
            start(&["-A", "proj", "check", "--timeout", "60"], "{}").wait_for_line(remedy, DEADLINE);
        }
        if name == "no options" {
            worker.wait_for_line("ssl_cert_reqs=none", DEADLINE);
            start(&["-A", "proj", "check", "--timeout", "60"], "{}")
                .wait_for_line("ssl_cert_reqs=none", DEADLINE);
        }
        if name == DEFAULT_AUTHORITY {
            start(&WORKER, r#"{"trust_default_authorities": false}"#)
                .wait_for_line("certificate verify failed", DEADLINE);
        }
    }
}

#[test]
fn rabbitmq_is_verified_unless_the_app_says_otherwise() {
    compare(&Project::on_rabbitmq(APP), "no host is named", "server_hostname to its name");
}

#[test]
fn redis_is_verified_unless_the_app_says_otherwise() {
    compare(&Project::on_redis(APP), DEFAULT_AUTHORITY, "trust_default_authorities=False");
}
