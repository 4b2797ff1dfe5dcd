//! What the options do to tasks.

use celeriac::{App, TaskError};
use celeriac_testkit::eventually;

use super::{APP, URL, on_each, on_rabbitmq, on_redis};
use crate::project::{DEADLINE, Program, Project, stop};

/// The starts of the tasks, in seconds.
fn times(project: &Project, count: usize) -> Vec<f64> {
    project
        .wait_for_notes("times", count)
        .iter()
        .map(|note| note.split(' ').nth(1).unwrap().parse().unwrap())
        .collect()
}

#[test]
fn the_store_and_the_queue_take_turns_for_a_single_slot() {
    on_each(|project| {
        project.send(
            "for n in range(5): sync.delay(f'a{n}', waits=0.1)\nfor n in range(1500): plain.delay('p', 0.1)",
        );
        let worker = project.limited_worker("only", "1");
        eventually(DEADLINE, "the limited tasks", || {
            project.notes("ended").contains(&"a4".to_owned()).then_some(())
        });
        stop(&worker);

        project.send("app.control.purge()\nfor n in range(1500): sync.delay('a', waits=0.1)");
        let worker = project.limited_worker("only", "1");
        eventually(DEADLINE, "the backlog", || {
            (project.keys("")["waiting"].as_u64() > Some(1000)).then_some(())
        });
        assert_eq!(project.in_app("print(outcome(plain.delay('last')))"), "'last'");
        assert!(project.keys("")["waiting"].as_u64() > Some(0));
        stop(&worker);
    });
}

#[test]
fn tasks_that_wait_for_celerys_rate_limit_stay_with_the_broker_and_block_no_others() {
    let test = |project: Project| {
        let first = project.limited_worker("first", "1");
        project.send("for n in range(300): slow.delay(n)\nplain.delay('p')");
        assert_eq!(project.started(2), "0 p");
        assert_eq!(project.keys("")["waiting"], 0);
        let second = project.limited_worker("second", "1");
        assert!(
            project.wait_for_notes("times", 3)[2].contains("second@h"),
            "the rate is that of each worker"
        );
        project.in_app("app.control.rate_limit('proj.slow', 0)");
        project.started(301);
        [first, second].iter().for_each(stop);
        assert_eq!(project.notes("started").len(), 301);
    };
    on_each(test);
}

