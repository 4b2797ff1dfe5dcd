//! The exhaustive types of `celeriac-protocol`.

use std::borrow::Cow;

use bytes::Bytes;
use celeriac_protocol::{
    Body, Embed, EncodedBody, Event, EventError, Map, Message, Properties, Signature, State, TaskError,
    TaskHeaders, TaskMessage, TaskMeta, Value, codec, control, result, types,
};
use chrono::{DateTime, Utc};

structs! {
    Body { args: Vec<Value>, kwargs: Map, embed: Embed }
    Embed {
        callbacks: Vec<Signature>, errbacks: Vec<Signature>, chain: Vec<Signature>,
        chord: Option<Signature>,
    }
    EncodedBody {
        content_type: String, content_encoding: String, compression: Option<String>, data: Bytes,
    }
    Event {
        kind: Cow<str>, hostname: String, utcoffset: Option<f64>, pid: Option<i64>, clock: Option<u64>,
        timestamp: f64, fields: Map,
    }
    Message { headers: Map, properties: Properties, body: Bytes }
    Properties {
        content_type: Option<String>, content_encoding: Option<String>, delivery_mode: Option<u8>,
        priority: Option<u8>, correlation_id: Option<String>, reply_to: Option<String>,
        expiration: Option<String>, message_id: Option<String>, timestamp: Option<u64>,
        kind: Option<String>, user_id: Option<String>, app_id: Option<String>,
    }
    Signature {
        task: String, args: Vec<Value>, kwargs: Map, options: Map, subtask_type: Option<String>,
        immutable: bool, other: Map,
    }
    TaskHeaders {
        lang: String, task: String, id: String, shadow: Option<String>, eta: Option<DateTime<Utc>>,
        expires: Option<DateTime<Utc>>, group: Option<String>, group_index: Option<i64>, retries: u32,
        time_limit: Option<f64>, soft_time_limit: Option<f64>, float_limits: [bool; 2],
        root_id: Option<String>, parent_id: Option<String>, argsrepr: Option<String>,
        kwargsrepr: Option<String>, origin: Option<String>, ignore_result: bool,
        ignore_result_unsaid: bool, replaced_task_nesting: u32, stamped_headers: Option<Vec<String>>,
        stamps: Map, other: Map,
    }
    TaskMessage { headers: TaskHeaders, properties: Properties, body: EncodedBody }
    TaskMeta {
        id: String, state: State, result: Value, traceback: Option<String>, children: Vec<Value>,
        date_done: Option<String>, group_id: Option<String>, parent_id: Option<String>,
        extended: Option<result::Extended>, other: Map,
    }
    codec::UnknownSerializer { 0: String }
    control::ReplyTo { exchange: String, routing_key: String }
    control::Request {
        method: String, arguments: Map, destination: Option<Vec<String>>, pattern: Option<String>,
        matcher: Option<String>, ticket: Option<String>, reply_to: Option<control::ReplyTo>,
    }
    result::Exception { kind: String, message: Value, module: Option<String> }
    result::Extended {
        name: Option<String>, args: Value, kwargs: Value, worker: Option<String>, retries: Option<u32>,
        queue: Option<String>,
    }
    types::Bytes { 0: Vec<u8> }
    types::Date { 0: String }
    types::DateTime { 0: String }
    types::Decimal { 0: String }
    types::Time { 0: String }
    types::Uuid { 0: String }
    control::commands::Command {
        name: &'static str, alias: Option<&'static str>, kind: control::commands::Kind,
        args: &'static [(&'static str, control::commands::Type)], variadic: Option<&'static str>,
        signature: &'static str, help: &'static str, visible: bool, own: bool,
    }
}

enums! {
    EventError {
        NoDict(&'static str), Missing(&'static str),
        Type { field: &'static str, wanted: &'static str, found: &'static str }, OutOfRange(&'static str),
    }
    State { Pending, Received, Started, Success, Failure, Retry, Revoked, Rejected, Custom(String) }
    TaskError { Unknown(String), Invalid(String), Decode(codec::DecodeError) }
    Value {
        Null, Bool(bool), Int(i64), BigInt(String), Float(f64), String(String), Bytes(Vec<u8>),
        List(Vec<Value>), Map(Map), DateTime(String), Date(String), Time(String), Decimal(String),
        Uuid(String),
    }
    codec::Compression { Zlib, Bzip2, Lzma, Zstd, Brotli }
    codec::DecodeError {
        NotAccepted { content_type: String, accepted: String }, Pickle, UnknownContentType(String),
        UnknownCompression(String), Compression { compression: &'static str, reason: String },
        TooLarge { limit: usize }, TooDeep { limit: usize },
        Malformed { serializer: &'static str, reason: String },
    }
    codec::EncodeError {
        Unsupported { serializer: &'static str, type_name: &'static str, value: String },
        TooLarge { serializer: &'static str }, Compression { compression: &'static str, reason: String },
    }
    codec::Serializer { Json, Msgpack, Yaml }
    control::ControlError {
        NoDict(&'static str), Missing(&'static str),
        Type { field: &'static str, wanted: &'static str, found: &'static str },
    }
    result::MetaError { Decode(codec::DecodeError), Shape(String) }
    control::commands::Kind { Inspect, Control }
    control::commands::Type { Str, Int, Float, Bool }
}
