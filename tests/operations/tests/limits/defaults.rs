//! Limits do what they say in an app that sets nothing else.

use crate::limits::{APP, URL};
use crate::project::{Program, Project, output, redis_cli, stop};

fn on_sqlite(app: &str) -> Project {
    let mut project = Project::on_redis(app);
    project.broker = format!("sqla+sqlite:///{}", project.dir.path().join("broker.db").display());
    project
}

#[test]
fn the_broker_is_the_store_of_workers_and_commands() {
    std::thread::scope(|scope| {
        for on in [Project::on_redis, Project::on_postgres, on_sqlite] {
            scope.spawn(move || {
                let project = on(APP);
                let worker = project.limited_worker("only", "2");
                project.in_app("for label in 'abc': sync.delay(label, waits=label == 'a')");
                project.wait_for_store(1, 2);
                let mut without_app = project.any_command(celeriac_testkit::cargo_bin("celeriac"));
                let listed = output(without_app.args(["-b", &project.broker, "limits"]));
                assert!(listed.contains("1 running, 2 waiting"), "{listed}");
                output(&project.line(Program::Celeriac, "purge -f"));
                project.wait_for_store(1, 0);
                project.release("a");
                stop(&worker);
                assert_eq!(project.started(1), "a");
                assert!(!worker.log().contains("has no effect"), "{}", worker.log());
            });
        }
    });
}

