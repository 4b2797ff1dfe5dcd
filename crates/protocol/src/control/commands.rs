//! The commands of remote control: those of Celery (`celery/worker/control.py`, the same in 5.6 and 5.7), and
//! some that only celeriac has.
//!
//! # How to add a command
//!
//! 1. Describe it in [`COMMANDS`]. `own: true` says that Celery lacks it: `celeriac -b URL inspect` knows it,
//!    Celery's command line refuses it.
//! 2. Write its handler in `crates/worker/src/control/builtin.rs`, which shows how, and list it there. If it needs a
//!    Python app's objects, forward it in `crates/cli/src/python/messenger/control.rs`.
//! 3. Test it in `crates/worker/tests/control/inspect.rs`.
//! 4. Run `UPDATE_DOCS=1 cargo test -p celeriac-cli --bin celeriac page`, which writes `docs/reference/command-line.md`.
//!
//! Clients need no change: the command line reads this table, and programs send any command by its name
//! (`Control::broadcast`).

use Kind::{Control, Inspect};
use Type::{Bool, Float, Int, Str};

/// The description of a command, as clients and the command line need it.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Command {
    /// Its name, the `method` of a request.
    pub name: &'static str,
    /// An older name.
    pub alias: Option<&'static str>,
    pub kind: Kind,
    /// The positional arguments on the command line, with the keywords under which they are sent.
    pub args: &'static [(&'static str, Type)],
    /// The keyword under which all further arguments are sent, as a list.
    pub variadic: Option<&'static str>,
    /// The arguments as the help shows them; empty if there are none.
    pub signature: &'static str,
    /// One line of help.
    pub help: &'static str,
    /// Whether the help lists it.
    pub visible: bool,
    /// Whether only celeriac's workers know it.
    pub own: bool,
}

/// Whether a command reads state (`celery inspect`) or changes it (`celery control`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Inspect,
    Control,
}

/// The type of a positional argument.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Type {
    Str,
    Int,
    Float,
    /// A boolean: `true`, `yes`, `on`, `1`, or their opposites.
    Bool,
}

/// Celery's commands that revoke.
pub const REVOKING: [&str; 3] = ["revoke", "terminate", "revoke_by_stamped_headers"];
/// The commands that pause and resume a queue.
pub const PAUSING: [&str; 2] = ["pause_queue", "resume_queue"];

/// Whether celeriac stores this command's effect in the broker, so that workers that start later obey it too.
pub fn is_kept(name: &str) -> bool {
    REVOKING.contains(&name) || PAUSING.contains(&name)
}

/// The command with this name or alias.
pub fn find(name: &str) -> Option<&'static Command> {
    COMMANDS.iter().find(|command| command.name == name || command.alias == Some(name))
}

const fn command(kind: Kind, name: &'static str, help: &'static str) -> Command {
    let (alias, args, variadic) = (None, &[], None);
    Command { name, alias, kind, args, variadic, signature: "", help, visible: true, own: false }
}

const fn inspect(name: &'static str, help: &'static str) -> Command {
    command(Inspect, name, help)
}

const fn control(name: &'static str, help: &'static str) -> Command {
    command(Control, name, help)
}

