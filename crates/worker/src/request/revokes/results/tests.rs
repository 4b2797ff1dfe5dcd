use std::sync::Mutex;

use futures_util::FutureExt;
use tokio::time::Instant;

use super::*;

const SECOND: Duration = Duration::from_secs(1);

#[tokio::test(start_paused = true)]
async fn all_revokes_outlast_an_outage_in_order_and_a_slow_store_gets_its_time() {
    let (marks, stored, back) =
        (RevokedResults::default(), Arc::new(Mutex::new(Vec::new())), Instant::now() + 60 * SECOND);
    let ids: Vec<_> = (0..2 * CAPACITY).map(|id| id.to_string()).collect();
    for half in ids.chunks(CAPACITY) {
        let stored = stored.clone();
        marks.store(half.to_vec(), move |mut batch, is_late| {
            if Instant::now() >= back {
                assert!(is_late);
                stored.lock().unwrap().extend(batch.drain(..batch.len().min(300)));
            }
            sleep(SECOND).map(|()| batch)
        });
    }
    assert_eq!(marks.settled(2 * SECOND).await, ids.len());
    marks.room().await;
    assert!(stored.lock().unwrap().len() >= CAPACITY);
    assert_eq!(marks.settled(2 * SECOND).await, 0);
    assert!(*stored.lock().unwrap() == ids);
}
