//! Remote control, events and gossip in serializers that only the app has, such as `auth` and `pickle`.
//!
//! [`AppCodec`] is the worker's [`Codec`]. It passes each body to a Python process (`host/main_process/recode.rs`).

use std::sync::Arc;

use async_trait::async_trait;
use celeriac_protocol::codec::{self, Accept, DecodeError, PICKLE, Serializer};
use celeriac_protocol::outline::Outline;
use celeriac_protocol::{EncodedBody, Message, Value};
use celeriac_worker::control::Codec;
use celeriac_worker::{Settings, Worker, offload};

use crate::host::{HostError, MainProcess};
use crate::report::Report;
use crate::task_call::body::decompressed;

pub struct AppCodec {
    main: Arc<MainProcess>,
    accept: Accept,
    /// The setting that names the serializer for encoding, and its value.
    setting: &'static str,
    name: String,
    /// Whether the app has replaced kombu's JSON serializer by one that cannot read plain JSON, as by encryption.
    replaces_json: bool,
}

impl AppCodec {
    /// Gives a worker with these settings the app's serializers.
    pub async fn attach(
        mut worker: Worker,
        settings: &Settings,
        report: &Report,
        main: &Arc<MainProcess>,
    ) -> Worker {
        let replaces_json = report.main.replaces_json;
        let codec = |setting, accept: &Accept| {
            let name = report.text(setting).unwrap_or_default().to_owned();
            Arc::new(AppCodec { main: main.clone(), accept: accept.clone(), setting, name, replaces_json })
        };
        let has_own_events = report.main.event_content_type.is_some();
        if has_own_events {
            worker = worker.event_codec(codec("event_serializer", &settings.events.accept));
        }
        let control = codec("task_serializer", &settings.accept);
        let builtin = [Serializer::Json, Serializer::Msgpack, Serializer::Yaml];
        let has_own_commands = settings.enable_remote_control
            && !["", "json", "msgpack", "yaml"].contains(&control.name.as_str());
        let accepts_only_own = !builtin.iter().any(|one| settings.accept.allows(one.content_type()));
        if has_own_events || has_own_commands || accepts_only_own || replaces_json {
            // Encoding a dummy body makes the main process fork the serializer's process now. Later, a task or its
            // logging may block the main process.
            let _ = control.encode(EncodedBody { data: "{}".into(), ..EncodedBody::default() }).await;
        }
        worker.control_codec(control)
    }

    /// Whether the app's serializer has to read a task before the pool does: to check its signature, or to find the
    /// headers of protocol 1 in its body. Anybody can write the built-in formats and pickle, so these have no signature.
    async fn needs_check(&self, body: &EncodedBody, is_protocol_1: bool) -> bool {
        match Serializer::from_content_type(&body.content_type) {
            _ if body.content_type == PICKLE && !is_protocol_1 => false,
            Some(Serializer::Json) if self.replaces_json => true,
            Some(_) => is_protocol_1 && self.is_beyond_rust(body).await,
            None => true,
        }
    }

    /// Whether this is YAML that is too deep for Rust's reader, which PyYAML may still read.
    async fn is_beyond_rust(&self, body: &EncodedBody) -> bool {
        if body.content_type != Serializer::Yaml.content_type() {
            return false;
        }
        let (body, accept) = (body.clone(), self.accept.clone());
        let error = offload::run(offload::may_be_large(&body), move || Outline::new(&body, &accept).err());
        matches!(error.await, Some(DecodeError::TooDeep { .. }))
    }
}

async fn decompress(body: EncodedBody, accept: &Accept) -> Result<EncodedBody, String> {
    let data = decompressed(&body, accept).await.map_err(|error| error.to_string())?;
    if data.len() > accept.max_size {
        return Err(DecodeError::TooLarge { limit: accept.max_size }.to_string());
    }
    Ok(EncodedBody { data, ..body })
}

#[async_trait]
impl Codec for AppCodec {
    async fn decode(&self, body: EncodedBody) -> Result<Value, String> {
        let json =
            self.main.decode(&decompress(body, &self.accept.for_commands()).await?).await.map_err(reason)?;
        let read = offload::run(offload::may_be_large(&json), move || codec::carry_json(&json.data));
        read.await.map_err(|error| error.to_string())
    }

    async fn encode(&self, json: EncodedBody) -> Result<EncodedBody, String> {
        self.main.encode_by(self.setting, &json).await.map_err(reason)
    }

    fn name(&self) -> &str {
        &self.name
    }

    fn replaces_json(&self) -> bool {
        self.replaces_json
    }

    /// Decompresses by a method that the app has registered. `Ok(false)` requeues the task: Python could not be asked.
    async fn decompress_task(&self, message: &mut Message) -> Result<bool, String> {
        let body = message.encoded_body();
        self.accept.check(&body.content_type).map_err(|error| error.to_string())?;
        message.body = match self.main.decompress(&body).await {
            Ok(body) => decompress(body, &self.accept).await?.data,
            Err(HostError::Refused(exception)) => return Err(exception),
            Err(_) => return Ok(false),
        };
        message.headers.remove("compression");
        Ok(true)
    }

    /// The arguments of a task as JSON, for the keys of its limits. `Ok(None)` means that Python could not be asked.
    async fn task_as_json(&self, body: EncodedBody) -> Result<Option<EncodedBody>, String> {
        if !self.accept.names(&body.content_type) {
            return Err(format!("accept_content refuses {:?}", body.content_type));
        }
        match self.main.task_arguments(&decompress(body, &self.accept).await?).await {
            Err(HostError::Refused(exception)) => Err(exception),
            json => Ok(json.ok()),
        }
    }

    /// Checks a task's signature, and converts protocol 1 to protocol 2. An error discards the message.
    async fn check_task(&self, message: &mut Message) -> Result<(), String> {
        let (body, is_protocol_1) = (message.encoded_body(), message.headers.get("task").is_none());
        let content_type = body.content_type.as_str();
        if !self.accept.names(content_type) {
            // A message without the header `task` may be no task at all. The worker reports its fault when it reads it.
            return if is_protocol_1 {
                Ok(())
            } else {
                Err(format!("accept_content refuses {content_type:?}"))
            };
        }
        if !self.needs_check(&body, is_protocol_1).await {
            return Ok(());
        }
        let [headers, body] =
            match self.main.check_task(&decompress(body, &self.accept).await?, is_protocol_1).await {
                Ok(Some(converted)) => converted,
                Err(HostError::Refused(exception)) => return Err(exception),
                // `None` needs no conversion. A failure of the serializer's process discards no task either, because
                // the pool decodes it again.
                Ok(None) | Err(_) => return Ok(()),
            };
        let headers = codec::carry_json(&headers.data).map_err(|error| error.to_string())?;
        message.headers.remove("compression");
        for (name, value) in headers.as_map().cloned().unwrap_or_default() {
            message.headers.insert(name, value);
        }
        message.properties.content_encoding = Some(body.content_encoding);
        message.body = body.data;
        Ok(())
    }
}

fn reason(error: HostError) -> String {
    match error {
        HostError::Refused(exception) => exception,
        error => error.to_string(),
    }
}
