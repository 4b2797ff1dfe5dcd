//! What a bootstep gets from Celery's `Gossip` and `Mingle`.

use std::fs;

use celeriac_testkit::{Process, Signal, eventually};

use crate::project::{DEADLINE, Program, Project};

const APP: &str = include_str!("apps/gossip.py");

fn worker(project: &Project, program: Program, name: &str) -> Process {
    project.worker(program, &["-n", name, "-c", "1", "-Q", "celery,other"])
}

fn notes(project: &Project) -> Vec<String> {
    let notes = fs::read_to_string(project.dir.path().join("notes")).unwrap_or_default();
    notes.lines().map(str::to_owned).collect()
}

fn wait_for_note(project: &Project, note: &str) {
    eventually(DEADLINE, note, || notes(project).iter().any(|line| line == note).then_some(()));
}

#[test]
fn state_attributes_and_mingle_are_as_in_celery() {
    for program in [Program::Celeriac, Program::Celery] {
        let project = Project::on_rabbitmq(APP);
        let (one, two) = (worker(&project, program, "one@h"), worker(&project, program, "two@h"));
        wait_for_note(&project, "one@h: join two@h True 2.0 Linux, 1 alive");
        wait_for_note(&project, "two@h: join one@h True 2.0 Linux, 1 alive");
        let script = r#"from proj import *
app.control.cancel_consumer('celery', destination=['one@h'], reply=True, timeout=60)
note.delay('work').get(60)
until(lambda: on('one@h', '[(w.processed, w.active) for w in gossip.state.alive_workers()]') == '[(1, 0)]')
print(on('one@h', '[(w.active, len(w.loadavg), w.clock > 0, w.status_string) for w in gossip.state.alive_workers()]'))
print(on('one@h', 'gossip.label, gossip.name, gossip.enabled, gossip.interval, gossip.compatible_transport(c.app)'))
print(on('one@h', 'gossip.periodic(), gossip.register_timer(), len(gossip.get_consumers(c.connection.channel()))'))
print(on('one@h', 'list(gossip.state.workers), gossip.full_hostname == f"one@h.{c.pid}", gossip in c.steps'))
print(on('one@h', 'mingle.sync_with_node(c, clock=5000, revoked={"bill": 1e9}), c.app.clock.value > 5000'))
print(app.control.inspect(['one@h'], timeout=60).clock()['one@h']['clock'] > 5000)
on('one@h', 'c.event_dispatcher.send("worker-greeting", text="hello")')
until(lambda: 'two@h hears hello' in notes())
print(app.control.inspect(['one@h'], timeout=60).revoked())"#;
        let expected = "[(0, 3, True, 'ONLINE')]\n\
                        ('Gossip', 'celery.worker.consumer.gossip.Gossip', True, 5.0, True)\n\
                        (None, None, 1)\n(['two@h'], True, True)\n(None, True)\nTrue\n{'one@h': ['bill']}";
        assert_eq!(project.python(script), expected, "{program:?}: {}", one.log());
        two.signal(Signal::TERM);
        wait_for_note(&project, "one@h: leave two@h False 2.0 Linux, 0 alive");
        // The greeting is no heartbeat of another process.
        assert!(!(one.log() + &two.log()).contains("two workers named"), "{}", one.log());
    }
}

#[test]
fn the_winner_of_an_election_acts_through_the_app() {
    elect_and_kill_the_leader(Project::on_redis(APP));
}

#[test]
fn it_does_so_on_postgres() {
    elect_and_kill_the_leader(Project::on_postgres(APP));
}

fn elect_and_kill_the_leader(project: Project) {
    let workers = ["one@h", "two@h", "three@h"].map(|name| worker(&project, Program::Celeriac, name));
    let hello = "from proj import *; until(lambda: on('three@h', 'sorted(mingle.send_hello(c))') == \"['one@h', 'two@h']\")";
    project.python(hello);
    project.python("import proj; proj.elect_canvases()");
    let expected = ["chain", "chain", "group", "group", "own topic", "routed to other in 2030"];
    let actions = eventually(DEADLINE, "all actions", || {
        let mut actions: Vec<_> = notes(&project).into_iter().filter(|note| !note.contains('@')).collect();
        actions.sort();
        (actions.len() >= expected.len()).then_some(actions)
    });
    assert_eq!(actions, expected, "{}", workers[0].log());
    // The first worker leads.
    workers[0].kill();
    wait_for_note(&project, "three@h: lost one@h False 2.0 Linux, 1 alive");
}

mod ci {
    use super::*;

    #[test]
    fn a_step_may_extend_gossip_and_stand_when_it_starts() {
        let steps = "
class Mine(Gossip):
    def on_node_join(self, worker):
        note(f'subclass: {worker.hostname} {worker.freq}')
        super().on_node_join(worker)

    def start(self, c):
        super().start(c)
        self.election(c.hostname, 'mine', f'{c.hostname} has won')

app.steps['consumer'].add(Mine)";
        let project = Project::on_redis(&format!("{APP}\n{steps}"));
        let _one = worker(&project, Program::Celeriac, "one@h");
        wait_for_note(&project, "one@h has won");
        // Its next heartbeat is far away: the first worker has to hear `worker-online`.
        let _two =
            project.worker(Program::Celeriac, &["-n", "two@h", "-c", "1", "--heartbeat-interval", "300"]);
        wait_for_note(&project, "subclass: two@h 300.0");
        wait_for_note(&project, "one@h: join two@h True 300.0 Linux, 1 alive");
    }
}
