//! Reads the next messages of a queue, and leaves them there.

use bytes::Bytes;
use celeriac_broker::{Envelope, Error};
use celeriac_protocol::Message;

use crate::client::RedisClient;
use crate::reply::{array, bytes};

/// After so many bytes, no further message is read.
const MAX_BYTES: usize = 8 << 20;

pub(super) async fn browse(client: &RedisClient, queue: &str, limit: usize) -> Result<Vec<Message>, Error> {
    let (mut messages, mut read, mut size) = (Vec::new(), 0, 0);
    for list in client.keys.lists(queue).collect::<Vec<_>>() {
        let mut offset = 0;
        while read < limit && size < MAX_BYTES {
            // One message is read first. After that, the mean size shows how many are likely to fit.
            let count = size
                .checked_div(read)
                .map_or(1, |mean| (MAX_BYTES - size) / (mean + 1))
                .clamp(1, limit - read);
            // A list is served from its right end.
            let mut command = redis::cmd("LRANGE");
            command.arg(&list).arg(-((offset + count) as i64)).arg(-(offset as i64) - 1);
            let payloads = array(client.query(&command).await?);
            let found = payloads.len();
            for payload in payloads.into_iter().rev().filter_map(bytes) {
                size += payload.len();
                messages.extend(Envelope::decode(Bytes::from(payload)).ok().map(|envelope| envelope.message));
            }
            (offset, read) = (offset + found, read + found);
            if found < count {
                break;
            }
        }
    }
    Ok(messages)
}
