//! Passes to the app's Python process what the monitor cannot do itself: use the app's serializers, read its results,
//! and send its tasks. `python/celeriac/client/answers.py` answers, over the socket `link`.

use std::collections::HashSet;
use std::sync::Arc;

use async_trait::async_trait;
use celeriac_monitor::{Resend, StoredResult, TaskApp};
use celeriac_protocol::codec::{self, Accept, Foreign, Serializer};
use celeriac_protocol::{EncodedBody, Map, Value, from_value};
use celeriac_python::client::AppLink;
use celeriac_worker::control::Codec;

pub struct PythonApp {
    pub link: Arc<AppLink>,
    pub tasks: HashSet<String>,
    pub has_results: bool,
    /// Whether the app has replaced kombu's JSON decoder, so that Python must decode JSON too.
    pub replaces_json: bool,
}

impl PythonApp {
    /// Asks a question whose answer is a content type, an encoding and a body.
    async fn ask_for_body(&self, question: &str, argument: Value) -> Result<EncodedBody, String> {
        match self.link.ask(question, argument).await?.as_list() {
            Some([Value::String(content_type), Value::String(encoding), Value::Bytes(data)]) => {
                Ok(EncodedBody {
                    content_type: content_type.clone(),
                    content_encoding: encoding.clone(),
                    compression: None,
                    data: data.clone().into(),
                })
            }
            _ => Err("the app did not return a message body".to_owned()),
        }
    }

    async fn ask_for_value(&self, question: &str, argument: Value) -> Result<Value, String> {
        let accept = Accept::default().with_foreign(Foreign::Approximate);
        codec::decode(&self.ask_for_body(question, argument).await?, &accept)
            .map_err(|error| error.to_string())
    }
}

#[async_trait]
impl Codec for PythonApp {
    async fn decode(&self, body: EncodedBody) -> Result<Value, String> {
        let message =
            vec![Value::Bytes(body.data.into()), body.content_type.into(), body.content_encoding.into()];
        self.ask_for_value("decode", message.into()).await
    }

    async fn encode(&self, json: EncodedBody) -> Result<EncodedBody, String> {
        self.ask_for_body("encode", Value::Bytes(json.data.into())).await
    }

    fn replaces_json(&self) -> bool {
        self.replaces_json
    }
}

#[async_trait]
impl TaskApp for PythonApp {
    fn has_results(&self) -> bool {
        self.has_results
    }

    fn has_task(&self, name: &str) -> Option<bool> {
        Some(self.tasks.contains(name))
    }

    async fn is_resumable(&self, name: &str) -> bool {
        let answer = self.link.ask("is_resumable", name.into()).await;
        answer.is_ok_and(|answer| answer.as_list() == Some(&[Value::Bool(true)]))
    }

    async fn result(&self, id: &str) -> Result<StoredResult, String> {
        from_value(self.ask_for_value("result", id.into()).await?).map_err(|error| error.to_string())
    }

    async fn send(&self, name: &str, args: Vec<Value>, kwargs: Map, options: Map) -> Result<String, String> {
        let call = Value::List(vec![name.into(), args.into(), kwargs.into(), options.into()]);
        let json = codec::encode(&call, Serializer::Json, None).map_err(|error| error.to_string())?;
        let answer = self.link.ask("send", Value::Bytes(json.data.into())).await?;
        Ok(answer.as_list().and_then(|parts| parts.first()?.as_str()).unwrap_or_default().to_owned())
    }

    async fn resend(&self, resend: Resend<'_>) -> Result<(), String> {
        // `reprs` are the original `argsrepr` and `kwargsrepr`, by which a resumable task recognizes its checkpoints.
        let Resend { id, new_id, root_id, queue, reprs, .. } = resend;
        let texts =
            [id, new_id, root_id, queue].into_iter().chain(reprs.into_iter().flat_map(<[_; 2]>::from));
        self.link.ask("resend", Value::List(texts.map(Value::from).collect())).await.map(drop)
    }

    async fn abort(&self, id: &str) -> Result<(), String> {
        self.link.ask("abort", id.into()).await.map(drop)
    }
}
