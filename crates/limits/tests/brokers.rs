//! A waiting task belongs to its broker.

use celeriac_limits::{Query, Verdict};

use crate::support::{Worker, duplicate, offer, on_each, unique};

#[tokio::test]
async fn two_brokers_share_neither_their_tasks_nor_their_unique_keys() {
    on_each(async |store| {
        let [mut production, mut staging, mut renamed] = [(); 3].map(|()| Worker::new(&store, 0, 0));
        staging.brokers = vec!["staging".to_owned()];
        renamed.brokers.insert(0, "alias".to_owned());
        production.offer([unique("a1"), offer("b1")]).await;
        assert_eq!(staging.take(9).await, "");
        assert_eq!(staging.offer([unique("a2"), unique("a3")]).await, [Verdict::Stored, duplicate("a2")]);
        assert_eq!(renamed.offer([unique("a4")]).await, [duplicate("a1")]);
        assert_eq!(
            [renamed.take(9).await, production.take(9).await, staging.take(9).await],
            ["a1 b1", "", "a2"]
        );
        let mut backlogs = store.list(Query::default()).await.unwrap().backlogs;
        backlogs.retain(|backlog| backlog.source.tag.is_none());
        assert_eq!(
            backlogs[0].broker.as_deref(),
            Some("own"),
            "older workers still find the first broker's tasks"
        );
    })
    .await;
}
