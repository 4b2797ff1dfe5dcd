//! Ledgers: who holds them, and what their rows and messages do.

use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::join_all;

use super::Fixture;
use super::support::{Consumer, assert_unsupported, connect, message, queues};
use crate::ledger::{Change, Leave, Note, Purpose, Rows};
use crate::{Address, Connection, Error, Prefetch};

/// `None` if the broker has no ledgers.
async fn open(fixture: &impl Fixture) -> Option<Arc<dyn Connection>> {
    let transport = fixture.transport();
    if !transport.capabilities().ledgers {
        assert_unsupported(connect(fixture).await.hold("none", Purpose::Storage).await.map(drop));
        return None;
    }
    Some(transport.connect_for_ledgers().await.expect("the broker is there"))
}

fn set(key: &str, value: impl ToString) -> Change {
    Change::new(key, Some(value.to_string()))
}

/// The next holder finds the rows, however many changes there were, and whatever characters they have.
pub async fn rows_outlive_their_holder(fixture: &impl Fixture) {
    let Some(first) = open(fixture).await else { return };
    let name = fixture.name("ledger");
    let (ledger, rows) = first.hold(&name, Purpose::Storage).await.unwrap();
    assert_eq!(rows, Rows::new());
    let (odd_key, odd_value) = ("__type__ \"ü\"\n", "\0{\"__type__\": 1}\\");
    let outcomes = ledger.commit(vec![set("gone", 1), set(odd_key, odd_value), set("empty", "")]).await;
    assert_eq!(outcomes, [Ok(()), Ok(()), Ok(())]);
    for number in 0..300 {
        assert_eq!(ledger.commit(vec![set("number", number)]).await, [Ok(())]);
    }
    assert_eq!(ledger.commit(vec![Change::new("gone", None)]).await, [Ok(())]);
    ledger.release().await;
    first.close().await;
    let second = open(fixture).await.unwrap();
    let (_ledger, rows) = second.hold(&name, Purpose::Storage).await.unwrap();
    let expected = [(odd_key, odd_value), ("empty", ""), ("number", "299")];
    assert_eq!(rows, Rows::from(expected.map(|(key, value)| (key.to_owned(), value.to_owned()))));
}

/// Notes are sorted by their times. One that is left again outlasts the removal of its earlier form.
pub async fn notes_need_no_holder(fixture: &impl Fixture) {
    let Some(connection) = open(fixture).await else { return };
    let name = fixture.name("noted");
    let note = |time: i64, text: &str| Note { time: 1_800_000_000_000 + time, text: text.to_owned() };
    let Some(notes) = connection.ledger_notes() else { return };
    notes.leave_note(&name, &note(0, "unread"), Leave::IfRead).await.unwrap();
    assert_eq!(notes.notes(&name).await.unwrap(), []);
    for other in [note(2, "ü\n"), note(1, "again"), note(0, "again"), note(3, "last")] {
        notes.leave_note(&name, &other, Leave::IfRead).await.unwrap();
    }
    let read = notes.notes(&name).await.unwrap();
    assert_eq!(read, [note(1, "again"), note(2, "ü\n"), note(3, "last")]);
    notes.leave_note(&name, &note(4, "again"), Leave::Always).await.unwrap();
    notes.remove_notes(&name, &read).await.unwrap();
    assert_eq!(notes.notes(&name).await.unwrap(), [note(4, "again")]);
    assert_eq!(connection.peek(&name).await.unwrap(), Some(Rows::new()));
}

/// Processes that increment a row in turns lose no increment.
pub async fn holders_take_turns(fixture: &impl Fixture) {
    let Some(reader) = open(fixture).await else { return };
    let name = fixture.name("ledger");
    let increment = async |_| {
        let connection = open(fixture).await.unwrap();
        for _ in 0..15 {
            let (ledger, rows) = connection.hold(&name, Purpose::Storage).await.unwrap();
            let count: u32 = rows.get("count").map_or(0, |count| count.parse().unwrap());
            assert_eq!(ledger.commit(vec![set("count", count + 1)]).await, [Ok(())]);
            ledger.release().await;
        }
    };
    join_all((0..4).map(increment)).await;
    assert_eq!(reader.hold(&name, Purpose::Storage).await.unwrap().1["count"], "60");
}

/// A holder learns that another process waits. After the handover it can change nothing.
pub async fn a_holder_is_asked_to_release(fixture: &impl Fixture) {
    let Some(first) = open(fixture).await else { return };
    let (name, second) = (fixture.name("ledger"), open(fixture).await.unwrap());
    let (ledger, _) = first.hold(&name, Purpose::Storage).await.unwrap();
    assert_eq!((ledger.confirm().await, ledger.wanted().now_or_never()), (Ok(()), None));
    let handover = async {
        ledger.wanted().await;
        assert_eq!(ledger.commit(vec![set("last", "words")]).await, [Ok(())]);
        ledger.release().await;
    };
    let (held, ()) = tokio::join!(second.hold(&name, Purpose::Storage), handover);
    assert_eq!(held.unwrap().1["last"], "words");
    let [queue] = queues(fixture, &first, ["tasks"]).await;
    let late = Change { message: Some((Address::queue(&queue), message("late"))), ..set("too", "late") };
    assert!(matches!(ledger.commit(vec![late]).await[..], [Err(Error::Lost(_))]));
    assert!(ledger.confirm().await.is_err());
    assert_eq!(first.queue_len(&queue).await, Ok(0));
}

/// A ledger whose holder has lost its connection goes to a process that waits.
pub async fn a_lost_holder_is_replaced(fixture: &impl Fixture) {
    let Some(first) = open(fixture).await else { return };
    let (name, second) = (fixture.name("ledger"), open(fixture).await.unwrap());
    let (ledger, _) = first.hold(&name, Purpose::Election).await.unwrap();
    assert_eq!(ledger.commit(vec![set("kept", 1)]).await, [Ok(())]);
    let (held, ()) = tokio::join!(second.hold(&name, Purpose::Election), first.close());
    assert_eq!(held.unwrap().1["kept"], "1");
    ledger.lost().await;
}

/// A row changes only if its message is accepted. A refused message affects no other change.
pub async fn messages_go_with_their_rows(fixture: &impl Fixture) {
    let Some(connection) = open(fixture).await else { return };
    let name = fixture.name("ledger");
    let [queue] = queues(fixture, &connection, ["tasks"]).await;
    let (ledger, _) = connection.hold(&name, Purpose::Storage).await.unwrap();
    let sending = |key, address| Change { message: Some((address, message(key))), ..set(key, 1) };
    let nowhere = Address::exchange(fixture.name("missing"), "key");
    let changes = vec![sending("sent", Address::queue(&queue)), sending("refused", nowhere)];
    assert!(matches!(ledger.commit(changes).await[..], [Ok(()), Err(Error::NotFound(_))]));
    ledger.release().await;
    let (_ledger, rows) = connection.hold(&name, Purpose::Storage).await.unwrap();
    assert_eq!(rows.keys().collect::<Vec<_>>(), ["sent"]);
    assert_eq!(connection.queue_len(&queue).await, Ok(1));
    assert_eq!(Consumer::new(&connection, Prefetch::Unlimited, &[&queue]).await.bodies(1).await, ["sent"]);
}
