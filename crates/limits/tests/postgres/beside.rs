//! What a store learns from a broker in its database: which calls have waited together, which are revoked, and which
//! have had their ends.

use celeriac_limits::HoldState::{Ended, Requeued, Succeeded};
use celeriac_limits::{Exchange, Hold, Offer, Store, Verdict};
use celeriac_postgres_client::{Address, Session, parse_url};
use celeriac_testkit::postgres;

use super::random::FAULTS;
use crate::support::{Worker, duplicate, offer, unique};

/// A broker, and a worker that has its rows.
struct Pair {
    database: String,
    schema: &'static str,
    worker: Worker,
}

/// The parameters of a batch with one task, which has its id as the stamp `batch`.
fn batch(id: &str) -> String {
    format!(
        r#"'[{{"exchange": "", "routing_key": "q", "envelope": 0, "body": 0, "task_id": "{id}", "stamps": [["batch", "{id}"]]}}]', ''"#
    )
}

impl Pair {
    /// The store is in the default schema.
    async fn with_broker_in(schema: &'static str) -> Self {
        let database = postgres().fresh_database();
        let url = postgres().url(&database);
        // The store's installation has the broker too.
        Worker::new(&Store::new(&format!("{url}?schema={schema}")).unwrap(), 0, 0).take(0).await;
        Pair { database, schema, worker: Worker::new(&Store::new(&url).unwrap(), 0, 0) }
    }

    async fn new() -> Self {
        Pair::with_broker_in("celeriac").await
    }

    fn sql(&self, statement: &str) -> String {
        postgres().sql(&self.database, &statement.replace("@schema@", self.schema))
    }

    fn send(&self, ids: &str) {
        ids.split(' ').for_each(|id| drop(self.sql(&format!("CALL @schema@.send_all({})", batch(id)))));
    }

    async fn session(&self, statements: &str) -> Session {
        let address = Address::read(&parse_url(&postgres().url(&self.database)).unwrap(), &[]).unwrap();
        let session = Session::connect(&address, async |session| Ok(session)).await.unwrap();
        session.client.batch_execute(statements).await.unwrap();
        session
    }

    /// Claims the row of an offer, and makes that offer.
    async fn offer(&mut self, offer: Offer) -> Verdict {
        let claimed = self.sql(&format!(
            "WITH one AS (UPDATE @schema@.message SET owner = 1 WHERE task_id = '{}' RETURNING id)
             SELECT id, @schema@.database_mark() FROM one",
            offer.task_id
        ));
        let (id, database) = claimed.split_once('|').unwrap();
        let (id, database, schema) = (id.parse().unwrap(), database.to_owned(), self.schema.to_owned());
        let row = Some(celeriac_broker::HeldRow { database, schema, owner: 1, id });
        self.worker.offer([Offer { row, ..offer }]).await.remove(0)
    }

    async fn start(&mut self, offer: Offer) {
        let id = offer.task_id.clone();
        assert_eq!(self.offer(offer).await, Verdict::Stored);
        assert_eq!(self.worker.take(1).await, id);
    }
}

#[tokio::test]
async fn a_success_covers_the_calls_that_were_committed_at_its_start() {
    let mut pair = Pair::new().await;
    pair.send("a1 a2 b1");
    pair.sql(&format!("SELECT celeriac.send_in({})", batch("a3")));
    // A snapshot does not list savepoints, and a later transaction ends before this one.
    let open =
        pair.session(&format!("BEGIN; SAVEPOINT one; SELECT celeriac.send_in({})", batch("a-open"))).await;
    pair.send("a4");
    pair.start(unique("a1")).await;
    pair.send("a-later");
    open.client.batch_execute("COMMIT").await.unwrap();
    pair.worker.report("a1", Succeeded).await;

    for id in ["a2", "a3", "a4"] {
        assert_eq!(pair.offer(unique(id)).await, duplicate("a1"), "{id}");
    }
    for id in ["b1", "a-open", "a-later"] {
        pair.start(unique(id)).await;
        pair.worker.report(id, Ended).await;
    }
}

#[tokio::test]
async fn a_success_covers_only_the_countdowns_that_are_due_soon_after_its_start() {
    let mut pair = Pair::new().await;
    pair.send("a1 a-soon a-in-period a-later");
    let before: f64 = pair.sql("SELECT date_part('epoch', now())").parse().unwrap();
    pair.start(unique("a1")).await;
    pair.worker.report("a1", Succeeded).await;

    let due_in = |id, seconds: f64| Offer { due: Some(before + seconds), ..unique(id) };
    assert_eq!(pair.offer(due_in("a-soon", 3.0)).await, duplicate("a1"));
    let mut in_period = due_in("a-in-period", 600.0);
    in_period.keys.period = 900.0;
    assert_eq!(pair.offer(in_period).await, duplicate("a1"));
    pair.start(due_in("a-later", 600.0)).await;
}

