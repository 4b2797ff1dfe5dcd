//! Setups that exist today: Celery's file and options, restricted users, cloud brokers, signing.

use celeriac_testkit::{Moto, Process, Signal, Vhost, eventually, rabbitmq, redis};

use super::{LEADING, STANDING_BY, count, on_redis, send_what_is_due};
use crate::project::{DEADLINE, Program, output, start, stop};

const STANDALONE: &str = "WARNING/MainProcess] beat: Running standalone, so start only one instance: ";

#[test]
fn last_runs_go_from_celerys_file_to_the_broker_and_back() {
    let mut project = on_redis("");
    for (program, hourly) in [(Program::Celery, "a"), (Program::Celeriac, "ab"), (Program::Celery, "ab")] {
        project.variables.insert("SCHEDULE", format!(
            "from datetime import timedelta\nfor name in '{hourly}': add(name, 3600, last_run_at=app.now() - timedelta(hours=2))"
        ));
        send_what_is_due(&project, program, "-s plan", "Sending due task b");
    }
    project.variables.clear();
    let messages = project.drain();
    assert_eq!([count(&messages, "a"), count(&messages, "b")], [1, 1]);
    assert_eq!(project.entry("a")["runs"], 1);
}

#[test]
fn celerys_options_and_signals_work() {
    let project =
        on_redis("add('often', 0.25)\nsignals.beat_init.connect(lambda **_: open('begun', 'w'), weak=False)");
    let file = |name: &str| std::fs::read_to_string(project.dir.path().join(name)).unwrap_or_default();
    let line = "beat --detach --pidfile pid -f log -l info --max-interval 5 beat.sync_every=3";
    assert!(Process::start(&project.line(Program::Celeriac, line)).wait(DEADLINE).success());
    let all = || celeriac_testkit::Marked::find("CELERY_BROKER_URL", &project.broker);
    eventually(DEADLINE, "a run", || file("log").contains("Sending due task often").then_some(()));
    let second = Process::start(&project.line(Program::Celeriac, "beat --pidfile pid"));
    let code = second.wait(DEADLINE).code();
    let daemon = all().into_iter().find(|process| process.id.to_string() == file("pid").trim()).unwrap();
    daemon.signal(Signal::INT);
    eventually(DEADLINE, "the end", || all().is_empty().then_some(()));
    assert!(second.log().contains("celery beat v") && code == Some(73), "{}", second.log());
    assert!(file("pid").is_empty() && project.dir.path().join("begun").exists());
    assert_eq!(project.entry("often")["state"], "stopped");
}

#[test]
fn global_options_and_those_of_the_app_work() {
    let schedule = "
import click
add('often', 0.25)
app.user_options['preload'].add(click.Option(['--tenant']))
app.user_options['beat'].add(click.Option(['--region']))
signals.user_preload_options.connect(lambda options, **_: print('tenant', options['tenant']), weak=False)";
    let project = on_redis(schedule);
    let (folder, broker) = (project.dir.path().display(), redis().fresh_url());
    let line = format!("--workdir {folder} -b {broker} -q beat --tenant one --region eu");
    let mut command = project.line(Program::Celeriac, &line);
    let beat = start(command.current_dir("/").env("CELERY_BEAT_LOGLEVEL", "info"), "Sending due task often");
    stop(&beat);
    assert_eq!((beat.stdout().as_str(), project.list().len()), ("tenant one\n", 0));
}

#[test]
fn a_user_without_the_rights_gets_celerys_scheduler_and_a_warning() {
    let (vhost, mut project) = (Vhost::new(rabbitmq()), on_redis("add('often', 0.25)"));
    let (name, server) = (format!("sender{}", std::process::id()), redis());
    let rules = "on >word ~celery ~celery??[369] ~_kombu.binding*.celery ~_kombu.binding_deadlines ~unacked* &* +@all";
    server.cli(&["ACL", "SETUSER", &name].into_iter().chain(rules.split(' ')).collect::<Vec<_>>());
    let on_redis = server.fresh_url().replace("redis://", &format!("redis://{name}:word@"));
    for broker in [vhost.user("^celery$", "^(celery|amq\\.default)$", "^celery$"), on_redis] {
        project.broker = broker;
        let beat = project.beat(STANDALONE);
        eventually(DEADLINE, "two runs", || (beat.log().matches("task often").count() > 1).then_some(()));
        stop(&beat);
        assert!(beat.log().contains("refused") && count(&project.drain(), "often") > 0, "{}", beat.log());
    }
}

#[test]
fn a_broker_that_celeriac_does_not_share_gets_celerys_scheduler() {
    let mut project = on_redis("add('often', 0.25)");
    project.broker = "memory://".to_owned();
    let beat = project.beat("Sending due task often");
    stop(&beat);
    assert!(beat.log().contains(STANDALONE), "{}", beat.log());
    let by_choice = start(
        project.line(Program::Celeriac, "beat -l info").env("CELERIAC_BEAT_STANDALONE", "1"),
        "task often",
    );
    assert!(!by_choice.log().contains(STANDALONE), "{}", by_choice.log());
}

