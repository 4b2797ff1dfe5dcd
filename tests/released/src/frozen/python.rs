//! The exhaustive types of `celeriac-python`.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use celeriac_protocol::codec::Accept;
use celeriac_protocol::{Map, Value};
use celeriac_python::host::marshal::MarshalError;
use celeriac_python::host::{
    self, Answer, AnswerState, Body, Bye, Call, Events, HostError, Lost, MainProcess,
};
use celeriac_python::pool::{self, Kind};
use celeriac_python::report::{self, FloatLimits, Identity};
use celeriac_worker::GossipMode;

structs! {
    host::Answer { token: u64, state: AnswerState, runtime: f64, text: String, traceback: String, rss: u64 }
    host::Call { name: &str, id: &str, request: &[u8], body: Body<'_> }
    host::Job { token: u64, call: Call<'_> }
    host::Running { token: u64, since: u64 }
    host::Started { zygote: MainProcess, events: Events, report: Value }
    pool::PoolSettings {
        kind: Kind, proc_alive_timeout: Duration, max_tasks_per_child: Option<u64>, stocks: bool,
        reads_json: bool, floats: FloatLimits, spares_running: bool,
    }
    report::Broker { url: String, alternatives: Vec<String>, unsupported: Vec<String> }
    report::Command { alias: Option<String>, inspects: bool, arguments: Vec<String> }
    report::Features {
        gossip: bool, gossip_mode: GossipMode, mingle: bool, heartbeat: bool,
        heartbeat_interval: Option<Duration>,
    }
    report::Identity { uid: u32, gid: u32, groups: Vec<u32>, umask: u32 }
    report::ReportError { name: String, reason: String }
    report::WorkerOptions {
        app: String, hostname: String, pool: String, concurrency: usize, processes: usize, jobs: usize,
        autoscale: Option<(usize, usize)>, max_tasks_per_child: Option<u64>,
        max_memory_per_child: Option<u64>, prefetch_multiplier: u16, prefetch_is_open: bool, accept: Accept,
        json_is_kombus: bool, time_limit: Option<Duration>, soft_time_limit: Option<Duration>,
        task_events: bool, disable_rate_limits: bool, pool_restarts: bool, loglevel: i64,
        logfile: Option<String>, statedb: Option<String>, revoked: Vec<String>, log_through_app: Option<i64>,
        pidfile: Option<String>, identity: Identity,
    }
}

enums! {
    host::About { Task(&Call<'_>), Message(&Call<'_>) }
    host::Action { Event { kind: String, fields: Map }, Ack, Reject { requeue: bool } }
    host::AnswerState { Ok, Failure, Retry, Ignore, Reject { requeue: bool }, Internal, Exit, Refused }
    host::Body { Encoded { bytes: &[u8], content_type: &str, content_encoding: &str }, Decoded(&[u8]) }
    host::Bye { Limit, Exit }
    host::Cancel { Soft, Hard(&Value), Revoke }
    host::Event { Exited { pid: i32, status: i32 }, Gone { status: i32 } }
    host::HostError {
        Gone, Io(io::Error), Marshal(MarshalError), Unexpected(String), TooLarge(u64), Busy, Refused(String),
    }
    host::Lost {
        Lost(&str), Timeout(&Value), Internal { exception: &str, traceback: &str },
        Exit { exception: &str, traceback: &str }, Reject { reason: &str, traceback: &str },
        Revoked { reason: &str, terminated: bool, signum: Option<i32>, expired: bool },
        Retry, Unregistered, Last(&Lost<'_>),
    }
    host::Message { Up, Done(Vec<Answer>), Began { token: u64, since: u64 }, Left(Vec<u64>), Bye(Bye) }
    host::StartError {
        NoPython(String), Spawn(PathBuf, io::Error), Ended { code: i32, text: String }, Host(HostError),
    }
    host::marshal::MarshalError { Short, Trailing, Type(u8), Deep, Key, Large }
    pool::Kind { Prefork, Spawn, Solo, Threads, Asyncio }
}