#[tokio::test]
async fn a_covered_call_waits_for_the_outcome_and_runs_after_a_failure() {
    let mut pair = Pair::new().await;
    let until_started = |id| {
        let mut offer = unique(id);
        offer.keys.until_started = true;
        offer
    };
    pair.send("a1 a2");
    pair.start(until_started("a1")).await;
    assert_eq!(pair.offer(until_started("a2")).await, Verdict::Running("a1".to_owned()));
    let after_its_result = Offer { overrides: Some("a1".to_owned()), ..until_started("a2") };
    assert_eq!(pair.offer(after_its_result.clone()).await, Verdict::Doubtful("a1".to_owned()));
    pair.worker.report("a1", Ended).await;
    pair.start(after_its_result).await;
}

#[tokio::test]
async fn a_task_that_continues_covers_nothing() {
    let mut pair = Pair::new().await;
    pair.send("a1");
    pair.start(unique("a1")).await;
    pair.worker.report("a1", Requeued).await;
    pair.send("a2");
    assert_eq!(pair.worker.take(1).await, "a1!");
    pair.worker.report("a1", Succeeded).await;
    pair.start(unique("a2")).await;
}

#[tokio::test]
async fn a_revoke_reaches_a_waiting_task_and_frees_its_unique_key() {
    for schema in ["celeriac", "tasks"] {
        let mut pair = Pair::with_broker_in(schema).await;
        pair.send("a-by-id b-by-stamp c-wanted a-next");
        for one in [unique("a-by-id"), offer("b-by-stamp"), offer("c-wanted")] {
            pair.offer(one).await;
        }
        pair.sql(r#"CALL @schema@.revoke('a-by-id'::text || @schema@.stamp_keys('[["batch", "b-by-stamp"]]'), 600)"#);
        assert_eq!(pair.offer(unique("a-next")).await, Verdict::Stored);
        let taken = pair.worker.ask(Exchange { room: 9, ..Exchange::default() }).await.taken;
        let flags = Vec::from_iter(taken.iter().map(|one| (&*one.hold.entry, one.revoked.is_some())));
        assert_eq!(flags, [("a-by-id", true), ("b-by-stamp", true), ("c-wanted", false)], "{schema}");
    }
}

#[tokio::test]
async fn a_task_outlasts_the_schema_of_its_broker() {
    let mut pair = Pair::with_broker_in("tasks").await;
    pair.send("a1");
    pair.offer(offer("a1")).await;
    pair.sql("DROP SCHEMA tasks CASCADE");
    assert_eq!(pair.worker.take(1).await, "a1");
}

/// A query that applies the end of the last task that the worker has taken, and gives its obstacle. The end sends a step.
fn end(worker: &Worker) -> String {
    let (taken, step) = (worker.held.last().unwrap(), batch("step"));
    let (row, Hold { entry, permit, .. }) = (taken.origin.as_ref().unwrap().row, &taken.hold);
    let head = format!(
        r#"{{"bytes": 0, "message": {row}, "receipt": {row}, "entry": "{entry}", "permit": "{permit}", "is_held": true, "acknowledges": true}}"#
    );
    format!(
        "SELECT (celeriac.apply_ends(NULL, jsonb_build_array('{head}' || jsonb_build_object('writes', facts::jsonb)), '')).obstacles[1]
         FROM (VALUES ({step})) AS batch (facts, bytes)"
    )
}

const STEPS: &str = "SELECT count(*) FROM celeriac.message WHERE task_id = 'step'";

#[tokio::test]
async fn only_the_holder_of_the_permit_ends_a_task_and_only_once() {
    let mut pair = Pair::new().await;
    pair.send("a1");
    pair.start(offer("a1")).await;
    let lapsed = end(&pair.worker);
    pair.worker.report("a1", Requeued).await;
    assert_eq!(pair.sql(&lapsed), "unowned");
    assert_eq!(pair.worker.take(1).await, "a1!");
    let holding = end(&pair.worker);
    let unanswered = holding.replace(r#""is_held""#, r#""is_in_doubt": true, "is_held""#);
    let obstacles = [&lapsed, &holding, &unanswered, &lapsed].map(|end| pair.sql(end));
    assert_eq!(obstacles, ["unowned", "", "repeated", "unowned"]);

    // The worker dies before it tells the store.
    pair.worker.report("a1", Requeued).await;
    assert_eq!([pair.worker.take(1).await, pair.sql(STEPS)], ["", "1"]);
}

#[tokio::test]
async fn an_end_that_is_under_way_keeps_its_task_from_others_but_delays_no_exchange() {
    for (outcome, again, steps) in [("COMMIT", "", "1"), ("ROLLBACK", "a1!", "0")] {
        let mut pair = Pair::new().await;
        pair.send("a1 b1");
        pair.start(offer("a1")).await;
        let ending = pair.session(&format!("BEGIN; {}", end(&pair.worker))).await;
        pair.worker.report("a1", Requeued).await;
        assert_eq!(pair.worker.take(1).await, "");
        pair.start(offer("b1")).await;
        ending.client.batch_execute(outcome).await.unwrap();

        pair.worker.report("b1", Ended).await;
        pair.worker.ask(Exchange { is_complete: true, ..Exchange::default() }).await;
        assert_eq!([pair.worker.take(1).await, pair.sql(STEPS)], [again, steps]);
        assert_eq!(pair.sql("SELECT count(*) FROM celeriac.limit_entry") == "0", again.is_empty());
        assert_eq!(pair.sql(FAULTS), "");
    }
}
