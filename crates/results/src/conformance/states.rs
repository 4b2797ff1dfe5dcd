//! Which states replace others, and how long results are kept.

use std::time::{Duration, Instant};

use celeriac_protocol::result::Exception;
use celeriac_protocol::{State, TaskMeta};

use super::fixture::{DEADLINE, Fixture, id, settings};
use crate::{Error, Settings};

fn error(text: &str) -> Exception {
    Exception::new("ValueError", "builtins", text)
}

/// An unknown task is pending.
pub async fn unknown_ids_are_pending(fixture: &dyn Fixture) {
    let stores = fixture.open(Settings::default()).await;
    let id = id();
    assert_eq!(stores.caller.fetch(&id).await.unwrap(), TaskMeta::pending(&id));
    stores.caller.expect(&id).await.unwrap();
    assert_eq!(stores.caller.fetch(&id).await.unwrap(), TaskMeta::pending(&id));
    stores.close().await;
}

/// A caller sees all states of a task in their order.
pub async fn states_follow_each_other(fixture: &dyn Fixture) {
    let stores = fixture.open(Settings::default()).await;
    let id = id();
    stores.caller.expect(&id).await.unwrap();
    for meta in [
        TaskMeta { state: State::Received, ..TaskMeta::pending(&id) },
        TaskMeta::started(&id, 7, "w1@host"),
        TaskMeta::retry(&id, error("again"), Some("Traceback".to_owned())),
        TaskMeta { state: State::Custom("PROGRESS".to_owned()), result: 50.into(), ..TaskMeta::pending(&id) },
        TaskMeta::success(&id, 4),
    ] {
        stores.store(&meta).await.unwrap();
        let seen = stores.fetch_until(&id, |seen| seen.state == meta.state).await;
        assert_eq!(seen, meta);
    }
    stores.close().await;
}

/// A success is final, even if a lost worker stores another state of the task later.
pub async fn a_success_is_not_replaced(fixture: &dyn Fixture) {
    for serializer in ["json", "msgpack", "yaml"] {
        let stores = fixture.open(settings(serializer)).await;
        let (id, last) = (id(), id());
        stores.caller.expect(&id).await.unwrap();
        stores.caller.expect(&last).await.unwrap();
        let success = TaskMeta::success(&id, "first");
        stores.store(&success).await.unwrap();
        stores.store(&TaskMeta::failure(&id, error("late"), None)).await.unwrap();
        stores.store(&TaskMeta::success(&id, "second")).await.unwrap();
        // When the caller sees this result, it has received all earlier ones.
        stores.store(&TaskMeta::success(&last, 0)).await.unwrap();
        stores.wait(&last).await;
        assert_eq!(stores.wait(&id).await, success, "{serializer}");
        stores.close().await;
    }
}

/// A failure can be replaced, because the task may be delivered again and succeed. This also holds if the
/// text of its exception looks like a success.
pub async fn a_failure_is_replaced(fixture: &dyn Fixture) {
    for serializer in ["json", "msgpack", "yaml"] {
        let stores = fixture.open(settings(serializer)).await;
        let id = id();
        stores.caller.expect(&id).await.unwrap();
        let lookalike = "\nstatus: SUCCESS\n {\"status\": \"SUCCESS\"} \u{a6}status\u{a7}SUCCESS";
        stores.store(&TaskMeta::failure(&id, error(lookalike), None)).await.unwrap();
        assert_eq!(stores.wait(&id).await.exception(), Some(error(lookalike)));
        let state = State::Custom("SUCCESSION".to_owned());
        stores.store(&TaskMeta { state: state.clone(), ..TaskMeta::pending(&id) }).await.unwrap();
        stores.fetch_until(&id, |seen| seen.state == state).await;
        stores.store(&TaskMeta::success(&id, 1)).await.unwrap();
        let seen = stores.fetch_until(&id, |seen| seen.state == State::Success).await;
        assert_eq!(seen, TaskMeta::success(&id, 1), "{serializer}");
        stores.close().await;
    }
}

