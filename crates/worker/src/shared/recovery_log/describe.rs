//! Describes a request for its record in the recovery log. An early task's record has its message, so that the judge
//! can fail it. A late task's has only hashes, because the broker delivers its message again.
//!
//! `embed` is the third element of a task's body, with its callbacks, errbacks, chain and chord. It is `None` for a
//! body that only Python can decode.

use std::collections::BTreeSet;

use celeriac_broker::Envelope;
use celeriac_protocol::codec::Serializer;
use celeriac_protocol::outline::{Part, join};
use celeriac_protocol::{Body, Map, Value};
use xxhash_rust::xxh3::Xxh3;

use super::entry::{Early, Late, Needs};
use crate::request::{RequestInfo, TaskEntries};

/// The largest body that a record has with its arguments.
const MAX_BODY: usize = 1 << 20;
/// Judges decompress no more than this.
const MAX_DECOMPRESSED: usize = 64 << 20;
/// The most bytes of the calls that follow a task in its record.
const MAX_EMBED: usize = 2 << 20;

/// A hash that identifies one attempt of a task across redeliveries ([`Late::call`]).
pub(crate) fn call(info: &RequestInfo) -> String {
    let mut call = Xxh3::new();
    for part in [info.headers.id.as_bytes(), &info.headers.retries.to_le_bytes(), &info.body.data] {
        call.update(part);
    }
    if let handovers @ 1.. = info.handovers() {
        call.update(&handovers.to_le_bytes());
    }
    format!("{:032x}", call.digest128())
}

pub(super) fn late(info: &RequestInfo, reply_to: Option<&str>) -> Late {
    let has_advanced = info.progress.has_advanced();
    // A redelivery counts as one death of a worker, because a task that kills its worker within a second leaves no
    // record. That does not hold for a task with an ETA, which has far more likely returned while it waited, or for one
    // that has stored a checkpoint since (`has_advanced`).
    let may_have_killed = info.origin.redelivered && info.headers.eta.is_none() && !has_advanced;
    Late {
        has_advanced,
        call: call(info),
        message: info.key.map(|key| key.to_string()),
        deaths: info.fatal_deliveries().max(may_have_killed.into()),
        reply_to: reply_to.map(str::to_owned),
    }
}

/// The record of an early task, with its message. `None` if JSON cannot represent that. `hides_retries`, `is_young` and
/// `call` get their values later, in `recovery_log.rs`.
pub(super) fn early(info: &RequestInfo, embed: Option<Part<'_>>, needs: Needs) -> Option<Early> {
    let mut task = info.message();
    // A body that is too large loses its arguments, and keeps its `embed` if that is readable and small enough. The
    // second limit does not apply to a body that only Python reads, because its `embed` would be lost too.
    let is_whole = info.body.data.len() <= MAX_BODY && (embed.is_none() || info.size() <= MAX_DECOMPRESSED);
    if !is_whole {
        let serializer = Serializer::from_content_type(&info.body.content_type).unwrap_or_default();
        let (args, kwargs) = (Value::List(Vec::new()), Value::Map(Map::new()));
        task.body = embed
            .filter(|embed| embed.encoded_size() <= MAX_EMBED)
            .and_then(|embed| join([(&args).into(), (&kwargs).into(), embed], serializer))
            .filter(|body| body.data.len() <= MAX_EMBED)
            .or_else(|| Body::default().encode(serializer, None).ok())?;
    }
    let (exchange, routing_key) = (info.origin.exchange.clone(), info.origin.routing_key.clone());
    let envelope = Envelope { message: task.into_message(), exchange, routing_key, ..Envelope::default() };
    let envelope = String::from_utf8(envelope.encode().ok()?).ok()?;
    Some(Early {
        queue: info.origin.queue.to_string(),
        envelope,
        is_whole,
        needs: Some(needs),
        hides_retries: false,
        is_young: false,
        call: None,
    })
}

/// What a worker must have to fail the task: the same result store, and the code of the errbacks that this worker has.
/// Celery calls an errback directly if the process that stores the failure has its code. Otherwise it sends the errback
/// as a task, with only the id as its argument.
pub(super) fn needs(info: &RequestInfo, embed: Option<Part<'_>>, store: &str, known: &TaskEntries) -> Needs {
    let mut tasks = BTreeSet::new();
    match embed {
        Some(embed) => {
            let of_chord = embed.get("chord").and_then(|body| body.get("options")?.get("link_error"));
            for errbacks in embed.get("errbacks").into_iter().chain(of_chord) {
                // It is a list of signatures, or a single one.
                let errbacks = errbacks.items().into_iter().flatten().chain([errbacks]);
                tasks.extend(errbacks.filter_map(|errback| Some(errback.get("task")?.text()?.into_owned())));
            }
        }
        // Only Python reads this body. A worker with the task is the most likely to have its errbacks.
        None => tasks.extend([info.headers.task.clone()]),
    }
    Needs {
        store: store.to_owned(),
        tasks: tasks.into_iter().filter(|name| known.get(name).is_some()).collect(),
    }
}
