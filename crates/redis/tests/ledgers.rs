//! What Redis adds to the ledgers that the conformance suite tests.

use celeriac_broker::ledger::Purpose;
use celeriac_testkit::Redis;
use tokio::sync::mpsc;

use crate::support::*;

/// The standby's clock stands still, so only a notification can end its pause.
#[tokio::test]
async fn redis_wakes_a_standby_when_the_holder_leaves() {
    let server = Redis::start();
    let (holder, standby) = (connect(&server.url(0)).await, connect(&server.url(0)).await);
    let (ledger, _) = holder.hold("seat", Purpose::Election).await.unwrap();
    let (waits, mut waiting) = mpsc::unbounded_channel();
    let (wins, won) = std::sync::mpsc::channel();
    tokio::time::pause();
    // A blocking task keeps a paused clock from advancing by itself.
    let watching = tokio::task::spawn_blocking(move || won.recv_timeout(DEADLINE));
    tokio::spawn(async move {
        let held = standby.hold_or_wait("seat", Purpose::Election, &|| _ = waits.send(())).await;
        wins.send(held.is_ok())
    });
    waiting.recv().await;
    ledger.release().await;
    assert_eq!(watching.await.unwrap(), Ok(true));
}
