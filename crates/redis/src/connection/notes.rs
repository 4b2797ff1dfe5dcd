//! The notes of ledgers, such as kept revokes. `notes.lua` describes how they are stored.

use async_trait::async_trait;
use celeriac_broker::Error;
use celeriac_broker::ledger::{Leave, MAX_NOTES, Note};
use celeriac_broker::parts::Notes;
use redis::{Cmd, Value};

use crate::client::RedisClient;
use crate::connection_state::ConnectionState;
use crate::reply::{array, text};

/// The most notes that one call removes.
const BATCH: usize = 500;

#[async_trait]
impl Notes for ConnectionState {
    async fn leave_note(&self, ledger: &str, note: &Note, when: Leave) -> Result<(), Error> {
        // "join" adds the note only if somebody has read or left notes of this ledger before.
        let (client, action) = (self.open_client()?, if when == Leave::Always { "add" } else { "join" });
        call(client, ledger, |call| call.arg(action).arg(note.time).arg(&note.text).arg(MAX_NOTES)).await?;
        Ok(())
    }

    async fn notes(&self, ledger: &str) -> Result<Vec<Note>, Error> {
        let answer = call(self.open_client()?, ledger, |call| call.arg("read")).await?;
        let mut parts = array(answer).into_iter().map(text);
        let pairs = std::iter::from_fn(|| parts.next().zip(parts.next()));
        // The time is a score of a sorted set, which Redis may write with an exponent.
        let notes = pairs
            .filter_map(|(text, time)| Some(Note { text: text?, time: time?.parse::<f64>().ok()? as i64 }));
        Ok(notes.collect())
    }

    async fn remove_notes(&self, ledger: &str, notes: &[Note]) -> Result<(), Error> {
        let client = self.open_client()?;
        for batch in notes.chunks(BATCH) {
            let pairs: Vec<_> = batch.iter().map(|note| (note.time, &note.text)).collect();
            call(client, ledger, |call| call.arg("remove").arg(&pairs)).await?;
        }
        Ok(())
    }
}

async fn call(
    client: &RedisClient,
    ledger: &str,
    arguments: impl Fn(&mut Cmd) -> &mut Cmd,
) -> Result<Value, Error> {
    let mut keys = vec![client.keys.own(&format!("ledger.{ledger}.notes"))];
    client.call_with(&client.scripts.notes, &mut keys, arguments).await
}
