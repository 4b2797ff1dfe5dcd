//! The Lua scripts. Redis runs each one as a whole: no other client sees a state in between, and a process that dies
//! leaves none behind.
//!
//! Scripts have no shebang, get at least one key, and use only the keys that they get: Dragonfly and ElastiCache
//! Serverless refuse others. `common.lua` says how a script asks for keys that follow from stored data.

use std::sync::OnceLock;

use crate::keys::Keys;
use crate::options::Order;

/// A script, and the hash by which Redis knows it after the first call.
#[derive(Debug)]
pub(crate) struct Script {
    pub code: String,
    hash: OnceLock<String>,
    /// The keys that every call declares, before those of the call.
    pub keys: Vec<String>,
}

impl Script {
    fn new(code: String, keys: &[&String]) -> Self {
        Script { code, hash: OnceLock::new(), keys: keys.iter().copied().cloned().collect() }
    }

    /// A connection uses few of the scripts, so it computes no hash in advance.
    pub(crate) fn hash(&self) -> &str {
        self.hash.get_or_init(|| redis::Script::new(&self.code).get_hash().to_owned())
    }
}

/// All scripts, with the key names of one connection. Each field is named after the file of `lua/` that explains it.
#[derive(Debug)]
pub(crate) struct Scripts {
    pub carry_leases: Script,
    pub commit: Script,
    pub declare: Script,
    pub doctor: Script,
    pub due_sweeps: Script,
    pub empty_handover: Script,
    pub epoch: Script,
    pub expire_bindings: Script,
    pub expire_queues: Script,
    pub forget_empty_lists: Script,
    pub heartbeat: Script,
    pub leave: Script,
    pub ledger: Script,
    pub lock: Script,
    pub mark_dead: Script,
    pub notes: Script,
    pub overdue_leases: Script,
    pub pass_countdowns: Script,
    pub publish: Script,
    pub queue: Script,
    pub read_leases: Script,
    pub refresh_bindings: Script,
    pub renew_leases: Script,
    pub replace_lease: Script,
    pub requeue: Script,
    pub return_countdowns: Script,
    pub settle_and_fetch: Script,
    pub shared_queues: Script,
    pub unlock: Script,
    pub untrack_bindings: Script,
}

/// A first line that lets a script run when Redis is out of memory. Redis checks only a script's first write, and
/// always permits a removal. This one removes nothing. A replica refuses it, so no script reads stale data there.
const EVEN_WHEN_FULL: &str = "redis.call('ZREM', OWNERS, '')\n";

/// The text of these files of `lua/`.
macro_rules! lua {
    ($($name:literal),+) => { concat!($(include_str!(concat!("lua/", $name, ".lua"))),+) };
}

impl Scripts {
    pub(crate) fn new(keys: &Keys) -> Self {
        let head = keys.lua() + lua!("basics", "common");
        // The registered connections, the two tables of declarations, and the lock that times the hourly cleanup.
        let [owners, queues, exchanges, aired] =
            &["owners", "queues", "exchanges", "aired"].map(|name| keys.own(name));
        let (unacked, index) = (&keys.unacked(), &keys.unacked_index());
        let deadlines = keys.has_deadlines.then(|| keys.prefixed("_kombu.binding_deadlines"));
        // Builds a script from its code and fixed keys. A full Redis refuses it if its first write adds something.
        let plain = |code: &str, keys: &[&String]| Script::new(format!("{head}{code}"), keys);
        // Builds a script that also runs on a full Redis, as those must that free memory or only move messages.
        let always = |code: &str, keys: &[&String]| {
            plain(&format!("{EVEN_WHEN_FULL}{code}"), &[&[owners], keys].concat())
        };
        let (steps, evenly) =
            (keys.options.priority_steps.len(), keys.options.queue_order_strategy == Order::RoundRobin);
        let fetching = lua!("basics", "handover", "settle_and_fetch");
        Scripts {
            carry_leases: always(lua!("carry_leases"), &[unacked, index]),
            commit: plain(lua!("routing", "publishing", "commit"), &[queues, exchanges]),
            declare: always(lua!("queues", "declare"), &[queues, exchanges]),
            doctor: always(lua!("queues", "doctor"), &[queues, unacked, index]),
            due_sweeps: plain(
                lua!("due_sweeps"),
                &[index, aired].into_iter().chain(&deadlines).collect::<Vec<_>>(),
            ),
            empty_handover: always(lua!("handover", "empty_handover"), &[]),
            epoch: always(lua!("epoch"), &[&keys.own("epoch")]),
            expire_bindings: always(lua!("queues", "expire_bindings"), &[]),
            expire_queues: always(lua!("queues", "expire_queues"), &[queues, &keys.own("expiring")]),
            forget_empty_lists: always(lua!("queues", "forget_empty_lists"), &[]),
            heartbeat: plain(lua!("heartbeat"), &[owners]),
            leave: always(lua!("queues", "leave"), &[queues]),
            ledger: always(lua!("ledger"), &[]),
            lock: always(lua!("lock"), &[]),
            mark_dead: always(lua!("mark_dead"), &[]),
            notes: always(lua!("notes"), &[]),
            overdue_leases: always(lua!("overdue_leases"), &[index]),
            pass_countdowns: always(lua!("pass_countdowns"), &[unacked, index]),
            publish: plain(lua!("routing", "publishing", "publish"), &[queues, exchanges]),
            queue: always(lua!("queues", "queue"), &[queues]),
            read_leases: always(lua!("read_leases"), &[unacked]),
            refresh_bindings: always(lua!("queues", "refresh_bindings"), &[queues]),
            renew_leases: always(lua!("renew_leases"), &[index]),
            replace_lease: plain(lua!("replace_lease"), &[unacked]),
            requeue: always(lua!("routing", "requeue"), &[queues, unacked, index]),
            return_countdowns: always(lua!("routing", "return_countdowns"), &[queues, unacked, index]),
            // This runs for almost every task, so it does without `head`. `EVENLY` gives the queues equal shares.
            settle_and_fetch: Script::new(
                format!("local STEPS, EVENLY = {steps}, {evenly}\n{fetching}"),
                &[owners, queues, unacked, index],
            ),
            shared_queues: always(lua!("queues", "shared_queues"), &[queues]),
            unlock: always(lua!("unlock"), &[]),
            untrack_bindings: always(lua!("queues", "untrack_bindings"), &[]),
        }
    }
}
