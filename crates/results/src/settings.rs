use std::time::Duration;

use bytes::Bytes;
use celeriac_protocol::codec::{self, Accept, Compression, Foreign, Serializer};
use celeriac_protocol::{EncodedBody, TaskMeta, Value};

use crate::{Error, Retry, compression};

/// The settings of result stores: Celery's `result_*`.
#[derive(Debug, Clone)]
pub struct Settings {
    /// The serializer for results (`result_serializer`).
    pub serializer: Serializer,
    /// The compression for results (`result_compression`); Redis and `postgresql://` only. Compressed results can be
    /// read whatever this setting is.
    pub compression: Option<Compression>,
    /// Which content may be read (`result_accept_content`, or else `accept_content`).
    pub accept: Accept,
    /// How long a result is kept (`result_expires`, one day by default); `None` or zero means forever. Stores
    /// that count in seconds round it up.
    pub expires: Option<Duration>,
    /// Whether replies survive a restart of the broker (`result_persistent`); rpc only.
    pub persistent: bool,
    /// The prefix of every key (`global_keyprefix` in `result_backend_transport_options`); Redis only.
    pub global_keyprefix: Option<String>,
    /// Whether the results of a chord are in the order of its header, or in the order in which its tasks
    /// ended (`result_chord_ordered` in `result_backend_transport_options`); Redis only. All workers must
    /// agree on it.
    pub chord_ordered: bool,
    /// The retry policy while the store is unavailable. Reads use it on Redis and PostgreSQL only.
    pub retry: Retry,
}

impl Default for Settings {
    fn default() -> Self {
        Settings {
            serializer: Serializer::Json,
            compression: None,
            accept: Accept::default(),
            expires: Some(Duration::from_hours(24)),
            persistent: false,
            global_keyprefix: None,
            chord_ordered: true,
            retry: Retry::default(),
        }
    }
}

impl Settings {
    /// How long a result is kept; `None` means forever.
    pub fn expires(&self) -> Option<Duration> {
        self.expires.filter(|expires| !expires.is_zero())
    }

    /// How long a store remembers that the body of a chord was called. A worker that lost its connection while it was
    /// about to call the body must find that mark when it returns, or it would call the body a second time.
    pub(crate) fn chord_done_expires(&self) -> Duration {
        const DAY: Duration = Duration::from_hours(24);
        self.expires().unwrap_or(DAY).clamp(Duration::from_mins(5), DAY)
    }

    /// [`expires`](method@Self::expires) in whole seconds, for Redis.
    #[cfg(feature = "redis")]
    pub(crate) fn seconds(&self) -> Option<String> {
        self.expires().map(|expires| expires.as_millis().div_ceil(1000).to_string())
    }

    /// Encodes a result with the serializer of the settings.
    ///
    /// # Errors
    /// [`Error::Encode`].
    pub fn encode(&self, meta: &TaskMeta) -> Result<Bytes, Error> {
        self.encode_value(&meta.id, &meta.to_value())
    }

    /// Like [`encode`](Self::encode), with the compression. Only final states get it, since the others are short.
    #[cfg(any(feature = "postgres", feature = "redis"))]
    pub(crate) fn encode_compressed(&self, meta: &TaskMeta) -> Result<Bytes, Error> {
        let data = self.encode(meta)?;
        let Some(algorithm) = self.compression.filter(|_| meta.state.is_ready()) else { return Ok(data) };
        compression::compress(&data, algorithm).map_err(|error| Error::encode(&meta.id, error))
    }

    /// Decodes the result of the task `id`.
    ///
    /// # Errors
    /// [`Error::Invalid`].
    pub fn decode(&self, id: &str, data: impl Into<Bytes>) -> Result<TaskMeta, Error> {
        self.decode_body(id, &self.body(data.into()))
    }

    /// The settings for reading the parts of a chord. A worker only passes those results on to the body, so values that
    /// Rust cannot represent, such as the app's own JSON types, stay JSON text instead of causing an error.
    #[cfg_attr(not(any(feature = "redis", feature = "sqlite", feature = "postgres")), expect(dead_code))]
    pub(crate) fn for_parts(&self) -> Self {
        Settings { accept: self.accept.with_foreign(Foreign::Keep), ..self.clone() }
    }

    /// Adds the content type to stored data. Stores do not keep it: as in Celery, the settings determine it.
    pub(crate) fn body(&self, data: Bytes) -> EncodedBody {
        let (compression, data) = compression::split(data);
        EncodedBody { compression, ..codec::body_of(self.serializer, data) }
    }

    pub(crate) fn encode_value(&self, id: &str, value: &Value) -> Result<Bytes, Error> {
        let body = codec::encode(value, self.serializer, None).map_err(|error| Error::encode(id, error))?;
        Ok(body.data)
    }

    #[cfg(any(feature = "postgres", feature = "redis"))]
    pub(crate) fn decode_value(&self, id: &str, data: Bytes) -> Result<Value, Error> {
        codec::decode(&self.body(data), &self.accept).map_err(|error| Error::invalid(id, error))
    }

    pub(crate) fn decode_body(&self, id: &str, body: &EncodedBody) -> Result<TaskMeta, Error> {
        let mut meta = TaskMeta::decode(body, &self.accept).map_err(|error| Error::invalid(id, error))?;
        if meta.id.is_empty() {
            id.clone_into(&mut meta.id);
        }
        Ok(meta)
    }
}
