//! Loads and saves the *snapshot*: the [`Record`] of all revokes and pauses that the broker keeps for starting workers.
//!
//! The record is written as one request, in a *row* (a key and a text) of a ledger. It is encoded like any command, so
//! an app that signs its messages accepts only a signed one.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use celeriac_broker::Error;
use celeriac_broker::ledger::{Change, Ledger, Rows};
use celeriac_protocol::control::Request;
use celeriac_protocol::{EncodedBody, Map, Message};
use uuid::Uuid;

use super::record::{Extent, Record};
use crate::base::wall::now;
use crate::broker::topology::{ControlSettings, encode};
use crate::control::request::read_request;
use crate::shared::Consumer;

/// What a worker can read of a ledger.
///
/// A row has its time, a line break, and a request as [`text_of`] writes it. The ledger has one row, unless a worker
/// could not decode that, as after a change of certificates. Such a row stays beside the new one until it expires.
pub(super) struct Snapshot {
    pub record: Record,
    /// The key of the row that [`save`](Self::save) writes.
    key: String,
    /// The keys of the other rows that are merged or expired, which `save` deletes.
    replaced: Vec<String>,
}

/// The name of the ledger. All workers that hear the same commands share it.
pub(super) fn ledger_name(control: &ControlSettings) -> String {
    format!("revokes.{}", control.namespace)
}

pub(super) async fn message_of(consumer: &Consumer, request: Request) -> Result<Message, Error> {
    let control = &consumer.settings.control;
    let encoded = async {
        // With a timeout, the header `expires` tells the time of the message.
        let message =
            control.request(request, Duration::from_millis(1)).map_err(|error| error.to_string())?;
        encode(consumer.codec.as_deref(), message, &consumer.settings.accept, /* foreign */ false).await
    };
    encoded.await.map_err(|reason| Error::NotAccepted(format!("cannot encode the revokes: {reason}")))
}

/// A message as four lines: the content type, the encoding, the compression, and the body in base64.
pub(super) fn text_of(message: &Message) -> String {
    let EncodedBody { content_type, content_encoding, compression, data } = message.encoded_body();
    [content_type, content_encoding, compression.unwrap_or_default(), STANDARD.encode(data)].join("\n")
}

/// The request in such a text, if this worker accepts it.
pub(super) async fn request_in(consumer: &Consumer, text: &str) -> Result<Request, String> {
    let [kind, encoding, compression, body] = text.splitn(4, '\n').collect::<Vec<_>>()[..] else {
        return Err("it is no command".to_owned());
    };
    let data = STANDARD.decode(body).map_err(|error| error.to_string())?.into();
    let body =
        EncodedBody { content_type: kind.into(), content_encoding: encoding.into(), compression: None, data };
    let headers = Map::from_iter((!compression.is_empty()).then(|| ("compression", compression.into())));
    read_request(consumer, &Message::transient(headers, body)).await.map(|(request, _)| request)
}

impl Snapshot {
    pub(super) async fn load(consumer: &Consumer, rows: &Rows) -> Self {
        let (mut record, mut replaced) = (Record::new(&consumer.settings, Extent::of(consumer)), Vec::new());
        for (key, row) in rows {
            let (time, text) = row.split_once('\n').unwrap_or_default();
            match request_in(consumer, text).await {
                Ok(request) => _ = record.apply(request, now(), now()),
                Err(_) if has_expired(consumer, time.parse().unwrap_or(0.0)) => {}
                Err(reason) => {
                    tracing::warn!("Ignoring the revokes that another worker has kept: {reason}");
                    continue;
                }
            }
            replaced.push(key.clone());
        }
        let key = replaced.pop().unwrap_or_else(|| Uuid::new_v4().to_string());
        Snapshot { record, key, replaced }
    }

    pub(super) async fn save(&mut self, consumer: &Consumer, ledger: &dyn Ledger) -> Result<(), Error> {
        self.record.purge(now());
        let row = format!("{:.0}\n{}", now(), text_of(&message_of(consumer, self.record.whole()).await?));
        let deletions = std::mem::take(&mut self.replaced).into_iter().map(|key| Change::new(key, None));
        for change in std::iter::once(Change::new(&self.key, Some(row))).chain(deletions) {
            ledger.commit(vec![change]).await.into_iter().collect::<Result<(), _>>()?;
        }
        Ok(())
    }
}

pub(super) fn has_expired(consumer: &Consumer, time: f64) -> bool {
    time + consumer.settings.revoke_expires.as_secs_f64() < now()
}
