//! The notes of ledgers.

use celeriac_broker::Error;
use celeriac_broker::ledger::{Leave, MAX_NOTES, Note};
use redis::{Cmd, Value};

use crate::client::RedisClient;
use crate::reply::{array, text};

/// The most notes that one call removes.
const BATCH: usize = 500;

pub(super) async fn leave(client: &RedisClient, ledger: &str, note: &Note, when: Leave) -> Result<(), Error> {
    let action = if when == Leave::Always { "add" } else { "join" };
    call(client, ledger, |call| call.arg(action).arg(note.time).arg(&note.text).arg(MAX_NOTES))
        .await
        .map(drop)
}

pub(super) async fn read(client: &RedisClient, ledger: &str) -> Result<Vec<Note>, Error> {
    let mut parts = array(call(client, ledger, |call| call.arg("read")).await?).into_iter().map(text);
    let pairs = std::iter::from_fn(|| parts.next().zip(parts.next()));
    // A score may be written with an exponent.
    let note = |text: Option<String>, time: Option<String>| {
        Some(Note { text: text?, time: time?.parse::<f64>().ok()? as i64 })
    };
    Ok(pairs.filter_map(|(text, time)| note(text, time)).collect())
}

pub(super) async fn remove(client: &RedisClient, ledger: &str, notes: &[Note]) -> Result<(), Error> {
    for batch in notes.chunks(BATCH) {
        let pairs: Vec<_> = batch.iter().map(|note| (note.time, &note.text)).collect();
        call(client, ledger, |call| call.arg("remove").arg(&pairs)).await?;
    }
    Ok(())
}

async fn call(
    client: &RedisClient,
    ledger: &str,
    arguments: impl Fn(&mut Cmd) -> &mut Cmd,
) -> Result<Value, Error> {
    let mut keys = vec![client.keys.own(&format!("ledger.{ledger}.notes"))];
    client.call_with(&client.scripts.notes, &mut keys, arguments).await
}
