//! Remote control in serializers that only the app has: the main process decodes and encodes these messages.

use std::sync::Arc;

use async_trait::async_trait;
use celeriac_protocol::codec::{self, Accept, DecodeError};
use celeriac_protocol::{EncodedBody, Value};
use celeriac_worker::control::Codec;

use crate::host::MainProcess;
use crate::task_call::body::decompressed;

/// The app's serializers.
pub struct AppCodec {
    main: Arc<MainProcess>,
    accept: Accept,
}

impl AppCodec {
    /// Decodes content of the types that `accept` allows.
    pub fn new(main: Arc<MainProcess>, accept: Accept) -> Self {
        AppCodec { main, accept }
    }
}

#[async_trait]
impl Codec for AppCodec {
    async fn decode(&self, body: EncodedBody) -> Result<Value, String> {
        let data = decompressed(&body, &self.accept).map_err(|error| error.to_string())?;
        let limit = self.accept.max_size;
        if data.len() > limit {
            return Err(DecodeError::TooLarge { limit }.to_string());
        }
        let body = EncodedBody { data, ..body };
        let json = self.main.decode(&body).await.map_err(|error| error.to_string())?;
        codec::decode(&json, &Accept::default()).map_err(|error| error.to_string())
    }

    async fn encode(&self, json: EncodedBody) -> Result<EncodedBody, String> {
        self.main.encode(&json).await.map_err(|error| error.to_string())
    }
}
