//! The table of built-in commands: their parameters, and the functions that carry them out.
//! [`commands::COMMANDS`] has their kinds, aliases and help.
//!
//! A short handler stands here, like [`clock`]; longer ones are in the files of this folder, by subject. The
//! [`Consumer`] gives a handler the state of the worker.

use std::sync::Arc;

use celeriac_protocol::control::commands;
use celeriac_protocol::{Map, Value};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;

use self::Call::{Async, Decoding, Memory, Sync};
use super::arguments::{Arguments, cut};
use super::error::{CommandError, ok};
use super::memory::MemorySamples;
use super::{cluster, conf, events, inspect, memory, pool, queues, revoke, stacks, stats, tasks};
use crate::shared::Consumer;

/// A built-in command.
pub(super) struct Builtin {
    pub(super) name: &'static str,
    /// The required parameters, in Python's order.
    pub(super) required: &'static [&'static str],
    /// The optional parameters; `None` if all are accepted (`**kwargs`).
    pub(super) optional: Option<&'static [&'static str]>,
    pub(super) call: Call,
}

type Outcome = Result<Value, CommandError>;

/// The function that carries out a command.
#[derive(Clone, Copy)]
pub(super) enum Call {
    Sync(fn(&Arc<Consumer>, Arguments) -> Outcome),
    /// For commands that decode the bodies of tasks. They run on another thread, and may be overtaken.
    Decoding(fn(&Arc<Consumer>, Arguments) -> Outcome),
    /// For commands that use the broker.
    Async(fn(Arc<Consumer>, Arguments) -> BoxFuture<'static, Outcome>),
    /// For commands that collect or show samples of the used memory.
    Memory(fn(&MemorySamples) -> Outcome),
}

/// The command with this name or alias.
pub(super) fn find(name: &str) -> Option<&'static Builtin> {
    let command = commands::find(name)?;
    BUILTINS.iter().find(|builtin| builtin.name == command.name)
}

impl Builtin {
    /// Checks keyword arguments against the parameters. Errors have Python's words.
    pub(super) fn check(&self, arguments: &Map) -> Result<(), CommandError> {
        let Builtin { name, required, optional, .. } = self;
        if arguments.get("state").is_some() {
            return Err(CommandError::Argument(format!("{name}() got multiple values for argument 'state'")));
        }
        if let Some(optional) = optional {
            let unexpected =
                arguments.iter().find(|(key, _)| !required.contains(key) && !optional.contains(key));
            if let Some((key, _)) = unexpected {
                let text = format!("{name}() got an unexpected keyword argument '{}'", cut(key));
                return Err(CommandError::Argument(text));
            }
        }
        let missing: Vec<_> = required
            .iter()
            .filter(|name| arguments.get(name).is_none())
            .map(|name| format!("'{name}'"))
            .collect();
        let text = match &missing[..] {
            [] => return Ok(()),
            [one] => format!("{name}() missing 1 required positional argument: {one}"),
            [head @ .., last] => {
                let count = missing.len();
                format!(
                    "{name}() missing {count} required positional arguments: {} and {last}",
                    head.join(", ")
                )
            }
        };
        Err(CommandError::Argument(text))
    }
}

type Names = &'static [&'static str];

/// A command that ignores unknown arguments.
const fn open(name: &'static str, required: Names, call: Call) -> Builtin {
    Builtin { name, required, optional: None, call }
}

/// A command without required arguments that refuses unknown ones.
const fn closed(name: &'static str, optional: Names, call: Call) -> Builtin {
    Builtin { name, required: &[], optional: Some(optional), call }
}

