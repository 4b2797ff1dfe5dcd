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
use super::error::{Answer, CommandError, ok};
use super::memory::MemorySamples;
use super::{cluster, conf, events, inspect, memory, pool, queues, revoke, stacks, stats, tasks};
use crate::shared::Consumer;

pub(super) struct Builtin {
    pub(super) name: &'static str,
    /// The required parameters, in Python's order.
    pub(super) required: &'static [&'static str],
    /// The optional parameters; `None` if all are accepted (`**kwargs`).
    pub(super) optional: Option<&'static [&'static str]>,
    pub(super) call: Call,
}

/// The function that carries out a command.
#[derive(Clone, Copy)]
pub(super) enum Call {
    Sync(fn(&Arc<Consumer>, Arguments) -> Answer),
    /// For commands that decode the bodies of tasks. They run on another thread, and later commands need not wait.
    Decoding(fn(&Arc<Consumer>, Arguments) -> Answer),
    /// For commands that use the broker.
    Async(fn(Arc<Consumer>, Arguments) -> BoxFuture<'static, Answer>),
    /// For commands that collect or show samples of the used memory.
    Memory(fn(&MemorySamples) -> Answer),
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
        // Celery passes `state` itself, as the first argument of each command.
        if arguments.get("state").is_some() {
            return Err(CommandError::Argument(format!("{name}() got multiple values for argument 'state'")));
        }
        if let Some(optional) = optional
            && let Some((key, _)) =
                arguments.iter().find(|(key, _)| !required.contains(key) && !optional.contains(key))
        {
            let text = format!("{name}() got an unexpected keyword argument '{}'", cut(key));
            return Err(CommandError::Argument(text));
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
                let (count, head) = (missing.len(), head.join(", "));
                format!("{name}() missing {count} required positional arguments: {head} and {last}")
            }
        };
        Err(CommandError::Argument(text))
    }
}

type Names = &'static [&'static str];

/// A command that ignores unknown arguments.
const fn lax(name: &'static str, required: Names, call: Call) -> Builtin {
    Builtin { name, required, optional: None, call }
}

/// A command without required arguments that refuses unknown ones.
const fn strict(name: &'static str, optional: Names, call: Call) -> Builtin {
    Builtin { name, required: &[], optional: Some(optional), call }
}

const BUILTINS: &[Builtin] = &[
    lax("active", &[], Decoding(inspect::active)),
    strict("active_queues", &[], Sync(queues::active_queues)),
    lax("clock", &[], Sync(clock)),
    lax("cluster", &[], Sync(cluster::cluster)),
    lax("conf", &[], Sync(conf::conf)),
    lax("hello", &["from_node"], Sync(inspect::hello)),
    lax("memdump", &[], Memory(memory::memdump)),
    lax("memsample", &[], Memory(memory::memsample)),
    strict("objgraph", &["num", "max_depth", "type"], Sync(memory::objgraph)),
    lax("pauses", &[], Sync(queues::pauses)),
    lax("ping", &[], Sync(ping)),
    lax("query_task", &["ids"], Decoding(inspect::query_task)),
    lax("registered", &[], Sync(tasks::registered)),
    strict("report", &[], Sync(conf::report)),
    lax("reserved", &[], Decoding(inspect::reserved)),
    lax("revoked", &[], Sync(revoke::revoked)),
    lax("scheduled", &[], Decoding(inspect::scheduled)),
    lax("stacks", &[], Async(|consumer, arguments| stacks::stacks(consumer, arguments).boxed())),
    lax("stats", &[], Sync(stats::stats)),
    lax("add_consumer", &["queue"], Async(|consumer, args| queues::add_consumer(consumer, args).boxed())),
    strict("autoscale", &["max", "min"], Sync(pool::autoscale)),
    lax("cancel_consumer", &["queue"], Sync(queues::cancel_consumer)),
    strict("disable_events", &[], Sync(events::disable_events)),
    lax("election", &["id", "topic"], Sync(events::election)),
    strict("enable_events", &[], Sync(events::enable_events)),
    strict("heartbeat", &[], Async(|consumer, _| events::heartbeat(consumer).boxed())),
    lax("pause_queue", &["queue"], Sync(|consumer, args| queues::set_paused(consumer, args, true))),
    lax("pool_grow", &[], Sync(pool::pool_grow)),
    lax("pool_restart", &[], Sync(pool::pool_restart)),
    lax("pool_shrink", &[], Sync(pool::pool_shrink)),
    lax("rate_limit", &["task_name", "rate_limit"], Sync(tasks::rate_limit)),
    lax("resume_queue", &["queue"], Sync(|consumer, args| queues::set_paused(consumer, args, false))),
    lax("revoke", &["task_id"], Sync(revoke::revoke)),
    lax("revoke_by_stamped_headers", &["headers"], Sync(revoke::revoke_by_stamped_headers)),
    lax("shutdown", &[], Sync(pool::shutdown)),
    lax("terminate", &["signal", "task_id"], Sync(revoke::terminate)),
    lax("time_limit", &[], Sync(tasks::time_limit)),
];

fn ping(_: &Arc<Consumer>, _: Arguments) -> Answer {
    ok("pong")
}

fn clock(consumer: &Arc<Consumer>, _: Arguments) -> Answer {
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
