//! Amazon SQS as the broker, on moto's server.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::process::Command;

use celeriac_testkit::{Moto, Process, Redis, Signal, Tls, eventually, example_bin};
use serde_json::{Value, json};

use crate::project::{DEADLINE, Program, Project, output, start};

/// A project whose programs send all their requests for AWS to a server of its own.
struct OnSqs {
    project: Project,
    moto: Moto,
}

impl OnSqs {
    fn new(settings: &str) -> Self {
        let (mut project, moto) = (Project::on_redis(include_str!("../apps/on_sqs.py")), Moto::start());
        project.broker = moto.url();
        project.variables.extend(moto.env());
        project.dir.write("settings.py", settings);
        OnSqs { project, moto }
    }

    fn command(&self, program: Program, line: &str) -> Command {
        self.project.command(program, &line.split(' ').collect::<Vec<_>>())
    }

    /// The example `hello`, a Rust program.
    fn hello(&self, options: &str, line: &str) -> Command {
        let common = "queue_name_prefix=shop.&wait_time_seconds=1&client-config.read_timeout=100";
        let url = format!("{}?{common}&{options}", self.project.broker);
        let mut command = self.project.any_command(example_bin("hello"));
        command.args(["-b", &url]).args(line.split(' '));
        command
    }

    fn worker(&self, program: Program, name: &str) -> Process {
        start(
            &self.command(program, &format!("-A proj worker -l info -c 1 --prefetch-multiplier 1 -n {name}")),
            " ready.",
        )
    }

    /// The lines that tasks have recorded, once there are at least `count`.
    fn runs(&self, count: usize) -> Vec<String> {
        eventually(DEADLINE, "the runs of tasks", || {
            let runs = std::fs::read_to_string(self.project.dir.path().join("runs")).ok()?;
            Some(runs.lines().map(str::to_owned).collect::<Vec<_>>()).filter(|runs| runs.len() >= count)
        })
    }
}

fn failure(command: &Command) -> String {
    let process = Process::start(command);
    assert_eq!(process.wait(DEADLINE).code(), Some(1), "{}", process.log());
    process.log()
}

/// Starts a server that gives every request the same answer, and returns its port.
fn serve(status: u16, body: &'static str) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    std::thread::spawn(move || {
        for mut socket in listener.incoming().flatten() {
            let _ = BufReader::new(&socket).lines().map_while(Result::ok).find(String::is_empty);
            let _ = write!(socket, "HTTP/1.1 {status} X\r\nconnection: close\r\n\r\n{body}");
        }
    });
    port
}

#[test]
fn celery_and_celeriac_share_a_queue() {
    let site = OnSqs::new("");
    let _theirs = site.worker(Program::Celery, "theirs@h");
    let id = output(&site.hello("", "call tasks.add --args [103,1] --exchange celery --routing-key celery"));
    assert_eq!(site.project.in_app(&format!("print(app.AsyncResult('{id}').get(100))")), "104");
    let id = output(&site.hello("", "call tasks.add --args [100,1]"));
    assert_eq!(site.project.in_app(&format!("print(app.AsyncResult('{id}').get(100)); hold.delay()")), "101");
    site.runs(3);

    // Celery's worker is busy, so ours gets these.
    let ours = site.worker(Program::Celeriac, "ours@h");
    assert!(ours.log().contains("events, remote control, mingle and gossip are off"), "{}", ours.log());
    let shown = site.project.in_app(
        "print(retries.delay().get(100), (add.s(101, 1) | add.s(1))().get(100))\n\
         open('release', 'w')\n\
         print(sum(result.get(100) for result in [add.delay(x, 0) for x in range(100)]))",
    );
    assert_eq!(shown, "again 103\n4950");
    let mut numbers: Vec<u32> = site.runs(105).iter().filter_map(|run| run.parse().ok()).collect();
    numbers.sort_unstable();
    assert_eq!(numbers, (0..104).collect::<Vec<_>>());
    ours.signal(Signal::TERM);
    assert!(ours.wait(DEADLINE).success(), "{}", ours.log());
    let ping = Process::start(&site.hello("", "inspect ping"));
    assert_eq!(ping.wait(DEADLINE).code(), Some(69));
    assert!(ping.log().contains("need a second broker (celeriac_control_url)"));
}

