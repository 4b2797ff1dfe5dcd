//! Python apps on Redis.

use celeriac_testkit::{Process, Python, Redis, Sentinels, Signal, eventually, redis};

use crate::command_line::python::APP;
use crate::project::{DEADLINE, Program, Project, end, held_tasks};

const TASKS: &str = "
import time

@app.task
def wait(path):
    import os
    while not os.path.exists(path):
        time.sleep(.01)
";

fn client(project: &Project, broker: &str, script: &str) {
    let mut client = Python::find().command();
    let done = client.args(["-c", script]).current_dir(project.dir.path()).env("BROKER", broker).output();
    let done = done.unwrap();
    assert!(done.status.success(), "{done:?}");
}

fn start(project: &Project, broker: &str, name: &str, more: &[&str]) -> Process {
    let args = [&["-A", "proj", "worker", "-l", "info", "-c", "1", "-n", name], more].concat();
    let worker = Process::start(project.command(Program::Celeriac, &args).env("BROKER", broker));
    worker.wait_for_line(" ready.", DEADLINE);
    worker
}

#[test]
fn without_prefetch_a_message_is_left_to_who_is_free() {
    let project = Project::without_servers(&format!("{APP}{TASKS}"));
    let url = redis().fresh_url();
    let database = url.rsplit('/').next().unwrap();
    let waiting = || redis().cli(&["-n", database, "LLEN", "celery"]).trim().to_owned();
    let busy = start(&project, &url, "busy@test", &["--disable-prefetch"]);
    client(
        &project,
        &url,
        "from proj import add, wait\nwait.delay('go')\nfor n in range(3): add.delay(n, n)",
    );
    busy.wait_for_line("proj.wait", DEADLINE);
    eventually(DEADLINE, "it is acknowledged", || {
        (held_tasks(&redis().cli(&["-n", database, "HVALS", "unacked"])) == 0).then_some(())
    });
    assert_eq!(waiting(), "3");
    let free = start(&project, &url, "free@test", &["worker.disable_prefetch=true"]);
    eventually(DEADLINE, "the other runs them", || {
        (free.log().matches(" succeeded").count() == 3).then_some(())
    });
    project.dir.write("go", "");
    busy.wait_for_line(" succeeded", DEADLINE);
    assert_eq!(busy.log().matches("] received").count(), 1, "{}", busy.log());
    for worker in [busy, free] {
        assert_eq!(end(&worker, &[Signal::TERM]), Some(0), "{}", worker.log());
    }
}

