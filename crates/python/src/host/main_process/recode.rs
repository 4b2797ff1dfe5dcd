//! Has the app's own serializers decode, encode, check and decompress messages.

use celeriac_protocol::EncodedBody;

use super::subprocess::Subprocess;
use super::{MainProcess, messages};
use crate::host::error::HostError;

/// A task with more bytes goes to a second process, so that heartbeats and remote control do not queue behind it.
const BULK: usize = 1 << 20;

impl MainProcess {
    /// Decodes a message with the app's serializers, and returns it as JSON.
    pub(crate) async fn decode(&self, body: &EncodedBody) -> Result<EncodedBody, HostError> {
        self.0.serializer.recode(messages::about_body("decode", body)).await
    }

    /// Decodes the body of a task, which checks its signature. For protocol 1, it returns the headers as JSON and the
    /// body of protocol 2.
    pub(crate) async fn check_task(
        &self,
        body: &EncodedBody,
        is_protocol_1: bool,
    ) -> Result<Option<[EncodedBody; 2]>, HostError> {
        let answer = self
            .serializer_of_task(body)
            .ask(messages::about_body(if is_protocol_1 { "convert" } else { "check" }, body))
            .await?;
        let Some([headers, body]) = answer.as_list() else { return Ok(None) };
        Ok(messages::encoded(headers).zip(messages::encoded(body)).map(Into::into))
    }

    /// The arguments in the body of a task, as JSON.
    pub(crate) async fn task_arguments(&self, body: &EncodedBody) -> Result<EncodedBody, HostError> {
        self.serializer_of_task(body).recode(messages::about_body("arguments", body)).await
    }

    /// Decompresses a body by a method that the app has registered with kombu.
    pub(crate) async fn decompress(&self, body: &EncodedBody) -> Result<EncodedBody, HostError> {
        self.0.bulk_serializer.recode(messages::decompress(body)).await
    }

    /// Encodes a JSON body with the serializer that a setting names.
    pub(crate) async fn encode_by(
        &self,
        setting: &str,
        json: &EncodedBody,
    ) -> Result<EncodedBody, HostError> {
        self.0.serializer.recode(messages::encode(&json.data, setting)).await
    }

    fn serializer_of_task(&self, body: &EncodedBody) -> &Subprocess {
        if body.data.len() > BULK { &self.0.bulk_serializer } else { &self.0.serializer }
    }
}
