//! The exhaustive types of `celeriac-redis`.

use std::time::Duration;

use celeriac_redis::{Options, Order, doctor};

structs! {
    Options {
        global_keyprefix: String, sep: String, priority_steps: Vec<u8>, unacked_key: String,
        unacked_index_key: String, unacked_mutex_key: String, unacked_mutex_expire: Duration,
        unacked_restore_limit: Option<usize>, visibility_timeout: Duration, fanout_prefix: String,
        fanout_patterns: bool, sentinel_fanout_compat: bool, queue_order_strategy: Order,
        socket_timeout: Duration, socket_connect_timeout: Duration, client_name: Option<String>,
    }
    doctor::Finding { text: String, remedy: Option<doctor::Remedy> }
    doctor::Holder { owner: Option<String>, life: doctor::Life, held: u64, oldest: Duration }
    doctor::QueueState { name: String, lengths: Vec<(u8, Option<u64>)>, consumers: u64 }
    doctor::Report {
        server: doctor::Server, alone: bool, queues: Vec<doctor::QueueState>, holders: Vec<doctor::Holder>,
        bindings: Vec<(String, u64, u64)>, findings: Vec<doctor::Finding>, is_partial: bool,
    }
    doctor::Server { version: String, used_memory: u64, policy: String, has_aof: bool }
}

enums! {
    Order { RoundRobin, Sorted, Priority }
    doctor::Life { Alive, Dead, Unknown }
}
