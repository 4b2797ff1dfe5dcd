//! The limit store after `docs/guides/move-to-postgresql.md`.

use celeriac_testkit::{Signal, redis};

use super::{APP, URL};
use crate::project::{DEADLINE, Program, Project, output, stop};

const AS_ON_REDIS: &str = r#"{"broker_transport_options": {"priority_order": "lowest_first"}}"#;

#[test]
fn waiting_tasks_move_to_a_store_in_postgres_and_keep_the_order_of_redis() {
    let project = Project::on_postgres(APP).with("SETTINGS", AS_ON_REDIS).with(URL, redis().fresh_url());
    let old = project.limited_worker("old", "2");
    project.send("sync.delay('old', waits=True)");
    project.started(1);
    project.send("for rank in 5, 200, 2: sync.apply_async([str(rank)], priority=rank)");
    project.wait_for_store(1, 3);

    old.signal(Signal::TERM);
    old.wait_for_line("Warm shutdown", DEADLINE);
    project.release("old");
    assert!(old.wait(DEADLINE).success(), "{}", old.log());
    project.send("sync.delay('new', waits=True)");
    output(&project.line(Program::Celeriac, "limits return"));
    project.wait_for_store(0, 0);

    let url = project.broker.clone();
    let project = project.with(URL, url);
    let new = project.limited_worker("new", "2");
    project.started(2);
    // They arrive last, so only the store can put them first.
    project.send("for rank in 3, None: sync.apply_async([str(rank)], priority=rank)");
    project.wait_for_store(1, 5);
    project.release("new");
    assert_eq!(project.started(7), "old new None 2 3 5 200");
    stop(&new);
}