#[test]
fn an_urgent_call_one_of_another_queue_and_one_that_expires_pass_the_backlog_of_a_rate_limit() {
    let project =
        on_redis().with("SETTINGS", r#"{"task_annotations": {"proj.slow": {"rate_limit": "2/s"}}}"#);
    let worker = project.worker(Program::Celeriac, &["-Q", "celery,other", "-c", "2", "--without-mingle"]);
    project.send("for n in range(1000): slow.apply_async([n], priority=9)");
    let calls = "plain.apply_async(['behind'], priority=9).get(timeout=100)
ways = {'priority': 0}, {'priority': 9, 'queue': 'other'}, {'priority': 9, 'expires': 30}
print(*map(outcome, [slow.apply_async([number], **way) for number, way in enumerate(ways)]))";
    assert_eq!(project.in_app(calls), "0 1 2");
    stop(&worker);
}

#[test]
fn a_large_limit_with_the_key_of_a_tenant_makes_tenants_take_turns() {
    on_each(|project| {
        project.send("for tenant in ['large'] * 1000 + ['small']: export.delay(tenant)");
        let worker = project.limited_worker("only", "2");
        let before = eventually(DEADLINE, "the second tenant", || {
            project.notes("started").iter().position(|tenant| tenant == "small")
        });
        assert!(before < 500, "{before}");
        stop(&worker);
    });
}

#[test]
fn the_calls_of_a_stopped_queue_do_not_block_their_key() {
    on_each(|project| {
        let bulk = project.worker(Program::Celeriac, &["-Q", "bulk", "-c", "2", "--without-mingle"]);
        project.send("for label in 'holder', 'load': late.apply_async([label, 'a', True], queue='bulk')");
        project.wait_for_store(1, 1);
        bulk.kill();
        let worker = project.limited_worker("only", "1");
        assert_eq!(project.in_app("print(outcome(sync.delay('edit')))"), "'edit'");
        project.wait_for_store(0, 2);
        stop(&worker);
    });
}

#[test]
fn a_call_whose_workers_are_busy_is_passed_and_does_not_starve() {
    on_each(|project| {
        let bulk = project.worker(Program::Celeriac, &["-Q", "bulk", "-c", "1", "--without-mingle"]);
        let worker = project.limited_worker("quick", "1");
        project.send("sync.delay('holder', waits=True)");
        project.wait_for_store(1, 0);
        project.send("sync.apply_async(['load'], queue='bulk')");
        project.wait_for_store(1, 1);
        project.send("plain.apply_async(['long', True], queue='bulk')");
        assert_eq!(project.started(2), "holder long");
        project.send("sync.delay('edit', waits=True), sync.delay('last'), open('holder', 'w')");
        assert_eq!(project.started(3), "holder long edit");

        // The key is taken whenever the slot comes free, so the slot goes to another long task.
        project.send("for name in 'abc': plain.apply_async([name, 7.0], queue='bulk')\nopen('long', 'w')");
        assert_eq!(project.started(6), "holder long edit a b c");
        project.send("time.sleep(2), open('edit', 'w')");
        assert_eq!(project.started(8), "holder long edit a b c load last");
        [bulk, worker].iter().for_each(stop);
    });
}

#[test]
fn a_call_that_waits_for_the_rate_of_its_worker_does_not_block_its_key() {
    on_each(|project| {
        let worker = project.limited_worker("only", "1");
        project.send("slow_sync.delay('now'), slow_sync.delay('later'), sync.delay('edit')");
        assert_eq!(project.started(2), "now edit");
        stop(&worker);
    });
}

#[test]
fn expiry_revokes_and_workflows_work_for_tasks_that_wait() {
    on_each(|project| {
        let worker = project.limited_worker("only", "2");
        let outcomes = project.in_app(
            "
from datetime import timedelta
sync.delay('holder', waits=True)
soon = {'expires': (app.now() + timedelta(seconds=5)).isoformat()}  # with the option, RabbitMQ might drop it first
results = [sync.apply_async(['expired'], headers=soon), sync.delay('revoked'), chain(sync.s('one'), sync.s(), collect.s())()]
results.append(chord([sync.s('x'), sync.s('y', 'b')], collect.s())())
plain.delay('behind').get(timeout=100)
app.control.revoke(results[1].id, reply=True, limit=1, timeout=100)
time.sleep(5)
open('holder', 'w')
print(*map(outcome, results), sep='\\n')",
        );
        assert_eq!(
            outcomes,
            "TaskRevokedError('expired')\nTaskRevokedError('revoked')\n['one']\n[['x', 'y']]"
        );
        project.wait_for_store(0, 0);
        assert!(!project.started(6).contains("ed"), "{:?}", project.notes("started"));
        stop(&worker);
    });
}

#[test]
fn neither_the_next_step_nor_a_call_with_other_surrogates_is_a_duplicate() {
    on_each(|project| {
        let worker = project.limited_worker("only", "4");
        project.in_app(r"for key in '\udc80', '\udc81': once.delay('file', key, waits=True)");
        project.started(2);
        project.release("file");
        let steps = "print(outcome(chain(once.si(f'step{number}') for number in range(10))()))";
        assert_eq!(project.in_app(steps), "'step9'");
        stop(&worker);
    });
}

#[test]
fn a_task_whose_result_is_stored_drops_no_call_even_if_that_store_is_slow() {
    let lingering = "import celery.signals
@celery.signals.task_postrun.connect
def linger(task, task_id, **_): work(task, 'hook', waits=task_id == 'first')
@celery.signals.worker_ready.connect
def answer_slowly_once(**_):
    get, delays = type(app.backend).get, [2]
    type(app.backend).get = lambda *arguments: time.sleep(delays.pop() if delays else 0) or get(*arguments)";
    let project = Project::on_redis(&format!("{APP}\n{lingering}")).with(URL, "sqlite:limits.db");
    let worker = project.limited_worker("only", "2");
    project.in_app("outcome(once.apply_async(['first'], task_id='first'))\nonce.apply_async(['second'], task_id='second')");
    project.wait_for_store(1, 1);
    project.release("hook");
    assert_eq!(project.in_app("print(outcome(app.AsyncResult('second')))"), "'second'");
    stop(&worker);
}

#[test]
fn the_pool_solo_drops_a_duplicate_of_the_task_that_keeps_it_busy() {
    let project = on_redis().with("SETTINGS", r#"{"worker_prefetch_multiplier": 4}"#);
    let worker = project.worker(Program::Celeriac, &["-P", "solo", "--without-mingle"]);
    let calls =
        "once.apply_async(['first'], {'waits': 15.0}, task_id='first')\nprint(outcome(once.delay('second')))";
    assert_eq!(project.in_app(calls), "TaskRevokedError('duplicate of first')");
    stop(&worker);
}

#[test]
fn keys_find_positional_arguments_in_the_pool_asyncio() {
    let project = on_redis();
    let worker = project.worker(Program::Celeriac, &["-P", "asyncio", "--without-mingle"]);
    project.in_app("sync.delay('first', 'b', True)");
    project.started(1);
    assert_eq!(project.keys("")["keys"][0]["name"], "concurrency:crm:b");
    project.release("first");
    stop(&worker);
}

#[test]
fn a_unique_task_keeps_its_key_for_its_retry_unless_it_is_revoked() {
    on_each(|project| {
        let worker = project.limited_worker("only", "2");
        assert_eq!(project.in_app("print(outcome(once.delay('soon', 'j', countdown=0.1)))"), "'soon'");
        project.in_app("once.apply_async(['late'], {'countdown': 3000}, task_id='late')");
        project.started(3);
        project.wait_for_store(0, 0);
        let outcomes = project.in_app(
            "print(outcome(once.delay('dropped')))
app.control.revoke('late', reply=True, limit=1, timeout=100)
print(outcome(once.delay('instead')))",
        );
        assert_eq!(outcomes, "TaskRevokedError('duplicate of late')\n'instead'");
        stop(&worker);
    });
}

#[test]
fn a_call_that_does_not_fit_its_key_fails_in_any_serializer() {
    let project = on_redis().with("SETTINGS", r#"{"accept_content": ["json", "pickle"]}"#);
    let worker = project.limited_worker("only", "2");
    let outcomes = project.in_app(
        "
print(outcome(chain(nested.s({}), collect.s())()))
print(outcome(nested.apply_async([{'customer': 7}], serializer='pickle')))
print(outcome(nested.apply_async([{'customer': range(7)}], serializer='pickle')))
sync.delay('json', uuid.UUID(int=7), waits=True)
sync.apply_async(['pickle', uuid.UUID(int=7)], {'waits': True}, serializer='pickle')",
    );
    let needs = "TypeError('proj.nested: concurrency_key needs {order[customer]}, but";
    let expected = format!(
        "{needs} a value of the type dict has no item customer')\n{{'customer': 7}}\n{needs} an object of the type range cannot be a part of a key')"
    );
    assert_eq!(outcomes, expected);
    project.wait_for_store(1, 1);
    assert_eq!(project.keys("")["keys"][0]["name"], "concurrency:crm:00000000-0000-0000-0000-000000000007");
    ["json", "pickle"].iter().for_each(|label| project.release(label));
    project.wait_for_notes("ended", 2);
    stop(&worker);
    assert!(!worker.log().contains("Returning"), "{}", worker.log());
}

#[celeriac::task(
    name = "rust.sync",
    queue = "rust",
    concurrency_limit = 1,
    concurrency_key = "crm:{account}",
    unique
)]
async fn sync(label: String, #[default("a".to_owned())] account: String) -> Result<String, TaskError> {
    Ok(format!("{label} {account}"))
}

#[celeriac::task(
    name = "rust.nested",
    queue = "rust",
    global_rate_limit = "9/s",
    global_rate_key = "{order[id]}"
)]
async fn nested(order: celeriac::Value) -> bool {
    order.is_true()
}