const BUILTINS: &[Builtin] = &[
    open("active", &[], Decoding(inspect::active)),
    closed("active_queues", &[], Sync(queues::active_queues)),
    open("clock", &[], Sync(clock)),
    open("cluster", &[], Sync(cluster::cluster)),
    open("conf", &[], Sync(conf::conf)),
    open("hello", &["from_node"], Sync(inspect::hello)),
    open("memdump", &[], Memory(memory::memdump)),
    open("memsample", &[], Memory(memory::memsample)),
    closed("objgraph", &["num", "max_depth", "type"], Sync(memory::objgraph)),
    open("pauses", &[], Sync(queues::pauses)),
    open("ping", &[], Sync(ping)),
    open("query_task", &["ids"], Decoding(inspect::query_task)),
    open("registered", &[], Sync(tasks::registered)),
    closed("report", &[], Sync(conf::report)),
    open("reserved", &[], Decoding(inspect::reserved)),
    open("revoked", &[], Sync(revoke::revoked)),
    open("scheduled", &[], Decoding(inspect::scheduled)),
    open("stacks", &[], Async(|consumer, arguments| stacks::stacks(consumer, arguments).boxed())),
    open("stats", &[], Sync(stats::stats)),
    open(
        "add_consumer",
        &["queue"],
        Async(|consumer, arguments| queues::add_consumer(consumer, arguments).boxed()),
    ),
    closed("autoscale", &["max", "min"], Sync(pool::autoscale)),
    open("cancel_consumer", &["queue"], Sync(queues::cancel_consumer)),
    closed("disable_events", &[], Sync(events::disable_events)),
    open("election", &["id", "topic"], Sync(events::election)),
    closed("enable_events", &[], Sync(events::enable_events)),
    closed("heartbeat", &[], Async(|consumer, _| events::heartbeat(consumer).boxed())),
    open(
        "pause_queue",
        &["queue"],
        Sync(|consumer, arguments| queues::set_paused(consumer, arguments, true)),
    ),
    open("pool_grow", &[], Sync(pool::pool_grow)),
    open("pool_restart", &[], Sync(pool::pool_restart)),
    open("pool_shrink", &[], Sync(pool::pool_shrink)),
    open("rate_limit", &["task_name", "rate_limit"], Sync(tasks::rate_limit)),
    open(
        "resume_queue",
        &["queue"],
        Sync(|consumer, arguments| queues::set_paused(consumer, arguments, false)),
    ),
    open("revoke", &["task_id"], Sync(revoke::revoke)),
    open("revoke_by_stamped_headers", &["headers"], Sync(revoke::revoke_by_stamped_headers)),
    open("shutdown", &[], Sync(pool::shutdown)),
    open("terminate", &["signal", "task_id"], Sync(revoke::terminate)),
    open("time_limit", &[], Sync(tasks::time_limit)),
];

fn ping(_: &Arc<Consumer>, _: Arguments) -> Outcome {
    ok("pong")
}

fn clock(consumer: &Arc<Consumer>, _: Arguments) -> Outcome {
    Ok(Map::from_iter([("clock", Value::from(consumer.clock().value()))]).into())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use celeriac_protocol::control::commands::COMMANDS;

    use super::*;

    #[test]
    fn every_command_has_a_handler_and_nothing_else_has() {
        let known: BTreeSet<_> = COMMANDS.iter().map(|command| command.name).collect();
        let built: BTreeSet<_> = BUILTINS.iter().map(|builtin| builtin.name).collect();
        assert_eq!(known, built);
        assert_eq!(built.len(), BUILTINS.len(), "a command is in the table twice");
        for command in COMMANDS {
            for name in command.alias.iter().chain([&command.name]) {
                assert_eq!(find(name).map(|builtin| builtin.name), Some(command.name), "{name}");
            }
        }
    }

    /// The arguments that clients send by name must be known (`celery/worker/control.py`).
    #[test]
    fn the_arguments_of_clients_are_known() {
        for command in COMMANDS {
            let builtin = find(command.name).unwrap();
            let sent = command.args.iter().map(|(name, _)| *name).chain(command.variadic);
            for name in sent {
                let known = |optional: Names| optional.contains(&name) || builtin.required.contains(&name);
                assert!(builtin.optional.is_none_or(known), "{}: {name}", command.name);
            }
        }
    }
}
