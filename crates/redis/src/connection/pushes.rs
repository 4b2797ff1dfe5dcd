//! Dispatches what Redis sends unasked: messages of fan-out exchanges, and keys that others have changed.

use std::sync::Weak;

use celeriac_broker::Error;
use redis::{PushInfo, PushKind, Value};
use tokio::sync::mpsc;

use super::candidate::HOLDER;
use crate::channels::Channel;
use crate::connection_state::ConnectionState;
use crate::fanout::FanoutSubscriptions;
use crate::reply::{bytes, text};
use crate::signals::Change;

/// Runs until the socket is `closed`, and then ends the connection.
pub(super) async fn run(
    mut pushes: mpsc::UnboundedReceiver<PushInfo>,
    closed: impl Future<Output = ()>,
    connection: Weak<ConnectionState>,
    fanout: Weak<FanoutSubscriptions>,
) {
    while let Some(PushInfo { kind, data }) = pushes.recv().await {
        let Some(connection) = connection.upgrade() else { return };
        let deliver = |channel, payload: Vec<u8>| {
            if let Some(fanout) = fanout.upgrade() {
                fanout.deliver(&channel, &payload.into());
            }
        };
        let mut data = data.into_iter();
        match kind {
            PushKind::Invalidate => match data.next() {
                Some(Value::Array(keys)) => {
                    let keys: Vec<_> = keys.into_iter().filter_map(bytes).collect();
                    // Such a key names the holder of a ledger. A process that waits for the ledger tries again.
                    if keys.iter().any(|key| key.ends_with(HOLDER.as_bytes())) {
                        connection.holder_changed.notify_one();
                    }
                    connection.sessions.lists_changed(Change::Notified(&keys));
                }
                // All keys, as after FLUSHDB.
                _ => connection.sessions.lists_changed(Change::All),
            },
            PushKind::Message => {
                if let (Some(channel), Some(payload)) =
                    (data.next().and_then(text), data.next().and_then(bytes))
                {
                    deliver(Channel::Exact(channel), payload);
                }
            }
            PushKind::PMessage => {
                // Pattern, channel, payload.
                if let (Some(pattern), Some(payload)) =
                    (data.next().and_then(text), data.nth(1).and_then(bytes))
                {
                    deliver(Channel::Pattern(pattern), payload);
                }
            }
            PushKind::Disconnection => return lose(&connection),
            _ => {}
        }
    }
    closed.await;
    if let Some(connection) = connection.upgrade() {
        lose(&connection);
    }
}

fn lose(connection: &ConnectionState) {
    let reason = connection.client.socket().failure();
    connection.lose(Error::Lost(reason.unwrap_or_else(|| "Redis closed the connection".to_owned())));
}
