//! The exhaustive types of `celeriac-results`.

use std::time::Duration;

use celeriac_results::{ChordHeader, ChordPart, DisabledStore, Error, ReplyTo, Retry, Saved, Settings};

structs! {
    ChordHeader { parts: Vec<celeriac_protocol::TaskMeta>, saved: Option<celeriac_protocol::Value> }
    ChordPart {
        group: &str, index: Option<i64>, id: &str, state: &celeriac_protocol::State,
        result: &celeriac_protocol::Value, again: bool,
    }
    DisabledStore {}
    ReplyTo { queue: String, correlation_id: String }
    Retry { always: bool, limit: Option<u32>, base: Duration, max: Duration }
    Settings {
        serializer: celeriac_protocol::codec::Serializer,
        compression: Option<celeriac_protocol::codec::Compression>,
        accept: celeriac_protocol::codec::Accept, expires: Option<Duration>, persistent: bool,
        global_keyprefix: Option<String>, chord_ordered: bool, retry: Retry,
    }
}

enums! {
    Error {
        Unavailable { store: String, reason: String }, Invalid { id: String, reason: String },
        Encode { id: String, reason: String }, Url { url: String, reason: String }, Disabled,
        Unsupported { store: &'static str, what: &'static str },
    }
    Saved { Result(&str), Group(&[celeriac_protocol::Value]) }
}
