//! A countdown outlasts a lost connection. It runs from memory only if the broker has certainly lost it.

use std::time::Duration;

use celeriac_testkit::{Process, Proxy, Redis, Signal, eventually, rabbitmq, redis};

use super::{APP, distant_worker, places, wait_until_received, worker};
use crate::project::{DEADLINE, Program, Project, stop};

/// Makes a change while a worker is frozen and has lost its connections.
fn meanwhile<T>(worker: &Process, network: &Proxy, change: impl FnOnce() -> T) -> T {
    worker.signal_group(Signal::STOP);
    network.cut();
    let outcome = change();
    worker.signal_group(Signal::CONT);
    outcome
}

fn delete(project: &Project, queue: &str) {
    project.in_app(&format!("with app.connection() as used: used.default_channel.queue_delete({queue:?})"));
}

fn wait_until_scheduled(project: &Project, name: &str, count: usize) {
    let script = format!(
        "print(*map(len, (app.control.inspect(['{name}@h'], timeout=3).scheduled() or {{}}).values()))"
    );
    eventually(DEADLINE, "the countdowns", || (project.in_app(&script) == count.to_string()).then_some(()));
}

fn markers(project: &Project) -> Vec<String> {
    let queues = rabbitmq().management(&format!("queues/{}", project.vhost().name()));
    let markers =
        queues.as_array().unwrap().iter().filter(|queue| queue["arguments"]["x-expires"] == 3_600_000);
    markers.map(|queue| queue["name"].as_str().unwrap().to_owned()).collect()
}

#[test]
fn it_runs_once_whether_its_queue_ends_is_deleted_or_survives() {
    let queues =
        "[Broadcast('all'), Queue('deleted', routing_key='deleted'), Queue('kept', routing_key='kept')]";
    let project = Project::on_rabbitmq(&format!(
        "{APP}\nfrom kombu import Queue\nfrom kombu.common import Broadcast\napp.conf.task_queues = {queues}"
    ));
    let (holder, network) = distant_worker(&project, "-c 1");
    project.send("for name in 'all', 'deleted', 'kept': long.apply_async([name], queue=name, countdown=15)");
    project.release("long");
    wait_until_received(&holder, 3);
    meanwhile(&holder, &network, || delete(&project, "deleted"));
    project.wait_for_notes("long", 3);
    stop(&holder);
    let mut notes = project.notes("long");
    notes.sort();
    assert_eq!(notes, ["all distant@h False", "deleted distant@h False", "kept distant@h True"]);
}

#[test]
fn it_outlasts_the_data_of_rabbitmq_although_another_worker_declares_its_queue_first() {
    let project = Project::on_rabbitmq(APP);
    let (holder, network) = distant_worker(&project, "-c 1");
    project.send("quick.apply_async([0], countdown=3000)");
    let marker = eventually(DEADLINE, "the marker", || markers(&project).pop());
    wait_until_scheduled(&project, "distant", 1);
    let _other = meanwhile(&holder, &network, || {
        ["celery", &marker].iter().for_each(|queue| delete(&project, queue));
        worker(&project, Program::Celeriac, "other", "-c 1")
    });
    holder.wait_for_line("has lost 1 tasks", DEADLINE);
    network.cut();
    eventually(DEADLINE, "a reconnect", || (holder.log().matches(" ready.").count() == 3).then_some(()));
    wait_until_scheduled(&project, "distant", 1);
    stop(&holder);
    assert!(holder.log().contains("has waited in memory: it is lost"));
}

#[test]
fn it_outlasts_a_queue_that_is_deleted_under_its_consumer() {
    let project = Project::on_rabbitmq(APP);
    let holder = worker(&project, Program::Celeriac, "holder", "-c 1");
    project.send("quick.apply_async([0], countdown=15)");
    wait_until_received(&holder, 1);
    delete(&project, "celery");
    holder.wait_for_line("The broker cancelled the consumer", DEADLINE);
    project.wait_for_notes("quick", 1);
    stop(&holder);
    assert_eq!((project.notes("quick").len(), markers(&project)), (1, Vec::new()));
}

#[test]
fn it_outlasts_the_data_of_redis() {
    let server = Redis::start();
    let project = Project::at(APP, server.url(0), redis().fresh_url());
    let (holder, network) = distant_worker(&project, "-c 1");
    project.send("quick.apply_async([0], countdown=10)");
    wait_until_received(&holder, 1);
    meanwhile(&holder, &network, || server.cli(&["FLUSHALL"]));
    project.wait_for_notes("quick", 1);
    stop(&holder);
    assert_eq!((project.notes("quick").len(), server.cli(&["LLEN", "celery"]).trim()), (1, "0"));
}

#[test]
fn it_is_forgotten_if_the_broker_has_given_it_to_another_worker() {
    for project in [Project::on_rabbitmq(APP), Project::on_redis(APP).with("CELERIAC_LOST_AFTER", "5")] {
        let (holder, network) = distant_worker(&project, "-c 1");
        project.send("quick.apply_async([0], countdown=3000)");
        wait_until_received(&holder, 1);
        let other = worker(&project, Program::Celeriac, "other", "-c 1");
        meanwhile(&holder, &network, || wait_until_received(&other, 1));
        wait_until_scheduled(&project, "distant", 0);
    }
}

#[test]
fn it_is_forgotten_if_its_queue_may_have_kept_it() {
    let queue = "Queue('celery', queue_arguments={'x-message-ttl': 3_600_000})";
    for mode in ["standard", "celery"] {
        let app = format!("{APP}\nfrom kombu import Queue\napp.conf.task_queues = [{queue}]");
        let project = Project::on_rabbitmq(&app).with("CELERIAC_DELIVERY", mode);
        let (holder, network) = distant_worker(&project, "-c 1");
        project.send("quick.apply_async([0], countdown=3000)");
        wait_until_received(&holder, 1);
        let other = worker(&project, Program::Celeriac, "other", "-c 1");
        meanwhile(&holder, &network, || wait_until_received(&other, 1));
        wait_until_scheduled(&project, "distant", 0);
    }
}

#[test]
fn the_preset_celery_takes_no_more_of_them_from_a_quorum_queue_than_celery() {
    let queue = "Queue('celery', queue_arguments={'x-queue-type': 'quorum'})";
    let app = format!("{APP}\nfrom kombu import Queue\napp.conf.task_queues = [{queue}]");
    for (mode, count, expected) in [("celery", 4, "0 4 16"), ("standard", 20, "0 20 0")] {
        let project = Project::on_rabbitmq(&app).with("CELERIAC_DELIVERY", mode);
        project.send("for number in range(20): quick.apply_async([number], countdown=3000)");
        let holder = worker(&project, Program::Celeriac, "holder", "-c 1");
        wait_until_received(&holder, count);
        project.in_app("time.sleep(5)");
        assert_eq!(places(&project, "celery"), expected);
    }
}

mod ci {
    use super::*;

    #[test]
    fn one_that_ignores_its_result_does_not_wait_for_the_store() {
        let mut project = Project::on_redis(APP).with("SETTINGS", r#"{"task_ignore_result": true}"#);
        let (backend, store) = project.distant_backend(Duration::ZERO);
        project.backend = backend;
        let holder = worker(&project, Program::Celeriac, "holder", "-c 1");
        store.stall(true);
        project.send("for number in range(3): quick.apply_async([number], countdown=1)");
        project.wait_for_notes("quick", 3);
        assert!(store.connections().is_empty(), "{}", holder.log());
    }
}
