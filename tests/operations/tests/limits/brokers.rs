//! A waiting task belongs to its broker.

use std::time::Duration;

use celeriac_testkit::{Signal, redis};

use super::{APP, URL};
use crate::project::{DEADLINE, Program, Project, behind_proxy, end, output, stop};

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