/// The message of a retry is sent before its state is stored, so the next attempt may end first.
pub async fn a_retry_replaces_no_end(fixture: &dyn Fixture) {
    for serializer in ["json", "msgpack", "yaml"] {
        let stores = fixture.open(settings(serializer)).await;
        for end in [
            |id: &str| TaskMeta::failure(id, error("it broke"), None),
            |id: &str| TaskMeta::revoked(id, "revoked"),
        ] {
            let (end, last) = (end(&id()), id());
            stores.caller.expect(&end.id).await.unwrap();
            stores.caller.expect(&last).await.unwrap();
            stores.store(&end).await.unwrap();
            stores.store(&TaskMeta::retry(&end.id, error("again"), None)).await.unwrap();
            // When the caller sees this result, it has received all earlier ones.
            stores.store(&TaskMeta::success(&last, 0)).await.unwrap();
            stores.wait(&last).await;
            assert_eq!(stores.fetch(&end.id).await, end, "{serializer}");
        }
        stores.close().await;
    }
}

/// `forget` deletes a result. It is not an error if there is none.
pub async fn forgotten_results_are_pending(fixture: &dyn Fixture) {
    let stores = fixture.open(Settings::default()).await;
    let id = id();
    stores.call(&TaskMeta::success(&id, 1)).await;
    stores.wait(&id).await;
    stores.caller.forget(&id).await.unwrap();
    stores.caller.forget(&id).await.unwrap();
    assert_eq!(stores.caller.fetch(&id).await.unwrap(), TaskMeta::pending(&id));
    stores.close().await;
}

/// An expired result is deleted, and any state can be stored after it.
pub async fn results_expire(fixture: &dyn Fixture) {
    let (short, long) = (Duration::from_millis(900), Duration::from_secs(6));
    for expires in [short, long] {
        let stores = fixture.open(Settings { expires: Some(expires), ..Settings::default() }).await;
        if stores.replies() {
            return stores.close().await;
        }
        let id = id();
        stores.store(&TaskMeta::success(&id, 1)).await.unwrap();
        stores.fetch_until(&id, |seen| seen.state == State::Pending).await;
        let (second, begun) = (TaskMeta::success(&id, 2), Instant::now());
        stores.store(&second).await.unwrap();
        if expires == short {
            // On a busy machine, this result may rightly expire before it is read.
            let seen = stores.fetch(&id).await;
            assert!(seen == second || begun.elapsed() >= expires, "{seen:?}");
        } else {
            assert_eq!(stores.wait(&id).await, second);
        }
        stores.close().await;
    }
}

/// Results are kept without an expiry, with an expiry of zero, and with one that is too large for a clock.
pub async fn results_without_expiry_stay(fixture: &dyn Fixture) {
    for expires in [None, Some(Duration::ZERO), Some(Duration::from_secs(100 * 365 * 86_400))] {
        let stores = fixture.open(Settings { expires, ..Settings::default() }).await;
        let id = id();
        stores.call(&TaskMeta::success(&id, 1)).await;
        assert_eq!(stores.wait(&id).await, TaskMeta::success(&id, 1), "{expires:?}");
        stores.close().await;
    }
}

/// When a store is closed, its waiting callers get an error. It can be closed several times. The memory store
/// has nothing to close, so its callers may go on.
pub async fn closing_is_idempotent_and_ends_waits(fixture: &dyn Fixture) {
    let stores = fixture.open(Settings::default()).await;
    if stores.caller.name() == "memory" {
        stores.close().await;
        return stores.close().await;
    }
    let id = id();
    stores.caller.expect(&id).await.unwrap();
    let caller = stores.caller.clone();
    let (waiting, id) = (tokio::spawn(async move { caller.wait(&id).await }), super::fixture::id());
    stores.call(&TaskMeta::success(&id, 1)).await;
    stores.wait(&id).await;
    stores.close().await;
    stores.close().await;
    let ended = tokio::time::timeout(DEADLINE, waiting).await.expect("the wait went on").unwrap();
    assert!(matches!(ended, Err(Error::Unavailable { .. })), "{ended:?}");
}
