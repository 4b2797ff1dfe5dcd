//! A waiting task belongs to its broker.

use std::time::Duration;

use celeriac_testkit::{Signal, eventually, redis};

use super::{APP, URL};
use crate::project::{DEADLINE, Program, Project, behind_proxy, end, output, redis_cli, stop};

#[test]
fn staging_leaves_the_tasks_of_production_to_any_address_of_its_broker() {
    for on_broker in [Project::on_rabbitmq, Project::on_redis] {
        let store = redis().fresh_url();
        let [production, staging] = [(); 2].map(|()| on_broker(APP).with(URL, &store));
        let old = production.limited_worker("old", "2");
        production.in_app("late.delay('a0', waits=True)\nlate.delay('a1')");
        production.wait_for_store(1, 1);
        end(&old, &[Signal::QUIT]);

        let stranger = staging.limited_worker("stranger", "2");
        stranger.wait_for_line("has tasks of another broker", DEADLINE);
        assert_eq!(staging.in_app("print(outcome(late.delay('own', 'b')))"), "'own'");
        let purged = output(&staging.line(Program::Celeriac, "limits purge --all"));
        assert!(purged.contains("Deleted 0 tasks.\nLeft 2 tasks of other brokers"), "{purged}");

        let (address, _proxy) = behind_proxy(&production.broker, Duration::ZERO);
        let moved = Project::at(APP, address, production.backend.clone()).with(URL, &store);
        moved.release("a0");
        let new = moved.limited_worker("new", "2");
        assert_eq!([moved.started(2), staging.started(1)], ["a0 a1", "own"]);
        [new, stranger].iter().for_each(stop);
    }
}

#[test]
fn workers_that_reach_a_new_store_together_share_unique_keys_under_any_address() {
    // Each reads the store before the other has written to it.
    let (store, network) = behind_proxy(&redis().fresh_url(), Duration::from_millis(400));
    network.stall(true);
    let one = Project::on_rabbitmq(APP).with(URL, &store);
    let (address, _proxy) = behind_proxy(&one.broker, Duration::ZERO);
    let other = Project::at(APP, address, one.backend.clone()).with(URL, &store);
    let workers = [(&one, "a"), (&other, "b")].map(|(project, name)| {
        project.worker(Program::Celeriac, &["-n", name, "-Q", name, "-c", "1", "--without-mingle"])
    });
    one.in_app("for queue in 'ab': once.apply_async([queue], {'waits': True}, queue=queue)");
    network.stall(false);
    let started = eventually(DEADLINE, "both calls have started or are dropped", || {
        let started = one.notes("started").len() + other.notes("started").len();
        let dropped = workers.iter().filter(|worker| worker.log().contains("duplicate of")).count();
        (started + dropped == 2).then_some(started)
    });
    assert_eq!(started, 1);
}

/// Another loopback address gives the broker another name, as another host name does.
#[test]
fn an_adopted_name_outlasts_the_data_of_the_broker() {
    let store = redis().fresh_url();
    let mut project = Project::on_redis(APP).with(URL, &store);
    let removed = project.limited_worker("removed", "2");
    project.in_app("late.delay('first')");
    project.started(1);
    stop(&removed);
    project.broker = project.broker.replace("127.0.0.1", "localhost");
    let old = project.limited_worker("stable", "2");
    project.in_app("late.delay('a0', waits=True)\nlate.delay('a1')");
    project.started(2);
    project.wait_for_store(1, 1);
    end(&old, &[Signal::QUIT]);
    assert_eq!(redis_cli(&store, &["ZCARD", "celeriac.limits.brokers"]), "1");
    redis_cli(&project.broker, &["FLUSHDB"]);
    project.release("a0");
    let new = project.limited_worker("stable", "2");
    assert_eq!(project.started(4), "first a0 a0 a1");
    stop(&new);
}
