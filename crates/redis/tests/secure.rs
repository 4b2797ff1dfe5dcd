//! TLS, Unix sockets, and users with as few permissions as possible.

use celeriac_broker::{Error, Transport};
use celeriac_redis::doctor::Doctor;
use celeriac_testkit::{Redis, Tls, free_port};

use crate::refusals::ping_pong;
use crate::support::*;

/// This page lists the permissions.
const DOCS: &str = include_str!("../../../docs/brokers/redis.md");
const SOURCES: &[&str] = &[
    include_str!("../src/client.rs"),
    include_str!("../src/connection/bindings.rs"),
    include_str!("../src/leases.rs"),
    include_str!("../src/leases/large.rs"),
    include_str!("../src/owner/reaper.rs"),
];

/// The permissions of a worker, as `ACL SETUSER` takes them.
pub fn rules() -> Vec<&'static str> {
    let block = DOCS.split("```").find(|block| block.trim_start().starts_with("ACL SETUSER"));
    let words =
        block.expect("the rules in docs/brokers/redis.md").split_whitespace().filter(|word| *word != "\\");
    words.skip(5).collect()
}

/// Creates a user with these permissions and no others.
pub fn let_in(server: &Redis, user: &str) {
    let_in_with(server, user, &rules());
}

fn let_in_with(server: &Redis, user: &str, rules: &[&str]) {
    server.cli(&[&["ACL", "SETUSER", user, "reset", "on", ">word"][..], rules].concat());
}

/// The additional permissions for the doctor.
fn rules_of_the_doctor() -> Vec<&'static str> {
    let (_, rest) =
        DOCS.split_once("For `celeriac redis doctor` also `").expect("its rules in docs/brokers/redis.md");
    rest.split('`').next().unwrap().split_whitespace().collect()
}

/// With the documented permissions the doctor finds and repairs everything. Without the last three it only skips the
/// server's settings.
#[tokio::test]
async fn the_doctor_needs_few_rights() {
    let server = Redis::start();
    let url = server.url(0).replace("redis://", "redis://doctor:word@");
    let doctors = rules_of_the_doctor();
    let ghost = "celeriac-00000000000000000000000000000000";
    for without in [0, 3] {
        let all = [&rules()[..], &doctors[..doctors.len() - without]].concat();
        let_in_with(&server, "doctor", &all);
        for words in [
            &["FLUSHDB"][..],
            &["CONFIG", "SET", "timeout", "60"],
            &["SADD", &format!("celeriac.owner.{ghost}"), "x"],
            &["HSET", "unacked", "timeless", r#"[{"body": ""}, "", "q"]"#],
            &["SADD", "_kombu.binding.celery.pidbox", "\x06\x16\x06\x16py@test.celery.pidbox"],
            &["LPUSH", "q", "m"],
        ] {
            server.cli(words);
        }
        let doctor = Doctor::open(&transport(&url)).await.unwrap();
        let report = doctor.examine().await.unwrap();
        assert_eq!((report.findings.len(), report.alone), if without == 0 { (4, true) } else { (2, false) });
        assert_eq!(report.queues.iter().map(|queue| &*queue.name).collect::<Vec<_>>(), ["q"]);
        let done = doctor.mend(&report).await.unwrap();
        assert_eq!(done.len(), if without == 0 { 3 } else { 2 }, "{done:?}");
        doctor.close().await;
        assert_eq!(ask(&server, "0", &["EXISTS", &format!("celeriac.owner.{ghost}")]), "0");
    }
}

/// Every command in the source is among the documented permissions. The conformance suite runs with these
/// permissions, which shows that they suffice.
#[test]
fn the_rules_have_every_command() {
    let lua = std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/src/lua")).unwrap();
    let lua = lua.map(|file| file.unwrap().path()).filter(|path| !path.ends_with("doctor.lua"));
    let lua: Vec<_> = lua.map(|path| std::fs::read_to_string(path).unwrap()).collect();
    let scripted = lua.iter().flat_map(|text| text.split("call('").skip(1));
    let asked = SOURCES.iter().flat_map(|text| text.split("arg(\"").skip(1));
    let rules = rules();
    let mut known = 0;
    for text in scripted.chain(asked) {
        let command = text.split(['\'', '"']).next().unwrap();
        if command.chars().all(|letter| letter.is_ascii_uppercase()) && !ARGUMENTS.contains(&command) {
            let rule = format!("+{}", command.to_lowercase());
            assert!(
                rules.contains(&rule.as_str()),
                "{command} is not among the rules in docs/brokers/redis.md"
            );
            known += 1;
        }
    }
    assert!(known > 50, "{known}");
}

/// Words that are arguments and not commands, and `CLIENT`, whose subcommands have permissions of their own.
const ARGUMENTS: [&str; 13] = [
    "CLIENT",
    "COUNT",
    "LIMIT",
    "MATCH",
    "NOLOOP",
    "NX",
    "ON",
    "PX",
    "SCORES",
    "SETNAME",
    "TRACKING",
    "WITHSCORES",
    "XX",
];

/// The server also demands certificates of its clients.
#[tokio::test]
async fn tls_verifies_both_sides() {
    let (tls, stranger) = (Tls::generate(), Tls::generate());
    let text = |path: std::path::PathBuf| path.to_str().unwrap().to_owned();
    let port = free_port().to_string();
    let [certificate, key, authority] = [tls.certificate(), tls.key(), tls.authority()].map(text);
    let _server = Redis::start_with(&[
        "--tls-port",
        &port,
        "--tls-cert-file",
        &certificate,
        "--tls-key-file",
        &key,
        "--tls-ca-cert-file",
        &authority,
        "--tls-auth-clients",
        "yes",
    ]);
    let (own, own_key) = tls.client("worker");
    let shown = format!("ssl_certfile={}&ssl_keyfile={}", text(own), text(own_key));
    let url = |parameters: &str| format!("rediss://localhost:{port}/0?{parameters}");
    ping_pong(&url(&format!("{shown}&ssl_ca_certs={authority}"))).await;
    ping_pong(&url(&format!("{shown}&ssl_cert_reqs=none"))).await;

    let strange = text(stranger.authority());
    for (parameters, reason) in [
        (format!("{shown}&ssl_ca_certs={strange}"), "certificate"),
        (format!("ssl_ca_certs={authority}"), "ertificate"),
        (shown, "certificate"),
    ] {
        let error = transport(&url(&parameters)).connect().await.err().expect("a refusal");
        assert!(
            matches!(error, Error::Connect { .. }) && error.to_string().contains(reason),
            "{parameters}: {error}"
        );
    }
    // An invalid file is an error of the URL, before anybody connects.
    for parameters in ["ssl_ca_certs=/none.pem", "ssl_certfile=/none.pem", "ssl_cert_reqs=maybe"] {
        let error = url(parameters).parse::<celeriac_redis::RedisTransport>().unwrap_err().to_string();
        assert!(error.contains("ssl_"), "{error}");
    }
}

#[tokio::test]
async fn unix_sockets_work() {
    let server = Redis::start();
    let socket = server.socket();
    for scheme in ["redis+socket", "unix"] {
        ping_pong(&format!("{scheme}://{}?virtual_host=3", socket.display())).await;
    }
    assert_eq!(ask(&server, "3", &["EXISTS", "celeriac.queues"]), "1");
}