#[celeriac::task(concurrency_limit = 1, concurrency_key = "{acount}")]
async fn misspelt(account: u64) -> u64 {
    account
}

#[test]
fn rust_and_python_share_keys() {
    let error = App::builder("rust").task(misspelt).build().unwrap_err().to_string();
    assert!(
        error.contains("misspelt: concurrency_key \"{acount}\": the task has no parameter acount"),
        "{error}"
    );

    let project = on_rabbitmq();
    let python = project.limited_worker("python", "1");
    project.in_app("sync.delay('holder', waits=True)");
    project.started(1);
    let app = App::builder("rust")
        .broker(&project.broker)
        .result_backend(&project.backend)
        .limits_url(&project.variables[URL]);
    let app = app
        .config(|config| config.task_default_queue = "rust".to_owned())
        .task(sync)
        .task(nested)
        .build()
        .unwrap();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let worker = runtime.block_on(async { app.worker() });
    let (shutdown, running) = (worker.shutdown_handle(), runtime.spawn(worker.run()));
    let outcomes = project.in_app(
        "
send = lambda name, *args, **options: app.send_task(f'rust.{name}', args, queue='rust', **options)
send('sync', 'x', task_id='waits')
print(outcome(send('sync', 'x', 'a')), outcome(send('sync', 'x', 'b')), outcome(send('nested', {})), sep='\\n')",
    );
    let unfit = "TypeError('rust.nested: global_rate_key needs {order[id]}, but a value of the type dict has no item id')";
    assert_eq!(outcomes, format!("TaskRevokedError('duplicate of waits')\n'x b'\n{unfit}"));
    eventually(DEADLINE, "its place", || {
        (project.keys("show crm:a")["keys"][0]["next"][0]["id"] == "waits").then_some(())
    });
    project.release("holder");
    assert_eq!(project.in_app("print(outcome(app.AsyncResult('waits')))"), "'x a'");
    shutdown.request(celeriac::Shutdown::Warm);
    runtime.block_on(running).unwrap().unwrap();
    stop(&python);
}