#[test]
fn short_tasks_raise_only_an_adaptive_prefetch_count() {
    for (options, is_raised) in [
        ("-c 1", false),
        ("-c 1 -- celeriac_delivery=adaptive", true),
        ("-c 1 --prefetch-multiplier 4 -- celeriac_delivery=adaptive", false),
    ] {
        let site = OnSqs::new("conf.task_ignore_result = True");
        site.project.in_app("for x in range(150): add.delay(x, 0)");
        let line = format!("-A proj worker -l info {options}");
        let worker = start(&site.command(Program::Celeriac, &line), " ready.");
        site.runs(150);
        let (mut held, mut most) = (0, 0);
        for line in worker.log().lines() {
            held += i32::from(line.ends_with("] received")) - i32::from(line.contains("] succeeded"));
            most = most.max(held);
        }
        // One request receives up to ten messages.
        assert_eq!(most >= 10, is_raised, "{options}: {most}");
    }
}

#[test]
fn check_counts_messages_and_neither_receives_nor_creates() {
    let site = OnSqs::new("");
    site.project.in_app("add.delay(1, 2)");
    let before = site.moto.requests();
    let shown = output(&site.command(Program::Celeriac, "-A proj check --timeout 60 -Q celery,other"));
    for line in ["queue celery: 1 message waiting", "queue other: not found", "broadcasts: "] {
        assert!(shown.contains(line), "{shown}");
    }
    let mut made = site.moto.requests();
    made.retain(|action, count| before.get(action) != Some(count));
    assert!(made.keys().all(|action| action.starts_with("Get") || action.starts_with("List")), "{made:?}");
}

#[test]
fn an_unknown_task_stays_in_its_queue_if_it_does_with_celery() {
    let outcomes = [Program::Celery, Program::Celeriac].map(|program| {
        let site = OnSqs::new("options['visibility_timeout'] = 600; conf.celeriac_wait_for_unknown = 0");
        let worker = site.worker(program, "old@h");
        site.project.in_app("app.send_task('tasks.new'); add.delay(1, 2)");
        worker.wait_for_line("unregistered task", DEADLINE);
        site.runs(1);
        crate::project::stop(&worker);
        site.moto.boto(
            "url = sqs.get_queue_url(QueueName='shop-celery')['QueueUrl']
found = sqs.get_queue_attributes(QueueUrl=url, AttributeNames=['All'])['Attributes']
print(sum(int(found['ApproximateNumberOfMessages' + kind]) for kind in ('', 'NotVisible')))",
        )
    });
    assert_eq!(outcomes[0], outcomes[1]);
}

#[test]
fn a_task_stays_hidden_while_it_runs_and_returns_when_its_worker_dies() {
    let site = OnSqs::new("options['visibility_timeout'] = 15");
    let names = ["first@h", "second@h"];
    let workers = names.map(|name| site.worker(Program::Celeriac, name));
    site.project.in_app("hold.delay()");
    let busy = usize::from(site.runs(1)[0] == names[1]);
    // Extensions are at least a third of the timeout apart. Each worker has also checked its permission.
    eventually(DEADLINE, "four extensions", || {
        std::thread::sleep(std::time::Duration::from_millis(200));
        site.moto.requests().remove("ChangeMessageVisibilityBatch").filter(|count| *count >= 6)
    });
    assert_eq!(site.runs(1), [names[busy]]);
    workers[busy].kill();
    assert_eq!(site.runs(2), [names[busy], names[1 - busy]]);
}

