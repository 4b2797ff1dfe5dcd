//! Shows what a worker knows of its cluster. Only celeriac has this command.

use std::sync::Arc;

use celeriac_protocol::{Map, Value};

use super::arguments::Arguments;
use super::error::CommandError;
use crate::settings::GossipMode;
use crate::worker::consumer::Consumer;

/// Shows the leader, the watchers and the number of members. Only the answer of the leader has the names of
/// all members, because the answers of all workers of a large cluster would be too large. In classic gossip,
/// there is no leader and every answer has them.
pub(super) fn cluster(consumer: &Arc<Consumer>, _: Arguments) -> Result<Value, CommandError> {
    let settings = &consumer.settings;
    let mode = settings.gossip.then(|| match settings.gossip_mode {
        GossipMode::Stream if !consumer.control_broker().transport.capabilities().streams => {
            GossipMode::Watch
        }
        mode => mode,
    });
    let Some(standing) = consumer.cluster.standing() else {
        // Gossip by watchers has a standing once it has started: this is classic gossip or none.
        return Ok(classic(consumer, mode.map(|_| GossipMode::Classic)));
    };
    let mut answer = Map::from_iter([
        ("gossip", Value::from(mode.map(GossipMode::name))),
        ("lead", standing.lead.as_deref().into()),
        ("leads", standing.leads.into()),
        ("term", standing.term.into()),
        ("version", standing.version.into()),
        ("digest", format!("{:016x}", standing.digest).into()),
        ("watchers", names(standing.watchers.iter().map(|name| &**name))),
        ("members", (standing.size as u64).into()),
    ]);
    if standing.leads {
        let roster = consumer.cluster.roster();
        answer.insert("roster", names(roster.iter().map(|name| &**name)));
    }
    Ok(answer.into())
}

/// The answer in classic gossip: each worker has its own roster, and there is no leader.
fn classic(consumer: &Consumer, mode: Option<GossipMode>) -> Value {
    let mut roster: Vec<_> =
        consumer.cluster.members().iter().map(|member| member.hostname.to_string()).collect();
    roster.push(consumer.hostname().to_owned());
    roster.sort();
    Map::from_iter([
        ("gossip", Value::from(mode.map(GossipMode::name))),
        ("lead", Value::Null),
        ("leads", false.into()),
        ("term", Value::Null),
        ("version", Value::Null),
        ("digest", Value::Null),
        ("watchers", Value::List(Vec::new())),
        ("members", (roster.len() as u64).into()),
        ("roster", names(roster.iter().map(String::as_str))),
    ])
    .into()
}

fn names<'a>(names: impl Iterator<Item = &'a str>) -> Value {
    Value::List(names.map(Value::from).collect())
}
