//! Chords that Python clients send. Python workers and those of celeriac run their headers and bodies.

use celeriac_testkit::{Process, Signal, eventually};

use crate::project::{DEADLINE, Program, Project};

/// `ours` and `theirs` create signatures for the worker of celeriac and for the Python worker.
const PRELUDE: &str = include_str!("../scripts/redis_chords_prelude.py");

fn run(options: &[&str], script: &str) -> String {
    let project = Project::on_redis("");
    let worker = project.ours("rs", &[&["-Q", "rust", "-c", "4"], options].concat());
    let python = project.theirs("py", &["-Q", "celery"]);
    let printed = project.client(&format!("{PRELUDE}{script}"));
    python.stop();
    worker.signal(Signal::TERM);
    assert_eq!(worker.wait(DEADLINE).code(), Some(0), "{}", worker.log());
    printed.trim().to_owned()
}

/// The worker that follows one which has died at this signal for a chord's body.
fn after_a_kill_at(signal: &str, restarts_late_tasks: bool) -> (Project, Process) {
    let app = format!(
        "{}
@app.task
def body(values): note('body', values)

@signals.{signal}.connect
def die(**_):
    if 'KILL_SENDER' in os.environ:
        os.killpg(0, signal.SIGKILL)",
        include_str!("../apps/noting.py")
    );
    // Celery 5.7 claims the body for as long as its retries may take, which is hours here.
    let retries = r#""task_acks_late": true, "task_publish_retry_policy": {"max_retries": 9999}"#;
    let recovery =
        format!(r#""celeriac_restart_late_tasks": {restarts_late_tasks}, "celeriac_recovery_backoff": 1"#);
    let settings = format!("{{{retries}, {recovery}}}");
    let mut project = Project::on_redis(&app).with("SETTINGS", &settings);
    project.send("chord([quick.s(1), quick.s(2)], body.s()).delay()");
    project.variables.insert("KILL_SENDER", "1".to_owned());
    lone_worker(&project).wait(DEADLINE);
    project.variables.remove("KILL_SENDER");
    let worker = lone_worker(&project);
    (project, worker)
}

fn lone_worker(project: &Project) -> Process {
    Process::start(&project.line(Program::Celeriac, "worker -l info -c 1 --without-mingle --without-gossip"))
}

/// Celery acknowledges the second run, and so has no third. After two deaths, the part comes as a copy.
#[test]
fn a_part_that_waits_for_a_dead_claim_does_not_run_again_after_a_further_kill() {
    let (project, second) = after_a_kill_at("before_task_publish", false);
    if !project.has_celery_5_7() {
        return celeriac_testkit::skip("needs Celery 5.7");
    }
    let members = "print([app.backend.client.smembers(key) for key in app.backend.client.keys('*.d')])";
    eventually(DEADLINE, "the note", || project.in_app(members).contains(":ended").then_some(()));
    second.kill();
    let third = lone_worker(&project);
    assert_eq!(project.wait_for_notes("body", 1), ["[1, 2]"]);
    assert_eq!(project.notes("quick").len(), 3, "{}", third.log());
    assert!(third.log().contains("has succeeded before"), "{}", third.log());
}

#[test]
fn the_early_return_of_a_part_that_was_killed_after_it_sent_the_body_runs_the_body_once() {
    // The dead worker may hold the body, which would otherwise wait for the visibility timeout.
    let (project, worker) = after_a_kill_at("after_task_publish", true);
    if !project.has_celery_5_7() {
        return celeriac_testkit::skip("needs Celery 5.7");
    }
    worker.wait_for_line("has succeeded before, so it does not run again", DEADLINE);
    worker.signal(Signal::TERM);
    assert_eq!(worker.wait(DEADLINE).code(), Some(0), "{}", worker.log());
}

/// This works whichever worker has finished the chord before.
#[test]
fn a_chord_may_be_sent_again() {
    let script = r#"
pairs = [(ours, ours), (ours, theirs), (theirs, theirs)]
if celery.VERSION >= (5, 7):
    # It ignores a part that ends before the last one is sent: it takes it for a late one of the time before.
    pairs.pop()
for first, last in pairs:
    frozen = chord([first('echo', 1), ours('sleep', .1), last('sleep', .3)], ours('echo'))
    body = frozen.freeze().id
    for _ in range(3):
        frozen.apply_async()
        assert value(body) == [1, .1, .3], value(body)
        assert cleaned(), left()
        app.backend.forget(body)
"#;
    run(&[], script);
}

/// Chains, groups and chords in headers, and callbacks of tasks in celeriac, have the same results as with
/// Python only.
#[test]
fn what_is_nested_ends_as_with_python_alone() {
    let script = r#"
def shapes(a, b):
    return [
        chord([group(a('echo', 1), b('echo', 2)), chain(b('add', 1, 1), a('add', 1)), a('echo', 4)], b('echo')),
        chord([chord([a('echo', 1), b('echo', 2)], a('xsum')), b('echo', 4)], a('echo')),
        chain(a('echo', 5), group(a('add', 1), b('add', 2)), a('xsum'), b('add', 1)),
        chain(group(a('echo', 5), b('echo', 6)), group(a('echo'), b('echo')), b('echo')),
        chord([a('echo', 1)], chain(b('echo'), a('echo'), b('xsum'))),
    ]
alone = [shape.apply_async().get(timeout=60) for shape in shapes(theirs, theirs)]
for makers in (ours, theirs), (theirs, ours), (ours, ours):
    seen = [shape.apply_async().get(timeout=60) for shape in shapes(*makers)]
    assert seen == alone, (seen, alone)
print(alone)
# Python's worker hangs when it has to join a header that ends in a group; ours does not.
nested = chord([chain(ours('echo', 1), group(ours('add', 1), ours('add', 2))), ours('echo', 4)], theirs('echo'))
print(nested.apply_async().get(timeout=60))
"#;
    let seen = run(&[], script);
    assert_eq!(seen, "[[2, 1, 3, 4], [3, 4], 14, [[5, 6], [5, 6]], 1]\n[[2, 3], 4]");
}

/// `result_chord_ordered` is off, which both sides must agree on.
#[test]
fn results_may_come_in_the_order_of_their_ends() {
    let script = r#"
app.conf.result_backend_transport_options = {'result_chord_ordered': False}
import itertools, uuid
for order in itertools.permutations(range(3)):
    # Each part waits in a queue of its own until the parts before it are counted.
    queues = [str(uuid.uuid4()) for _ in order]
    result = chord([to(queue)('echo', n) for n, queue in enumerate(queues)])(ours('echo'))
    counted = app.backend.get_key_for_group(result.parent.id, '.j')
    for before, n in enumerate(order):
        until = time.time() + 60
        while app.backend.client.llen(counted) < before:
            assert time.time() < until, (order, before)
            time.sleep(.01)
        with app.connection() as broker:
            assert broker.default_channel.client.rpoplpush(queues[n], 'rust')
    seen = result.get(timeout=60)
    assert seen == list(order), (seen, order)
assert cleaned(), left()
"#;
    run(&["result_chord_ordered=false"], script);
}

#[test]
fn a_part_that_was_killed_before_it_sent_the_body_ends_its_chord_and_stalls_no_task() {
    let (project, worker) = after_a_kill_at("before_task_publish", false);
    if project.has_celery_5_7() {
        // The dead run's claim delays the body, and the worker has only one slot.
        worker.wait_for_line("succeeded in", DEADLINE);
        project.send("quick.delay('other')");
        worker.wait_for_line("s: 'other'", DEADLINE);
        let log = worker.log();
        assert!(!log.contains("Task proj.body") && !log.contains("Cannot write"), "{log}");
    }
    worker.wait_for_line("Task proj.body", DEADLINE);
}

/// If a task of the header fails, the body fails and its error callbacks run. The other tasks keep their
/// results.
#[test]
fn a_part_that_fails_fails_the_body() {
    let script = r#"
import uuid
for body in ours, theirs:
    for last in ours, theirs:
        for bad in ours('fail', 'it broke'), theirs('fail', 'it broke'), chain(ours('fail', 'it broke'), ours('echo')):
            errback = str(uuid.uuid4())
            called = body('xsum')
            called.link_error(ours('echo', task_id=errback))
            result = chord([bad, last('sleep', .2)])(called)
            error = result.get(timeout=60, propagate=False)
            part = result.parent.results[0].id
            assert isinstance(error, ChordError), repr(error)
            assert str(error) == f"Dependency {part} raised ValueError('it broke')", error
            assert value(errback) == result.id
            assert value(result.parent.results[1].id) == .2
# With Python's worker the outer one waits for ever.
for inner in ours('echo'), chain(theirs('echo'), ours('echo')):
    nested = chord([chord([ours('fail', 'it broke')], inner), theirs('echo', 4)], theirs('xsum'))
    error = nested.apply_async().get(timeout=60, propagate=False)
    assert isinstance(error, ChordError) and 'raised ChordError(' in str(error), repr(error)
"#;
    run(&[], script);
}

mod ci {
    use super::*;

    /// The worker of the last task calls the body, with the results in the order of the header. No key remains in
    /// Redis.
    #[test]
    fn whoever_ends_last_calls_the_body() {
        let script = r#"
for body in ours, theirs:
    both = [maker('add', n, n) for n in range(50) for maker in (ours, theirs)]
    assert chord(both)(body('xsum')).get(timeout=60) == 4 * sum(range(50))
    for last in ours, theirs:
        header = [last('sleep', .3), theirs('echo', 'b'), ours('echo', 'c'), ours('echo', None), theirs('echo', [1.5, {'a': 'ö'}])]
        seen = chord(header)(body('echo')).get(timeout=60)
        assert seen == [.3, 'b', 'c', None, [1.5, {'a': 'ö'}]], seen
    assert chord([ours('echo', 1, ignore_result=True), theirs('echo', 2)])(body('xsum')).get(timeout=60) == 3
    assert (group([ours('echo', 1), theirs('echo', 2)]) | body('xsum') | ours('add', 1) | theirs('add', 1))().get(timeout=60) == 5
    assert chord([ours('flaky', 1), theirs('echo', 4)])(body('xsum')).get(timeout=60) == 5
assert cleaned(), left()
"#;
        run(&[], script);
    }
}