#[test]
fn a_second_broker_carries_remote_control_events_and_gossip() {
    let server = Redis::start();
    let url = server.url(0);
    let site =
        OnSqs::new(&format!("conf.celeriac_control_url = '{url}'\nconf.worker_send_task_events = True"));
    let events = Process::start(site.hello("", "events --dump").env("CELERIAC_CONTROL_URL", &url));
    let python = site.worker(Program::Celeriac, "python@h");
    let rust = start(
        site.hello("", "worker -l info -n rust@h -Q rust").env("CELERIAC_CONTROL_URL", &url),
        " ready.",
    );
    eventually(DEADLINE, "one worker follows the other", || {
        (python.log() + &rust.log()).contains("gossip: following").then_some(())
    });
    events.wait_for_line("rust@h", DEADLINE);
    assert_eq!(
        site.project
            .in_app("print(add.delay(1, 2).get(100), add.apply_async((3, 4), queue='rust').get(100))"),
        "3 7"
    );
    events.wait_for_line("task succeeded", DEADLINE);
    let pongs = output(&site.command(Program::Celeriac, "-A proj inspect ping -t 100 -d python@h,rust@h"));
    assert_eq!(pongs.matches("pong").count(), 2, "{pongs}");

    site.project.in_app("hold.delay()");
    site.runs(2);
    events.wait_for_line("holding", DEADLINE);
    server.kill();
    python.wait_for_line("Connection to the second broker lost", DEADLINE);
    rust.wait_for_line("Connection to the second broker lost", DEADLINE);
    assert_eq!(site.project.in_app("print(add.apply_async((5, 6), queue='rust').get(100))"), "11");
    rust.signal(Signal::TERM);
    assert!(rust.wait(DEADLINE).success(), "{}", rust.log());

    server.restart();
    site.project.in_app(
        "while not app.control.ping(['python@h']): pass\n\
         assert app.control.revoke('unwanted', reply=True, limit=1, timeout=100)\n\
         add.apply_async((7, 0), task_id='unwanted')",
    );
    site.project.dir.write("release", "");
    python.wait_for_line("Discarding revoked task", DEADLINE);
    assert_eq!(site.runs(2), ["1", "python@h"]);
    assert!(!python.log().contains("Connection to broker lost"), "{}", python.log());
    assert_eq!(site.project.in_app("print(add.delay(5, 6).get(100))"), "11");
    output(site.hello("", "inspect ping -t 100 -d python@h").env("CELERIAC_CONTROL_URL", &url));
    let refused = failure(site.hello("", "worker").env("CELERIAC_CONTROL_URL", site.moto.url()));
    assert!(refused.contains("needs a broker that can broadcast"), "{refused}");
}

#[test]
fn a_predefined_queue_of_a_role_has_its_backoff_policy() {
    // moto gives a role the queues of its account, so the worker finds this one only with the role.
    let role = "arn:aws:iam::111122223333:role/worker";
    let mut site = OnSqs::new("");
    let queue = format!("http://127.0.0.1:{}/111122223333/shop-celery", site.moto.port());
    let settings = format!(
        "import os; os.environ['AWS_ACCESS_KEY_ID'] = 'test'\n\
         queue = {{'url': '{queue}', 'backoff_tasks': ['proj.fails'], 'backoff_policy': {{1: 0, 2: 1}}}}\n\
         options.update(sts_role_arn='{role}', predefined_queues={{'shop-celery': queue}}, lease_seconds=1000, odd=1)\n\
         options['profile'] = 'own'"
    );
    site.project.dir.write("settings.py", &settings);
    // The endpoint, the region and the keys are those that boto3 finds after the app is imported.
    site.project.broker = "sqs://".to_owned();
    output(&site.hello(&format!("sts_role_arn={role}"), "call proj.fails"));
    assert_eq!(site.moto.boto("print(sqs.list_queues().get('QueueUrls') or None)"), "None");
    let mut worker = site.command(Program::Celeriac, "-A proj worker -l info -c 1");
    let worker = start(worker.env_remove("AWS_ACCESS_KEY_ID").env("AWS_REGION", "eu-west-1"), " ready.");
    assert!(worker.log().contains("broker_transport_options: odd has no effect on SQS"), "{}", worker.log());
    assert!(worker.log().contains("profile (use AWS_PROFILE) has no effect"), "{}", worker.log());
    site.runs(3);
}

