//! A worker keeps its tasks when its connections fail.

use std::time::Duration;

use celeriac_testkit::{Process, Proxy, free_port};

use super::{APP, on_each_server, wait_for_records, watch_for};
use crate::project::{DEADLINE, Program, Project, behind_proxy, start};

const LOST_AFTER: u64 = 30;

fn quiet_worker(project: &Project, options: &str) -> Process {
    let line = format!(
        "worker -c 1 -l debug --without-mingle --without-gossip --without-heartbeat {options} -- \
         celeriac_lost_after={LOST_AFTER}"
    );
    start(&project.line(Program::Celeriac, &line), " ready.")
}

/// Returns a judge, and a worker behind a proxy that runs the task `charge`.
fn charging(project: &mut Project, has_second_url: bool) -> (Process, Process, Proxy) {
    let judge = quiet_worker(project, "-n judge -Q spare");
    // Its own record keeps it in that role.
    project.in_app("early.apply_async(['other'], queue='spare')");
    wait_for_records(&judge, 1);
    let (through, proxy) = behind_proxy(&project.broker, Duration::ZERO);
    let urls = if has_second_url { format!("{through};{}", project.broker) } else { through };
    let direct = std::mem::replace(&mut project.broker, urls);
    let worker = quiet_worker(project, "-n busy");
    project.broker = direct;
    project.in_app("early.apply_async(['charge'], link_error=errback.s('charge'))");
    wait_for_records(&worker, 1);
    (judge, worker, proxy)
}

/// Checks that the worker has gone on writing to the log. An answer to the judge's last question would save the task too.
fn stays_heard(project: &Project, judge: &Process) {
    watch_for(LOST_AFTER + 10);
    project.release("charge");
    assert_eq!(project.wait_for_notes("charge", 2), ["began", "ended"]);
    assert!(!judge.log().contains("celery@busy"), "{}", judge.log());
}

#[test]
fn its_node_loses_power() {
    let mut project = Project::on_rabbitmq(APP);
    let (judge, worker, proxy) = charging(&mut project, true);
    proxy.lose_power();
    stays_heard(&project, &judge);
    assert!(!worker.log().contains("alarm"), "{}", worker.log());
}

#[test]
fn a_proxy_keeps_them_open_without_passing_anything_on() {
    on_each_server(|mut project| {
        let (judge, _worker, proxy) = charging(&mut project, false);
        proxy.connections().iter().for_each(|connection| connection.hold(true));
        stays_heard(&project, &judge);
    });
}

#[test]
fn only_the_one_that_consumes_is_left() {
    let mut project = Project::on_rabbitmq(APP);
    let (judge, worker, proxy) = charging(&mut project, false);
    proxy.redirect(free_port());
    proxy.connections().iter().skip(1).for_each(|connection| connection.cut());
    worker.wait_for_line("shows that the log is behind", DEADLINE);
    // The queue has to outlast the worker.
    worker.kill();
    judge.wait_for_line("its end may have gone unrecorded", DEADLINE);
    assert_eq!(project.notes("charge"), ["began"]);
}
