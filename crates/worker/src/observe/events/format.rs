//! The serializer in which events are sent, and those in which they are accepted.

use std::sync::Arc;

use celeriac_protocol::codec::{Accept, Foreign, Serializer};
use celeriac_protocol::{Message, Value};

use crate::broker::topology::{Codec, accepts_json, decode, encode};
use crate::settings::Settings;

/// Encodes and decodes events. A [`Codec`] is a serializer that only the program has, such as a Python app's pickle.
#[derive(Default)]
pub(crate) struct EventFormat {
    /// Set if only the program has the serializer of events.
    encoder: Option<Arc<dyn Codec>>,
    /// The encoder, or else the codec of remote control, unless that would take over plain JSON too.
    decoder: Option<Arc<dyn Codec>>,
    accept: Accept,
    /// Celery always accepts events in JSON. Here, `event_serializer` or `accept_content` has to name it:
    /// otherwise anybody could add members to a cluster whose events are signed, and win its elections.
    refuses_json: bool,
}

impl EventFormat {
    pub(crate) fn new(
        settings: &Settings,
        event_codec: Option<Arc<dyn Codec>>,
        control_codec: Option<Arc<dyn Codec>>,
    ) -> Self {
        let sends_json = event_codec.is_none() && settings.events.serializer == Serializer::Json;
        EventFormat {
            decoder: event_codec.clone().or(control_codec.filter(|codec| !codec.replaces_json())),
            encoder: event_codec,
            accept: settings.events.accept.with_foreign(Foreign::Approximate),
            refuses_json: !sends_json && !accepts_json(&settings.accept),
        }
    }

    /// Encodes a message again if only the program has the serializer.
    pub(super) async fn encode(&self, message: Message) -> Result<Message, String> {
        encode(self.encoder.as_deref(), message, &self.accept, true).await
    }

    /// Decodes a received message of events.
    pub(crate) async fn decode(&self, message: &Message) -> Result<Value, String> {
        let content_type = message.properties.content_type.as_deref().unwrap_or_default();
        if self.refuses_json && content_type == Serializer::Json.content_type() {
            return Err("it is JSON, which neither event_serializer nor accept_content allows".to_owned());
        }
        Ok(decode(self.decoder.as_deref(), message, &self.accept).await?.0)
    }
}