#[test]
fn a_refused_download_names_the_permissions_and_local_endpoints_need_no_proxy() {
    let site = OnSqs::new("");
    let url = format!("http://127.0.0.1:{}", serve(403, "<Code>AccessDenied</Code>"));
    site.moto.boto("s3.create_bucket(Bucket='large')");
    let mut call = site.hello("large_payload_bucket=large&large_payload_threshold=0", "call tasks.add");
    output(call.env("HTTP_PROXY", &url).env_remove("NO_PROXY").env_remove("no_proxy"));
    let worker = start(
        &site.hello(&format!("large_payload_bucket=large&s3_endpoint_url={url}"), "worker -l info"),
        " ready.",
    );
    worker.wait_for_line("s3:ListBucket", DEADLINE);
}

#[test]
fn temporary_credentials_are_renewed_and_missing_ones_are_reported() {
    let mut site = OnSqs::new("");
    site.project.broker = format!("sqs://127.0.0.1:{}", site.moto.port());
    let mut worker = site.hello("", "worker -l info");
    worker.env_remove("AWS_ACCESS_KEY_ID").env_remove("AWS_SECRET_ACCESS_KEY");
    assert!(failure(&worker).contains("found no AWS credentials"));
    let script = r#"echo asked >> runs
        date -u -d '2 seconds' '+{"Version": 1, "AccessKeyId": "a", "SecretAccessKey": "s", "Expiration": "%FT%TZ"}'"#;
    site.project.dir.write("keys.sh", script);
    site.project.dir.write("config", "[default]\ncredential_process = sh keys.sh\n");
    let _worker = start(worker.env("AWS_CONFIG_FILE", "config"), " ready.");
    site.runs(3);
}

#[test]
fn the_credentials_of_a_container_are_fetched_without_the_proxy() {
    let keys =
        r#"{"AccessKeyId": "a", "SecretAccessKey": "s", "Token": "t", "Expiration": "2999-01-01T00:00:00Z"}"#;
    let (mut site, proxy) = (OnSqs::new(""), format!("http://127.0.0.1:{}", serve(403, "from the proxy")));
    site.project.broker = format!("sqs://127.0.0.1:{}", site.moto.port());
    let mut call = site.hello("", "call tasks.add");
    call.env_remove("AWS_ACCESS_KEY_ID").env_remove("AWS_SECRET_ACCESS_KEY");
    // This is 127.0.0.1, in a spelling that the exemption of loopback addresses does not cover.
    call.env("AWS_CONTAINER_CREDENTIALS_FULL_URI", format!("http://127.1:{}/keys", serve(200, keys)));
    output(call.env("HTTP_PROXY", &proxy).env("http_proxy", &proxy));
}

#[test]
fn a_task_finds_the_message_of_sqs_as_with_celery() {
    let site = OnSqs::new(
        "options['fetch_message_attributes'] = \
         {'MessageSystemAttributeNames': ['SentTimestamp'], 'MessageAttributeNames': ['trace']}",
    );
    let [theirs, ours] = [Program::Celery, Program::Celeriac].map(|program| {
        let worker = site.worker(program, "w@h");
        let shown = site.project.in_app(
            "trace = {'DataType': 'String', 'StringValue': 'x'}\n\
             print(describe.apply_async(message_attributes={'trace': trace}).get(100))",
        );
        worker.signal(Signal::TERM);
        worker.wait(DEADLINE);
        shown
    });
    assert_eq!(ours, theirs);
}