#[test]
fn a_run_that_is_due_at_the_exit_goes_to_the_broker_of_the_tasks() {
    // The first task stops its own process, while the second becomes due.
    let schedule = "
import signal
from datetime import timedelta
from celery.beat import BeatLazyFunc
app.conf.broker_transport_options = {'data_folder_in': 'tasks', 'data_folder_out': 'tasks'}
os.makedirs('tasks', exist_ok=True)
def leave():
    os.kill(os.getpid(), signal.SIGTERM)
    time.sleep(0.2)
add('often', 0.05)
add('leaves', 3600, last_run_at=app.now() - timedelta(seconds=3599.5), args=[BeatLazyFunc(leave)])";
    let mut project = on_redis(schedule);
    let second = std::mem::replace(&mut project.broker, "filesystem://".to_owned());
    let beat =
        Process::start(project.line(Program::Celeriac, "beat -l info").env("CELERIAC_CONTROL_URL", &second));
    assert!(beat.wait(DEADLINE).success(), "{}", beat.log());
    let tasks = std::fs::read_dir(project.dir.path().join("tasks")).unwrap().count() as u64;
    project.broker = second;
    assert_eq!(project.list().iter().filter_map(|entry| entry["runs"].as_u64()).sum::<u64>(), tasks);
    assert_eq!(beat.log().matches("Sending due task leaves").count(), 1, "{}", beat.log());
    assert_eq!(project.entry("leaves")["runs"], 1);
}

#[test]
fn a_signal_ends_a_scheduler_whose_app_hangs() {
    let schedule =
        "from celery.beat import BeatLazyFunc\nadd('hangs', 0.1, args=[BeatLazyFunc(time.sleep, 1000)])";
    let project = on_redis(schedule);
    stop(&project.beat("Sending due task hangs"));
    assert_eq!(project.entry("hangs")["runs"], 0);
}

#[test]
fn the_schedule_file_is_there_for_health_checks() {
    let project = on_redis("add('often', 0.25)");
    let beat = |file, line| start(&project.line(Program::Celeriac, &format!("beat -l info -s {file}")), line);
    let _beats = [beat("leader", LEADING), beat("standby", STANDING_BY)];
    for file in ["leader", "standby"] {
        let code = format!(
            "import shelve\ntry: print(*shelve.open('{file}', 'r')['entries'])\nexcept Exception: pass"
        );
        eventually(DEADLINE, file, || (project.in_app(&code) == "often").then_some(()));
    }
}

#[test]
fn a_signed_app_sends_signed_tasks() {
    let schedule = "
add('often', 0.25)
app.conf.update(task_serializer='auth', event_serializer='auth', accept_content=['auth'])
app.conf.update(security_key='app.key', security_certificate='app.pem', security_cert_store='*.pem')
app.setup_security()";
    let project = on_redis(schedule);
    let mut openssl = project.any_command("openssl");
    let words = "req -x509 -newkey rsa:2048 -nodes -subj /CN=app -keyout app.key -out app.pem";
    assert!(openssl.args(words.split(' ')).output().unwrap().status.success());
    let _beat = project.beat(LEADING);
    project.wait_for_runs("often", 1);
    let code = "message = next(drain()); print(message.content_type, message.decode()[0])";
    assert_eq!(project.in_app(code), "application/data ['often']");
}

mod clouds {
    use super::*;

    #[test]
    fn sqs_uses_the_second_broker_or_runs_standalone() {
        let (moto, mut project) = (Moto::start(), on_redis("add('often', 0.5)"));
        let second = std::mem::replace(&mut project.broker, moto.url());
        let beat = |control: &str, line| {
            start(
                project
                    .line(Program::Celeriac, "beat -l info")
                    .envs(moto.env())
                    .env("CELERIAC_CONTROL_URL", control),
                line,
            )
        };
        let (leader, standby) = (beat(&second, "Sending due task often"), beat(&second, STANDING_BY));
        stop(&leader);
        standby.wait_for_line("Sending due task often", DEADLINE);
        stop(&standby);
        let mut list = project.line(Program::Celeriac, "schedule list --json");
        let list = output(list.envs(moto.env()).env("CELERIAC_CONTROL_URL", &second));
        let runs = serde_json::from_str::<serde_json::Value>(&list).unwrap()[0]["runs"].to_string();
        let script = "from proj import *\nprint(app.connection().default_channel._size('celery'))";
        assert_eq!(output(project.any_command("python").args(["-c", script]).envs(moto.env())), runs);
        let alone = beat("", "Sending due task often");
        assert!(
            alone.log().contains(&format!("{STANDALONE}the sqs transport cannot keep a schedule")),
            "{}",
            alone.log()
        );
    }
}
