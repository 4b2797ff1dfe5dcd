//! Callers share a connection. Notifications wake them, and polls find what those miss.

use std::sync::{Arc, mpsc};

use celeriac_protocol::TaskMeta;
use celeriac_results::ResultStore;
use celeriac_results::conformance::DEADLINE;
use celeriac_testkit::eventually;
use futures_util::future::try_join_all;
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::timeout;

use super::Site;

const OTHERS: &str =
    "FROM pg_stat_activity WHERE datname = current_database() AND application_name = 'celeriac'";

fn wait_for(store: &Arc<dyn ResultStore>, count: usize) -> JoinHandle<Vec<TaskMeta>> {
    let store = Arc::clone(store);
    tokio::spawn(async move {
        let ids: Vec<_> = (0..count).map(|number| number.to_string()).collect();
        try_join_all(ids.iter().map(|id| store.wait(id))).await.unwrap()
    })
}

async fn until(site: &Arc<Site>, sql: String, expected: &'static str) {
    let site = Arc::clone(site);
    let poll = move || eventually(DEADLINE, &sql, || (site.sql(&sql) == expected).then_some(()));
    spawn_blocking(poll).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_notification_wakes_a_caller_without_a_poll() {
    // While a blocking task runs, tokio's paused clock stands still. So no poll becomes due.
    let (_running, ended) = mpsc::channel::<()>();
    let deadline = spawn_blocking(move || ended.recv_timeout(2 * DEADLINE));
    let site = Arc::new(Site::default());
    let (caller, worker, meta) = (site.store(), site.store(), TaskMeta::success("0", 1));
    worker.forget("0").await.unwrap();
    let waiting = wait_for(&caller, 1);
    until(&site, "SELECT count(*) FROM celeriac.awaited".to_owned(), "1").await;
    worker.store(&meta, None).await.unwrap();
    tokio::select! {
        biased;
        _ = deadline => panic!("no notification"),
        seen = waiting => assert_eq!(seen.unwrap(), [meta]),
    }
}

mod long {
    use super::*;

    #[tokio::test]
    async fn thousands_of_callers_share_a_connection_and_outlast_its_end() {
        let site = Arc::new(Site::default());
        let store = site.store();
        store.forget("0").await.unwrap();
        let waiting = wait_for(&store, 3000);
        let awaited =
            format!("SELECT count(*) FROM celeriac.awaited WHERE listener IN (SELECT pid {OTHERS})");
        until(&site, awaited.clone(), "3000").await;
        assert_eq!(site.sql(&format!("SELECT pg_terminate_backend(pid, 60000) {OTHERS}")), "t");
        until(&site, awaited, "3000").await;

        // Nothing is notified now.
        site.sql("DELETE FROM celeriac.awaited");
        let metas: Vec<_> = (0..3000).map(|number| TaskMeta::success(number.to_string(), number)).collect();
        try_join_all(metas.iter().map(|meta| store.store(meta, None))).await.unwrap();
        assert!(timeout(DEADLINE, waiting).await.unwrap().unwrap() == metas);
        // It gives up its place among the listeners.
        let places = format!(
            "SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND pid IN (SELECT pid {OTHERS})"
        );
        until(&site, places, "0").await;
        assert_eq!(site.sql(&format!("SELECT count(*) {OTHERS}")), "1");
    }
}
