//! Shows what a worker knows of its cluster. Only celeriac has this command.
//!
//! A worker's *standing* is its view of gossip by watchers: the leader, its term, and the members.

use std::sync::Arc;

use celeriac_protocol::{Map, Value};

use super::arguments::Arguments;
use super::error::Answer;
use crate::settings::GossipMode;
use crate::shared::Consumer;

/// Shows the leader, the watchers and the number of members. Only the answer of the leader has the names of
/// all members, because the answers of all workers of a large cluster would be too large. In classic gossip,
/// there is no leader and every answer has them.
pub(super) fn cluster(consumer: &Arc<Consumer>, _: Arguments) -> Answer {
    let settings = &consumer.settings;
    let standing = consumer.cluster.standing();
    let standing = standing.as_ref();
    let mode = settings.gossip.then(|| match settings.gossip_mode {
        // Gossip by watchers has a standing once it has started.
        _ if standing.is_none() => GossipMode::Classic,
        GossipMode::Stream if !consumer.control_broker().transport.capabilities().streams => {
            GossipMode::Watch
        }
        mode => mode,
    });
    let mut answer = Map::from_iter([
        ("gossip", Value::from(mode.map(GossipMode::name))),
        ("lead", standing.and_then(|standing| standing.lead.as_deref()).into()),
        ("leads", standing.is_some_and(|standing| standing.leads).into()),
        ("term", standing.map(|standing| standing.term).into()),
        ("version", standing.map(|standing| standing.version).into()),
        ("digest", standing.map(|standing| format!("{:016x}", standing.digest)).into()),
        ("watchers", names(standing.map_or(&[], |standing| &standing.watchers))),
    ]);
    if let Some(standing) = standing {
        answer.insert("members", standing.size as u64);
        if standing.leads {
            answer.insert("roster", names(&consumer.cluster.roster()));
        }
    } else {
        // In classic gossip each worker has its own roster.
        let mut roster: Vec<_> = consumer.cluster.members().into_iter().map(|one| one.hostname).collect();
        roster.push(consumer.hostname().into());
        roster.sort();
        answer.insert("members", roster.len() as u64);
        answer.insert("roster", names(&roster));
    }
    Ok(answer.into())
}

fn names(names: &[Arc<str>]) -> Value {
    Value::List(names.iter().map(|name| Value::from(&**name)).collect())
}
