//! Writes the messages of celeriac's gossip as dicts. `message.rs` explains their fields. Members, departures and
//! revoked ids are lists, whose items `decode.rs` reads by position.

use celeriac_protocol::Value;

use super::Message;
use crate::membership::member::{Departure, Member, MemberChange, Reason};
use crate::node_id::NodeId;

impl Message {
    pub fn to_value(&self) -> Value {
        let kind = [("type", self.kind().into())];
        Value::Map(kind.into_iter().chain(fields(self)).collect())
    }
}

fn fields(message: &Message) -> Vec<(&'static str, Value)> {
    match message {
        Message::Beat(beat) => vec![
            ("node", node_value(beat.node)),
            ("hostname", text_value(&beat.hostname)),
            ("term", beat.term.into()),
            ("seq", beat.seq.into()),
            ("interval", beat.interval.into()),
            ("version", beat.version.into()),
            ("size", size_value(beat.size)),
            ("digest", hex_value(beat.digest)),
            ("watchers", list_value(&beat.watchers, |node| node_value(*node))),
            ("sure", beat.sure.into()),
            ("revoked", hex_value(beat.revoked)),
            ("clock", beat.clock.into()),
        ],
        Message::Change(change) => vec![
            ("node", node_value(change.node)),
            ("term", change.term.into()),
            ("version", change.version.into()),
            ("steps", list_value(&change.steps, change_value)),
        ],
        Message::Snapshot(snapshot) => vec![
            ("node", node_value(snapshot.node)),
            ("term", snapshot.term.into()),
            ("version", snapshot.version.into()),
            ("members", list_value(&snapshot.members, |member| member_value(member))),
            ("departures", list_value(&snapshot.departures, departure_value)),
        ],
        Message::Ask { node } | Message::Probe { node } => vec![("node", node_value(*node))],
        Message::Compare(compare) => vec![
            ("node", node_value(compare.node)),
            ("starts", compare.starts.into()),
            ("buckets", list_value(&compare.buckets, |digest| hex_value(*digest))),
            ("clock", compare.clock.into()),
        ],
        Message::Revokes(page) => vec![
            ("buckets", list_value(&page.buckets, |bucket| size_value(*bucket))),
            ("ids", list_value(&page.ids, id_value)),
            ("last", page.last.into()),
            ("strangers", page.strangers.into()),
            ("clock", page.clock.into()),
        ],
        Message::Delta { ids } => vec![("ids", list_value(ids, id_value))],
        Message::Stand(stand) => vec![
            ("node", node_value(stand.node)),
            ("id", text_value(&stand.id)),
            ("topic", text_value(&stand.topic)),
            ("clock", stand.clock.into()),
            ("name", text_value(&stand.name)),
            ("again", stand.again.into()),
        ],
        Message::Elected(elected) => vec![
            ("node", node_value(elected.node)),
            ("id", text_value(&elected.id)),
            ("leader", text_value(&elected.leader)),
            ("clock", elected.clock.into()),
        ],
    }
}

pub(super) fn change_value(change: &MemberChange) -> Value {
    match change {
        MemberChange::Joined(member) => vec!["joined".into(), member_value(member)].into(),
        MemberChange::Gone(gone) => gone_values(gone).to_vec().into(),
    }
}

pub(super) fn departure_value((version, gone): &(u64, Departure)) -> Value {
    let [reason, hostname, incarnation] = gone_values(gone);
    vec![(*version).into(), reason, hostname, incarnation].into()
}

pub(super) fn gone_values(gone: &Departure) -> [Value; 3] {
    let reason = match gone.reason {
        Reason::Left => "left",
        Reason::Lost => "lost",
    };
    [reason.into(), text_value(&gone.hostname), gone.incarnation.into()]
}

pub(super) fn member_value(member: &Member) -> Value {
    vec![
        member.number.into(),
        text_value(&member.hostname),
        member.incarnation.into(),
        member.node.map(node_value).into(),
        member.pid.into(),
        member.freq.into(),
        member.sw_ident.as_deref().into(),
        member.sw_ver.as_deref().into(),
        member.sw_sys.as_deref().into(),
    ]
    .into()
}

pub(super) fn id_value((id, age): &(String, f64)) -> Value {
    vec![text_value(id), (*age).into()].into()
}

pub(super) fn node_value(node: NodeId) -> Value {
    node.to_string().into()
}

/// A hash as 16 hexadecimal digits, like a node id.
pub(super) fn hex_value(digest: u64) -> Value {
    node_value(NodeId(digest))
}

pub(super) fn text_value(text: &str) -> Value {
    text.into()
}

pub(super) fn size_value(size: usize) -> Value {
    (size as u64).into()
}

pub(super) fn list_value<T>(items: &[T], to_value: impl Fn(&T) -> Value) -> Value {
    items.iter().map(to_value).collect::<Vec<_>>().into()
}
