//! The main figures of the contenders, side by side.

use super::contender::Contender;
use super::report::{Row, shown};
use super::server::Server;
use crate::bench::table::print;

/// A storm, what its line is called, and its figures.
const STORMS: [(&str, &str, &[&str]); 4] = [
    ("start", "a joint start: s until ready / all know all", &["ready s", "settled s"]),
    ("revokes", "with 50,000 revokes: s until all know all / revoked tasks run", &["settled s", "ran"]),
    (
        "freeze",
        "a freeze: s to settle / wrongly lost / takeovers",
        &["settled s", "wrongly lost", "takeovers"],
    ),
    ("cut", "a cut: s to settle / wrongly lost / takeovers", &["settled s", "wrongly lost", "takeovers"]),
];

pub fn print_table(rows: &[Row], contenders: &[Contender]) {
    let mut lines = Vec::new();
    let mut add = |title: String, cell: &dyn Fn(Contender) -> Option<String>| {
        let cells: Vec<_> = contenders.iter().map(|contender| cell(*contender)).collect();
        if cells.iter().any(Option::is_some) {
            let cells = cells.into_iter().map(|cell| cell.unwrap_or_else(|| "not reached".to_owned()));
            lines.push([title].into_iter().chain(cells).collect());
        }
    };
    let figure = |key: (Contender, &str, usize, &str), name: &str| {
        rows.iter().rfind(|row| (row.contender, row.broker, row.size, row.storm) == key)?.figure(name)
    };
    for broker in Server::names() {
        let sizes = || rows.iter().filter(|row| row.broker == broker).map(|row| row.size);
        let size = sizes().max().unwrap_or(0);
        for (storm, title, names) in STORMS {
            add(format!("{broker} x {size}, {title}"), &|who| {
                let figures = names.iter().map(|name| figure((who, broker, size, storm), name).map(shown));
                Some(figures.collect::<Option<Vec<_>>>()?.join(" / "))
            });
        }
        // The largest fleet in which all have come to rest.
        let idle = |who, size, name| figure((who, broker, size, "rest"), name);
        let is_common =
            |size: &usize| contenders.iter().all(|who| idle(*who, *size, "CPU ms/s each").is_some());
        let size = sizes().filter(is_common).max().unwrap_or(size);
        add(format!("{broker} x {size}, an idle worker's wake-ups a second"), &|who| {
            idle(who, size, "wake-ups/s each").map(shown)
        });
        add(format!("{broker} x {size}, its CPU time: ms a second"), &|who| {
            idle(who, size, "CPU ms/s each").map(shown)
        });
    }
    let only = |who, name| rows.iter().filter(|row| row.contender == who).find_map(|row| row.figure(name));
    add("requests of a start on RabbitMQ".to_owned(), &|who| only(who, "requests each").map(shown));
    add("the same in a running cluster".to_owned(), &|who| only(who, "requests each to join").map(shown));
    add("a task's bytes through Redis with gevent at -c 1000, to Celery's".to_owned(), &|who| {
        Some(shown(only(who, "bytes a task")? / only(Contender::Celery, "bytes a task")?))
    });
    if !lines.is_empty() {
        println!();
        print(&[""].into_iter().chain(contenders.iter().map(|who| who.name())).collect::<Vec<_>>(), &lines);
    }
}
