//! Each part of a chord counts once, and one worker gets all parts and calls the body.

use celeriac_protocol::{State, TaskMeta, Value};

use super::fixture::{Fixture, Stores, id, settings};
use crate::{CHORD_CLAIM, ChordHeader, ChordPart, Error, Settings};

/// The first delivery of a part that has succeeded.
fn success<'a>(group: &'a str, id: &'a str, index: Option<i64>, result: &'a Value) -> ChordPart<'a> {
    ChordPart { group, index, id, state: &State::Success, result, again: false }
}

async fn count(
    stores: &Stores,
    group: &str,
    (id, index, result): (&str, Option<i64>, i64),
    again: bool,
) -> Option<ChordHeader> {
    stores.worker.chord_part(&ChordPart { again, ..success(group, id, index, &result.into()) }).await.unwrap()
}

fn results(header: Option<ChordHeader>) -> Vec<i64> {
    let header = header.expect("all parts");
    let mut results: Vec<_> = header.parts.iter().filter_map(|part| part.result.as_i64()).collect();
    results.sort_unstable();
    results
}

/// Whether the store supports chords. If not, it must return [`Error::Unsupported`].
async fn counts(stores: &Stores) -> bool {
    match stores.worker.set_chord_size(&id(), 1).await {
        Ok(()) => true,
        Err(error) => {
            assert!(matches!(error, Error::Unsupported { .. }) && !error.is_recoverable(), "{error}");
            let part = success("g", "a", None, &Value::Null);
            assert_eq!(stores.worker.chord_part(&part).await, Err(error.clone()));
            assert_eq!(stores.worker.chord_done("g").await, Err(error));
            false
        }
    }
}

/// The worker that counts the last part gets all parts in their order, even if the size is only set in
/// between.
pub async fn the_last_part_of_a_chord_gets_all(fixture: &dyn Fixture) {
    let stores = fixture.open(Settings::default()).await;
    if counts(&stores).await {
        let group = id();
        assert_eq!(count(&stores, &group, ("c", Some(2), 30), false).await, None);
        assert_eq!(count(&stores, &group, ("d", None, 40), false).await, None);
        stores.caller.set_chord_size(&group, 4).await.unwrap();
        assert_eq!(count(&stores, &group, ("b", Some(1), 20), false).await, None);
        let (other, error) = (id(), TaskMeta::revoked("a", "revoked"));
        assert_eq!(count(&stores, &other, ("x", Some(0), 1), false).await, None);
        let part = ChordPart { state: &error.state, ..success(&group, "a", Some(0), &error.result) };
        let header = stores.worker.chord_part(&part).await.unwrap().expect("all parts");
        assert_eq!(header.saved, None);
        let ids: Vec<_> = header.parts.iter().map(|part| part.id.as_str()).collect();
        assert_eq!(ids, ["a", "b", "c", "d"]);
        assert_eq!(header.parts[0].exception(), error.exception());
        stores.worker.chord_done(&group).await.unwrap();
        assert_eq!(count(&stores, &group, ("a", Some(0), 10), false).await, None);
    }
    stores.close().await;
}

/// Until the body is called, a part that runs again counts once, with its latest result.
pub async fn a_part_that_comes_again_counts_once(fixture: &dyn Fixture) {
    // After a worker got all parts, others must wait for some time before they can call the body. All stores
    // wait at the same time.
    let kinds = ["json", "msgpack", "yaml"].into_iter().flat_map(|name| [(name, true), (name, false)]);
    let kinds = kinds.map(|(serializer, chord_ordered)| async move {
        let stores = fixture.open(Settings { chord_ordered, ..settings(serializer) }).await;
        if counts(&stores).await {
            let (group, odd) = (id(), "\u{f6}\"\\ \u{1f600}");
            stores.caller.set_chord_size(&group, 3).await.unwrap();
            for result in [1, 2] {
                assert_eq!(count(&stores, &group, ("order-12", Some(0), result), result == 2).await, None);
            }
            // If the header contains groups, several parts may have the same position. One id may contain
            // another.
            assert_eq!(count(&stores, &group, ("order-1", Some(0), 3), true).await, None);
            assert_eq!(results(count(&stores, &group, (odd, Some(1), 4), false).await), [2, 3, 4]);
            assert_eq!(results(count(&stores, &group, (odd, Some(1), 5), true).await), [2, 3, 5]);
            stores.worker.chord_done(&group).await.unwrap();
            stores.worker.chord_done(&group).await.unwrap();
        }
        stores.close().await;
    });
    futures_util::future::join_all(kinds).await;
}

/// One claimant at a time may call the body. The others wait, and learn that it was called. Only for stores that
/// implement [`claim_chord`](crate::ResultStore::claim_chord).
pub async fn one_claimant_calls_the_body(fixture: &dyn Fixture) {
    let Stores { caller, worker } = fixture.open(Settings::default()).await;
    let (group, result) = (id(), Value::from(1));
    let part = success(&group, "a", Some(0), &result);
    caller.set_chord_size(&group, 1).await.unwrap();
    assert_eq!(results(worker.claim_chord(&part, "first").await.unwrap()), [1]);
    // Some brokers do not mark a message that they deliver again.
    let others = async {
        tokio::join!(caller.claim_chord(&part, "second"), caller.renew_chord_claim(&group, "third"))
    };
    let holder = async {
        for _ in 0..3 {
            assert!(worker.renew_chord_claim(&group, "first").await.unwrap());
            tokio::time::sleep(CHORD_CLAIM * 2 / 5).await;
        }
    };
    let mut others = std::pin::pin!(others);
    tokio::select! {
        answers = &mut others => panic!("{answers:?} while the claim is renewed"),
        () = holder => {}
    }
    worker.chord_done(&group).await.unwrap();
    assert_eq!(others.await, (Ok(None), Ok(false)));
    // A claim of which the store knows nothing, because it has lost its data, still holds.
    assert!(worker.renew_chord_claim(&id(), "first").await.unwrap());
    tokio::join!(caller.close(), worker.close());
}