/// `redis doctor` uses the app's broker and its transport options.
#[test]
fn the_doctor_looks_at_the_broker_of_the_app() {
    let options = "app.conf.broker_transport_options = {'global_keyprefix': 'mine:'}";
    let project = Project::without_servers(&format!("{APP}{options}"));
    let url = redis().fresh_url();
    redis().cli(&["-n", url.rsplit('/').next().unwrap(), "LPUSH", "mine:orders", "m"]);
    let mut command = project.command(Program::Celeriac, &["-A", "proj", "redis", "doctor", "--json"]);
    let output = command.env("BROKER", &url).output().unwrap();
    let out = String::from_utf8(output.stdout).unwrap();
    assert!(out.contains(r#""name":"orders""#), "{out}{}", String::from_utf8_lossy(&output.stderr));
    let ended = project.run(Program::Celeriac, &["-A", "nothing", "redis", "doctor"]);
    assert_eq!(ended.code, Some(2), "{ended:?}");
}

/// The master dies while a task runs and others wait. The next master has these tasks, and gets new ones.
#[test]
fn behind_sentinels_tasks_go_on_with_the_next_master() {
    let sentinels = Sentinels::start();
    let url = sentinels.url(0, "");
    let options = format!("app.conf.broker_transport_options = {{'master_name': '{}'}}\n", Sentinels::MASTER);
    let project = Project::without_servers(&format!("{APP}{options}{TASKS}"));
    // Without prefetching, waiting tasks stay in Redis. Leases of the lost connection would return only after
    // 9 s.
    let worker = start(&project, &url, "w1@test", &["--disable-prefetch"]);
    // On a busy machine, a sentinel may report that there is no master, because it waits for only half a
    // second.
    let send = |numbers: &str| {
        let script = format!(
            "
from kombu.exceptions import OperationalError
from proj import add
for n in {numbers}:
    while True:
        try:
            add.delay(n, 100)
            break
        except OperationalError as error:
            assert 'No master found' in str(error), error
"
        );
        client(&project, &url, &script);
    };
    client(&project, &url, "from proj import wait\nwait.delay('go')");
    worker.wait_for_line("proj.wait", DEADLINE);
    send("range(3)");
    sentinels.wait_until_replicated();
    sentinels.fail_over();
    project.dir.write("go", "");
    send("range(3, 6)");
    eventually(DEADLINE, "all run", || (worker.log().matches(" succeeded in ").count() == 7).then_some(()));
    for number in 0..6 {
        let result = format!("s: {}", 100 + number);
        assert_eq!(worker.log().matches(&result).count(), 1, "{}", worker.log());
    }
    assert_eq!(end(&worker, &[Signal::TERM]), Some(0), "{}", worker.log());
}

/// The app stands for one with kombu 5.3. Released workers and Rust programs use the channels of a newer one.
#[test]
fn behind_sentinels_an_old_kombu_and_a_new_one_reach_the_worker() {
    let sentinels = Sentinels::start();
    sentinels.set_down_after(DEADLINE);
    let url = sentinels.url(0, "");
    let options = format!("app.conf.broker_transport_options = {{'master_name': '{}'}}\n", Sentinels::MASTER);
    let project =
        Project::without_servers(&format!("{APP}{options}import kombu\nkombu.__version__ = '5.3.4'\n"));
    let worker = start(&project, &url, "w1@test", &["--without-mingle"]);
    for prefix in ["/{db}.", "/0."] {
        let script = format!(
            "
from kombu.transport.redis import Channel
from proj import app
Channel._get_publish_topic = lambda self, exchange, key: '{prefix}' + exchange
assert app.control.ping(timeout=60, limit=1) == [{{'w1@test': {{'ok': 'pong'}}}}]
"
        );
        client(&project, &url, &script);
    }
    assert_eq!(end(&worker, &[Signal::TERM]), Some(0), "{}", worker.log());
}

const TOKENS: &str = "
from kombu.transport import redis as stock
from redis import CredentialProvider

class Tokens(CredentialProvider):
    def get_credentials(self):
        return 'default', 'token'

def with_tokens(self, asynchronous=False, usual=stock.Channel._connparams):
    return {**usual(self, asynchronous), 'credential_provider': Tokens()}

class Transport(stock.Transport):
    class Channel(stock.Channel):
        _connparams = with_tokens
";

#[test]
fn a_provider_in_the_app_s_own_transport_logs_in() {
    let server = Redis::start();
    server.cli(&["CONFIG", "SET", "requirepass", "token"]);
    let (url, subclass) = (server.url(0), "app.conf.broker_transport = 'proj:Transport'\n");
    for form in [subclass, "stock.Channel._connparams = with_tokens\n"] {
        let project = Project::without_servers(&format!("{APP}{TOKENS}{form}"));
        let worker = start(&project, &url, "w1@test", &["--without-mingle"]);
        client(&project, &url, "from proj import add\nadd.delay(1, 2)");
        worker.wait_for_line(" succeeded in ", DEADLINE);
        assert_eq!(end(&worker, &[Signal::TERM]), Some(0), "{}", worker.log());
        assert!(!worker.log().contains("has no effect"), "{}", worker.log());
    }
    // The worker would miss the messages under other keys.
    let project = Project::without_servers(&format!("{APP}{TOKENS}{subclass}Transport.Channel.sep = ':'\n"));
    let worker =
        Process::start(project.command(Program::Celeriac, &["-A", "proj", "worker"]).env("BROKER", &url));
    assert!(!worker.wait(DEADLINE).success());
    let log = worker.log();
    assert!(log.contains("proj:Transport is a transport") && log.contains("credential_provider"), "{log}");
}
