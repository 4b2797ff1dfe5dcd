//! The deprecated names of the inner crates.

#![allow(unused_imports, reason = "the names only have to exist")]

use celeriac_broker::{Io, Line};
use celeriac_cluster::watch::message::{Beat, Departure, Happening, MAX_MEMBERS, Message, NodeId, Reason};
use celeriac_cluster::watch::revokes::{Exchange, answer, buckets, digest, merge};
use celeriac_cluster::watch::roster::{Member, Roster};
use celeriac_cluster::watch::{Action, Config, Ears, Input, Standing, Time, Watch, WatchError};
use celeriac_python::host::{Service, Zygote};
use celeriac_python::pool::{Revive, ZygoteSupervisor};
use celeriac_worker::{Chatter, Executor, Facts, Hosted, Parts, Pidbox, Producer, Request, Served, Worker};

use super::any;

const _: fn() = || {
    let _ = (Watch::standing, Watch::reads, Roster::has_strangers, Producer::line, <dyn Executor>::stock);
    let _ = any::<Worker>().executor(|_: Parts| Hosted { executor: any(), backend: any() });
    let _: fn(&Facts) -> &Served = |facts| &facts.task;
    let _: fn(&Request) -> &Facts = |request| &request.facts;
};