#[test]
fn a_key_runs_in_order_and_its_backlog_delays_nobody() {
    on_each(|project| {
        let first = project.limited_worker("first", "2");
        project.send(
            "for n in range(300): sync.delay(f'a{n}', waits=n == 0)\nsync.delay('b', 'b')\nplain.delay('p')",
        );
        let mut started = project.wait_for_notes("started", 3);
        started.sort();
        assert_eq!(started, ["a0", "b", "p"]);
        let second = project.limited_worker("second", "2");
        project.wait_for_store(1, 299);
        project.release("a0");
        let all: Vec<_> = (0..300).map(|number| format!("a{number}")).collect();
        for file in ["started", "ended"] {
            let mut notes = project.wait_for_notes(file, 302);
            notes.retain(|note| note.starts_with('a'));
            assert_eq!(notes, all);
        }
        assert!(project.notes("times").iter().all(|note| note.ends_with(" 0")), "waiting is no retry");
        [first, second].iter().for_each(stop);
        assert_eq!(project.keys("")["key_count"], 0);
    });
}

#[test]
fn a_duplicate_names_the_task_that_runs_and_no_chord_hangs() {
    on_each(|project| {
        let worker = project.limited_worker("only", "2");
        project.in_app("once.apply_async(['first'], {'waits': True}, task_id='first')");
        project.started(1);
        let outcomes = project.in_app(
            "print(outcome(once.delay('other', 'j')), outcome(once.delay('second')), sep='\\n')
print(outcome(chain(once.s('step'), collect.s())()))
for part in once.s('part'), once.s('step') | collect.s():
    body = chord([part, plain.s('beside')], collect.s())()
    print(outcome(app.AsyncResult(body.id)))",
        );
        let (other, dropped) = outcomes.split_once('\n').unwrap();
        assert_eq!(other, "'other'");
        assert!(dropped.starts_with("TaskRevokedError('duplicate of first')\n"), "{dropped}");
        assert_eq!(
            dropped.lines().filter(|line| line.contains("duplicate of first")).count(),
            4,
            "{dropped}"
        );
        project.release("first");
        project.wait_for_store(0, 0);
        assert_eq!(project.in_app("print(outcome(once.delay('third')))"), "'third'");
        stop(&worker);
    });
}

#[test]
fn the_store_deletes_the_row_of_a_broker_in_its_database() {
    let project = crate::limits::on_postgres();
    let worker = project.limited_worker("only", "1");
    let sql =
        |statements| celeriac_testkit::postgres().sql(project.broker.rsplit('/').next().unwrap(), statements);
    sql("CREATE TABLE deletion (query text);
             CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS
                 'BEGIN INSERT INTO deletion VALUES (current_query()); RETURN OLD; END';
             CREATE TRIGGER note AFTER DELETE ON celeriac.message FOR EACH ROW WHEN (OLD.task_id = 'moved') EXECUTE FUNCTION note()");
    project.in_app("sync.apply_async(['a0'], task_id='moved').get(timeout=100)");
    assert_eq!(sql("SELECT query ~ 'limit_exchange' FROM deletion"), "t");
    stop(&worker);
}

mod ci {
    use super::*;

    #[test]
    fn a_rate_holds_across_workers_and_for_tasks_with_an_eta() {
        let project = on_rabbitmq();
        let workers = ["first", "second"].map(|name| project.limited_worker(name, "2"));
        let sent: f64 = project
            .in_app("print(time.monotonic())\nfor n in range(11): rated.apply_async([n], countdown=2)")
            .parse()
            .unwrap();
        let mut starts = times(&project, 11);
        starts.sort_by(f64::total_cmp);
        for (number, start) in starts.iter().enumerate() {
            assert!(start - sent >= 2.0 + 0.2 * number as f64, "{sent}: {starts:?}");
        }
        workers.iter().for_each(stop);
    }
}
