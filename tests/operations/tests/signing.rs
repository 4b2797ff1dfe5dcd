//! Apps that sign their messages (`app.setup_security`).

use celeriac_testkit::{Process, Signal, eventually};

use crate::project::{DEADLINE, Program, Project};

const APP: &str = include_str!("apps/signing.py");

pub fn with_keys(project: Project) -> Project {
    for name in ["app", "other"] {
        let mut openssl = project.any_command("openssl");
        openssl.args(["req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", &format!("/CN={name}")]);
        openssl.args(["-keyout", &format!("{name}.key"), "-out", &format!("{name}.pem")]);
        assert!(openssl.output().unwrap().status.success());
    }
    project
}

/// A worker with these variables.
fn worker(project: &Project, program: Program, variables: &[(&str, &str)], options: &[&str]) -> Process {
    let mut command = project.command(program, &["-A", "proj", "worker", "-l", "debug", "-c", "1"]);
    let worker = Process::start(command.args(options).envs(variables.iter().copied()));
    worker.wait_for_line(" ready.", DEADLINE);
    worker
}

#[test]
fn remote_control_mingle_and_elections_work_with_signed_messages() {
    control_mingle_and_elect(&with_keys(Project::on_redis(APP)), "auth");
}

#[test]
fn remote_control_mingle_and_elections_work_with_encryption_in_the_place_of_json() {
    let project = Project::on_redis(APP);
    project.dir.write("encrypts", "");
    control_mingle_and_elect(&project, "json");
}

fn control_mingle_and_elect(project: &Project, events: &str) {
    let start = |name| worker(project, Program::Celeriac, &[("EVENTS", events)], &["-n", name]);
    let first = start("one@h");
    project.python("from proj import *; app.control.revoke('revoked'); ask('ping', 1)");
    let second = start("two@h");
    let script = "from proj import *
print(sorted(name for one in ask('revoked', 2) for name, ids in one.items() if ids == ['revoked']))
all_know(2)
note.apply_async(['revoked'], task_id='revoked')
app.control.election('one', 'task', note.s('elected'))
print(until(ran))";
    assert_eq!(project.python(script), "['one@h', 'two@h']\n['elected']", "{}{}", first.log(), second.log());
    assert!(second.log().contains("gossip: following one@h"), "{}", second.log());
    assert!(!(first.log() + &second.log()).contains("ERROR"), "{}{}", first.log(), second.log());
}

#[test]
fn events_are_signed_while_a_task_blocks_the_main_process() {
    let project = with_keys(Project::on_redis(APP));
    let worker = worker(&project, Program::Celeriac, &[("EVENTS", "auth")], &["-E", "-P", "solo"]);
    let script = "from proj import *; print(content_types_of_events(), len(ask('ping', 1)))";
    assert_eq!(project.python(script), "['application/data'] 1", "{}", worker.log());
}

#[test]
fn the_serializer_is_started_again_after_its_death() {
    let project = with_keys(Project::on_redis(APP));
    let worker = worker(&project, Program::Celeriac, &[], &["-P", "solo"]);
    let children = std::fs::read_to_string(format!("/proc/{0}/task/{0}/children", worker.id())).unwrap();
    // The messenger is the first child.
    let serializer = children.split_whitespace().nth(1).unwrap();
    let script = format!("from proj import *; os.kill({serializer}, 9); print(len(ask('ping', 1)))");
    assert_eq!(project.python(&script), "1", "{}", worker.log());
    worker.signal(Signal::TERM);
    assert!(worker.wait(DEADLINE).success(), "{}", worker.log());
}

#[test]
fn nothing_unsigned_gets_in_by_the_cluster_or_by_events() {
    let project = with_keys(Project::on_rabbitmq(APP));
    let signed = worker(&project, Program::Celeriac, &[("EVENTS", "auth")], &["-n", "signed@h"]);
    let keyless =
        worker(&project, Program::Celeriac, &[("NO_KEY", "1")], &["-n", "keyless@h", "-Q", "other"]);
    project.python(
        "import os; os.environ['NO_KEY'] = '1'; from proj import *
app.control.revoke('bill')
ask('ping', 1)
for exchange in ('celeriac.cluster.celeryev', 'celeriac.cluster.celeryev:auth:auth'):
    publish_unsigned(exchange, 'all.change', {'type': 'delta', 'ids': [['bill', 1.0]]})",
    );
    signed.wait_for_line("gossip: ignored ", DEADLINE);
    signed.wait_for_line("cannot decode an event (worker.", DEADLINE);
    let script = "from proj import *; note.apply_async(['bill'], task_id='bill'); note.delay('other')
until(lambda: 'other' in ran()); print(ran())";
    assert_eq!(project.python(script), "['bill', 'other']", "{}", signed.log());
    assert!(!signed.log().contains("keyless@h joined"), "{}", signed.log());
    assert!(keyless.log().contains("gossip: leading") && signed.log().contains("gossip: leading"));
}