/// All commands, sorted by kind and name.
pub const COMMANDS: &[Command] = &[
    Command { alias: Some("dump_active"), ..inspect("active", "Show the running tasks.") },
    inspect("active_queues", "Show the queues that the workers consume from."),
    inspect("clock", "Show the value of the logical clock."),
    Command {
        own: true,
        ..inspect("cluster", "Show who leads the cluster, who watches it, and who is in it.")
    },
    Command {
        alias: Some("dump_conf"),
        args: &[("with_defaults", Bool)],
        signature: "[include_defaults=False]",
        ..inspect("conf", "Show the settings.")
    },
    Command {
        visible: false,
        ..inspect("hello", "Exchange the clock and revoked tasks when a worker starts.")
    },
    Command {
        args: &[("samples", Int)],
        signature: "[n_samples=10]",
        ..inspect("memdump", "Show the memory samples taken so far.")
    },
    inspect("memsample", "Take a sample of the memory in use."),
    Command {
        args: &[("type", Str), ("num", Int), ("max_depth", Int)],
        signature: "[object_type=Request] [num=200 [max_depth=10]]",
        ..inspect("objgraph", "Draw the objects that are not collected.")
    },
    Command { own: true, ..inspect("pauses", "Show which queues are paused, and which were resumed.") },
    inspect("ping", "Check which workers respond."),
    Command {
        variadic: Some("ids"),
        signature: "[id1 [id2 [... [idN]]]]",
        ..inspect("query_task", "Look up tasks by id.")
    },
    Command {
        alias: Some("dump_tasks"),
        variadic: Some("taskinfoitems"),
        signature: "[attr1 [attr2 [... [attrN]]]]",
        ..inspect("registered", "Show the registered tasks.")
    },
    inspect("report", "Show versions and settings, for a bug report."),
    Command {
        alias: Some("dump_reserved"),
        ..inspect("reserved", "Show the tasks that were received and are waiting to run.")
    },
    Command { alias: Some("dump_revoked"), ..inspect("revoked", "Show the ids of revoked tasks.") },
    Command {
        alias: Some("dump_schedule"),
        ..inspect("scheduled", "Show the tasks that are waiting for their ETA.")
    },
    Command {
        own: true,
        variadic: Some("ids"),
        signature: "[id1 [id2 [... [idN]]]]",
        ..inspect("stacks", "Show where the running tasks are, and what their processes use.")
    },
    inspect("stats", "Show the workers' statistics."),
    Command {
        args: &[("queue", Str), ("exchange", Str), ("exchange_type", Str), ("routing_key", Str)],
        signature: "<queue> [exchange [type [routing_key]]]",
        ..control("add_consumer", "Start consuming from a queue.")
    },
    Command {
        args: &[("max", Int), ("min", Int)],
        signature: "[max [min]]",
        ..control("autoscale", "Change the limits of autoscaling.")
    },
    Command {
        args: &[("queue", Str)],
        signature: "<queue>",
        ..control("cancel_consumer", "Stop consuming from a queue.")
    },
    control("disable_events", "Stop sending task events."),
    control("election", "Hold an election; the winner runs the action."),
    control("enable_events", "Start sending task events."),
    control("heartbeat", "Send a heartbeat now."),
    Command {
        own: true,
        args: &[("queue", Str)],
        signature: "<queue>",
        ..control("pause_queue", "Keep all workers from consuming a queue, also those that start later.")
    },
    Command {
        args: &[("n", Int)],
        signature: "[N=1]",
        ..control("pool_grow", "Run N more tasks at a time.")
    },
    control("pool_restart", "Restart the pool."),
    Command {
        args: &[("n", Int)],
        signature: "[N=1]",
        ..control("pool_shrink", "Run N fewer tasks at a time.")
    },
    Command {
        args: &[("task_name", Str), ("rate_limit", Str)],
        signature: "<task_name> <rate_limit (e.g., 5/s | 5/m | 5/h)>",
        ..control("rate_limit", "Change the rate limit of a task type.")
    },
    Command {
        own: true,
        args: &[("queue", Str)],
        signature: "<queue>",
        ..control("resume_queue", "End the pause of a queue.")
    },
    Command {
        variadic: Some("task_id"),
        signature: "[id1 [id2 [... [idN]]]]",
        ..control("revoke", "Revoke tasks by id.")
    },
    Command {
        variadic: Some("headers"),
        signature: "[key1=value1 [key2=value2 [... [keyN=valueN]]]]",
        ..control("revoke_by_stamped_headers", "Revoke tasks by their stamped headers.")
    },
    control("shutdown", "Shut the workers down once their tasks have finished."),
    Command {
        args: &[("signal", Str)],
        variadic: Some("task_id"),
        signature: "<signal> [id1 [id2 [... [idN]]]]",
        ..control("terminate", "Revoke tasks by id, and terminate those that are running.")
    },
    Command {
        args: &[("task_name", Str), ("soft", Float), ("hard", Float)],
        signature: "<task_name> <soft_secs> [hard_secs]",
        ..control("time_limit", "Change the time limits of a task type.")
    },
];