#[test]
fn unique_drops_no_call_of_another_tenant_task_or_app() {
    let tasks = "@limited(unique=True, unique_key='{key}')
def other(self, label, key='k', waits=False): return work(self, label, waits)";
    let project = Project::on_redis(&format!("{APP}\n{tasks}"));
    let options = ["-P", "threads", "--without-mingle"];
    let production = project.worker(Program::Celeriac, &[&options[..], &["-c", "5"]].concat());
    let project = project.with("SETTINGS", r#"{"task_default_queue": "staging"}"#);
    let staging = project.worker(Program::Celeriac, &[&options[..], &["-n", "staging@h"]].concat());
    let dropped = project.in_app(
            "def send(task, queue='celery', **options): return task.apply_async(['0'], {'waits': True}, queue=queue, **options)
send(once, 'staging'), send(once), send(other)
send(once, headers={'tenant': 'a'}), send(once, headers={'tenant': 'b', 'traceparent': '1'}, task_id='b')
print(outcome(send(once, headers={'tenant': 'b', 'traceparent': '2'})))",
        );
    assert_eq!(dropped, "TaskRevokedError('duplicate of b')");
    project.started(5);
    let freed = project.run(Program::Celeriac, &["-A", "proj", "limits", "free", "k"]);
    assert!(freed.stderr.contains("several keys have this name"), "{}", freed.stderr);
    project.release("0");
    [&production, &staging].into_iter().for_each(stop);
    assert_eq!(production.log().matches("if their header \"tenant\" differs").count(), 1);
}

#[test]
fn a_broker_that_cannot_be_the_store_stops_the_start_unless_limits_are_off() {
    let project = Project::on_rabbitmq(APP);
    for command in ["worker", "check"] {
        let ended = project.run(Program::Celeriac, &["-A", "proj", command]);
        let text = ended.stdout + &ended.stderr;
        assert!(ended.code != Some(0) && text.contains("Set celeriac_limits_url to a Redis"), "{text}");
    }
    let project = project.with("SETTINGS", r#"{"celeriac_limits_url": false}"#);
    let worker = project.limited_worker("only", "2");
    project.in_app("for label in 'ab': sync.delay(label, waits=True)");
    project.started(2);
    ["a", "b"].iter().for_each(|label| project.release(label));
    stop(&worker);
}

#[test]
fn equal_named_templates_stop_the_start_until_the_app_says_what_they_mean() {
    let tasks = "for name in 'ab':
    limited(name=name, unique=True, unique_key='bill:{label}', unique_group=os.environ.get('GROUP'))(work)";
    let project = on_sqlite(&format!("{APP}\n{tasks}")).with(URL, "sqlite:limits.db");
    let ended = project.run(Program::Celeriac, &["-A", "proj", "worker"]);
    assert!(ended.code == Some(1) && ended.stderr.contains("one unique_group"), "{}", ended.stderr);
    let project = project.with("GROUP", "billing");
    let worker = project.limited_worker("only", "2");
    let calls = "app.send_task('a', ['0', True], task_id='a')\nprint(outcome(app.send_task('b', ['0'])))";
    assert_eq!(project.in_app(calls), "TaskRevokedError('duplicate of a')");
    project.release("0");
    stop(&worker);
}

mod ci {
    use super::*;

    const OWN_CLASS: &str = "from celery import Celery, Task
app = Celery('proj')
class Once(Task):
    unique = False
@app.task(base=Once, unique='by the base class')
def own(): return 'ran'";

    #[test]
    fn check_stores_nothing_and_a_worker_refuses_a_second_store() {
        let mut project = Project::on_redis(APP);
        let checked = project.run(Program::Celeriac, &["-A", "proj", "check"]);
        assert!(checked.stdout.contains("tasks with limits"), "{}{}", checked.stdout, checked.stderr);
        assert_eq!(redis_cli(&project.broker, &["KEYS", "*"]), "");
        project.variables.insert(URL, "sqlite:limits.db".to_owned());
        stop(&project.limited_worker("named", "1"));
        project.variables.remove(URL);
        let ended = project.run(Program::Celeriac, &["-A", "proj", "worker", "-c", "1", "--without-mingle"]);
        assert!(ended.code == Some(1) && ended.stderr.contains("have used another one"), "{}", ended.stderr);
    }

    #[test]
    fn an_option_of_the_apps_own_class_is_no_limit_and_gets_no_store() {
        let project = Project::on_redis(OWN_CLASS);
        let worker = project.limited_worker("only", "1");
        assert_eq!(project.in_app("print(own.delay().get(100))"), "ran");
        assert_eq!(redis_cli(&project.broker, &["KEYS", "celeriac.limits.*"]), "");
        stop(&worker);
    }

    #[test]
    fn celerys_worker_refuses_the_queue_of_a_limited_task_and_reports_one_that_strays() {
        let project = Project::on_postgres(APP);
        let ended = project.run(Program::Celery, &["-A", "proj", "worker", "-P", "solo"]);
        assert!(ended.code == Some(1) && ended.stderr.contains("ignore the limits of"), "{}", ended.stderr);
        let apart = project.worker(Program::Celery, &["-P", "solo", "-Q", "other", "--without-mingle"]);
        project.in_app("sync.apply_async(['a'], queue='other')");
        apart.wait_for_line("runs proj.sync without its limits", crate::project::DEADLINE);
    }

    #[test]
    fn maps_and_chunks_take_a_permit_or_fail() {
        let tasks =
            "@limited(concurrency_limit=1)\ndef single(self, label): return work(self, label, label == 'a')";
        let pickle = r#"{"accept_content": ["json", "pickle"]}"#;
        let project = Project::on_redis(&format!("{APP}\n{tasks}")).with("SETTINGS", pickle);
        let worker = project.limited_worker("only", "3");
        project.in_app(
            "single.delay('a')
single.chunks(zip('bcde'), 2).group().delay()
single.map('f').apply_async(serializer='pickle')",
        );
        project.wait_for_store(1, 3);
        project.release("a");
        assert_eq!(project.wait_for_notes("ended", 6).join(""), "abcdef");
        let failures = project.in_app("for task in sync, rated, once: print(outcome(task.map('x').delay()))");
        assert_eq!(failures.matches("cannot hold in map, starmap or chunks").count(), 3, "{failures}");
        stop(&worker);
    }
}