#[test]
fn a_bootstep_gets_only_signed_events() {
    let step = "
from celery import bootsteps
class Greetings(bootsteps.StartStopStep):
    def __init__(self, c, **options):
        c.gossip.event_handlers['worker.greeting'] = lambda event: note(event['text'])
app.steps['consumer'].add(Greetings)";
    let project = with_keys(Project::on_rabbitmq(&format!("{APP}{step}")));
    let worker = worker(&project, Program::Celeriac, &[("EVENTS", "auth")], &[]);
    let script = "from proj import *
publish_unsigned('celeryev', 'worker.greeting', {'text': 'unsigned'})
with app.producer_or_acquire() as producer:
    send = lambda body, **options: producer.publish(body, exchange='celeryev', routing_key='worker.greeting', **options)
    send('junk', content_type='application/data')
    send({'text': 'signed'}, serializer='auth')
print(until(ran))";
    assert_eq!(project.python(script), "['signed']", "{}", worker.log());
}

#[test]
fn a_worker_that_does_not_trust_its_own_key_gossips_like_celery() {
    let project = with_keys(Project::on_redis(APP));
    let worker = worker(&project, Program::Celeriac, &[("KEY", "other"), ("STORE", "app.pem")], &[]);
    assert!(
        worker.log().contains("refuses its own messages; falling back to classic gossip"),
        "{}",
        worker.log()
    );
    project.python("from proj import *; app.control.election('one', 'task', note.s('elected'))");
    worker.wait_for_line("I won the election", DEADLINE);
}

#[test]
fn workers_of_two_exchanges_elect_one_winner() {
    let app = "import os\nfrom celery import Celery\napp = Celery('proj')\n\
               app.conf.update(task_serializer='pickle', accept_content=os.environ.get('ACCEPT', 'pickle').split())\n\
               @app.task\ndef noop(): pass";
    let project = Project::on_redis(app);
    let shared = worker(&project, Program::Celeriac, &[("ACCEPT", "json pickle")], &["-n", "shared@h"]);
    let separate = worker(&project, Program::Celeriac, &[], &["-n", "separate@h"]);
    shared.wait_for_line("separate@h joined the party", DEADLINE);
    separate.wait_for_line("shared@h joined the party", DEADLINE);
    project.python("from proj import *; app.control.election('one', 'task', noop.s())");
    separate.wait_for_line("I won the election", DEADLINE);
    let decision = eventually(DEADLINE, "a decision", || {
        let log = shared.log();
        log.lines().find(|line| line.contains("I won the") || line.contains("elected for")).map(str::to_owned)
    });
    assert!(decision.contains("node separate@h."), "{}", shared.log());
}

#[test]
fn a_signed_worker_mingles_with_celerys_and_reads_its_events() {
    let project = with_keys(Project::on_rabbitmq(APP));
    let theirs = worker(&project, Program::Celery, &[("EVENTS", "auth")], &["-n", "theirs@h"]);
    project.python("from proj import *; app.control.revoke('revoked'); ask('ping', 1)");
    let ours = worker(&project, Program::Celeriac, &[("EVENTS", "auth")], &["-n", "ours@h"]);
    // On a busy machine, the answer arrives after the start.
    ours.wait_for_line("mingle: processing reply from theirs@h", DEADLINE);
    let script = "from proj import *; print(app.control.inspect(['ours@h'], timeout=60).revoked())";
    assert_eq!(project.python(script), "{'ours@h': ['revoked']}", "{}", ours.log());
    ours.wait_for_line("theirs@h joined the party", DEADLINE);
    theirs.wait_for_line("ours@h joined the party", DEADLINE);
}

mod ci {
    use super::*;

    #[test]
    fn tasks_are_checked_on_receipt_in_both_protocols() {
        let project = with_keys(Project::on_redis(APP));
        let worker = worker(&project, Program::Celeriac, &[], &["-n", "w@h"]);
        project.python(
            "import os; os.environ['NO_KEY'] = '1'; from proj import *
note.apply_async(['json'], countdown=1000)
from kombu.serialization import register
register('forged', lambda body: 'abcd', None, 'application/data')
note.apply_async(['forged'], countdown=1000, serializer='forged')",
        );
        let script = "from proj import *
app.conf.task_protocol = 1
note.apply_async(['first protocol'], link=note.si('linked'))
until(lambda: 'linked' in ran())
print(ran(), ask('scheduled', 1))";
        assert_eq!(
            project.python(script),
            "['first', 'protocol', 'linked'] [{'w@h': []}]",
            "{}",
            worker.log()
        );
        assert_eq!(worker.log().matches("Received invalid task message").count(), 2, "{}", worker.log());
    }
}