#[test]
fn the_environment_sets_the_authority_the_proxy_and_fips() {
    let (mut site, tls, stranger) = (OnSqs::new(""), Tls::generate(), Tls::generate());
    let (sqs, sts) = ("sqs-fips.us-east-1.amazonaws.com", "sts-fips.us-east-1.amazonaws.com");
    tls.issue("amazon", "rsa:2048", &format!("subjectAltName=DNS:sqs.localhost,DNS:{sqs},DNS:{sts}"));
    let (port, gateway) =
        site.moto.gateway(json!({"certificate": tls.path("amazon.pem"), "key": tls.path("amazon.key")}));
    let secure = |mut command: Command, authority: &Tls| {
        command.envs(["HTTPS_PROXY", "https_proxy"].map(|name| (name, format!("http://127.0.0.1:{port}"))));
        command.env("AWS_CA_BUNDLE", authority.authority()).env("AWS_RETRY_MODE", "legacy");
        command
    };

    // This comes first: without a working proxy, no request may be made for Amazon's hosts.
    site.project.broker = "sqs://sqs.localhost".to_owned();
    output(&secure(site.hello("is_secure=true", "call tasks.add"), &tls));
    gateway.wait_for_line("CONNECT sqs.localhost:443", DEADLINE);
    let refused = Process::start(&secure(site.hello("is_secure=true", "worker"), &stranger));
    refused.wait_for_line("certificate verify failed", DEADLINE);

    site.project.broker = "sqs://".to_owned();
    let mut call =
        secure(site.hello("sts_role_arn=arn:aws:iam::123456789012:role/r", "call tasks.add"), &tls);
    output(call.env("AWS_USE_FIPS_ENDPOINT", "true").env("AWS_IGNORE_CONFIGURED_ENDPOINT_URLS", "true"));
    gateway.wait_for_line(&format!("sts:AssumeRole at {sts} "), DEADLINE);
    gateway.wait_for_line(&format!("sqs:SendMessage at {sqs} "), DEADLINE);
}

/// The policies of `docs/guides/security.md`.
fn policy(queue: &[&str], bucket: &[&str], is_predefined: bool) -> Value {
    let allow = |actions: &[&str], resource: &str| json!({"Action": actions, "Resource": resource});
    let mut statements = vec![
        allow(queue, "arn:aws:sqs:us-east-1:123456789012:shop-*"),
        allow(bucket, "arn:aws:s3:::large/*"),
    ];
    if !is_predefined {
        statements.push(allow(&["sqs:CreateQueue"], "arn:aws:sqs:us-east-1:123456789012:shop-*"));
        statements.push(allow(&["sqs:ListQueues"], "arn:aws:sqs:us-east-1:123456789012:*"));
    }
    json!({"policy": {"Statement": statements}})
}

#[test]
fn workers_and_clients_need_only_the_documented_permissions() {
    let mut site = OnSqs::new("");
    site.moto.boto("s3.create_bucket(Bucket='large')");
    let url = format!("http://127.0.0.1:{}/123456789012/shop-celery", site.moto.port());
    let of_client = ["sqs:SendMessage", "sqs:GetQueueAttributes"];
    let of_worker = [&of_client[..], &["sqs:ReceiveMessage", "sqs:DeleteMessage"]].concat();
    for is_predefined in [false, true] {
        // The first worker also goes without the permission that kombu does not need.
        let of_worker =
            [&of_worker[..], if is_predefined { &["sqs:ChangeMessageVisibility"] } else { &[] }].concat();
        let (port, gateway) =
            site.moto.gateway(policy(&of_worker, &["s3:GetObject", "s3:DeleteObject"], is_predefined));
        let mut settings = format!(
            "options.update(large_payload_bucket='large', s3_endpoint_url='http://127.0.0.1:{port}')\n"
        );
        let mut options = "large_payload_bucket=large&large_payload_threshold=0".to_owned();
        if is_predefined {
            settings += &format!("options['predefined_queues'] = {{'shop-celery': {{'url': '{url}'}}}}");
            options += &format!("&predefined_queues.shop-celery.url={url}");
        }
        site.project.dir.write("settings.py", &settings);
        site.project.broker = format!("sqs://test:test@127.0.0.1:{port}");
        let worker = site.worker(Program::Celeriac, "w@h");
        assert_eq!(worker.log().contains("sqs:ChangeMessageVisibility is denied"), !is_predefined);

        let (port, _of_client) = site.moto.gateway(policy(&of_client, &["s3:PutObject"], is_predefined));
        site.project.broker = format!("sqs://test:test@127.0.0.1:{port}");
        let options = format!("{options}&s3_endpoint_url=http://127.0.0.1:{port}");
        let id = output(&site.hello(&options, "call tasks.add --args [1,2]"));
        let script = format!("print(app.AsyncResult('{id}').get(100), retries.delay().get(100))");
        assert_eq!(site.project.in_app(&script), "3 again");
        gateway.wait_for_line("allowed s3:DeleteObject", DEADLINE);
        worker.signal(Signal::TERM);
        assert!(worker.wait(DEADLINE).success(), "{}", worker.log());
    }
}
