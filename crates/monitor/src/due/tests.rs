use celeriac_protocol::{Event, Map, Value};

use super::*;
use crate::cluster::Cluster;

/// The queue `q` on RabbitMQ, and its workers.
#[derive(Default)]
struct World {
    cluster: Cluster,
    due: Due,
    now: f64,
}

impl World {
    fn new() -> Self {
        World { now: 1000.0, ..World::default() }
    }

    fn event(&mut self, kind: &'static str, worker: &str, active: i64, held: Option<Value>) {
        let mut fields = Map::from_iter([("freq", Value::from(2.0)), ("active", active.into())]);
        if let Some(held) = held {
            fields.insert("celeriac_held", held);
        }
        let event = Event {
            kind: kind.into(),
            hostname: worker.into(),
            timestamp: self.now,
            fields,
            ..Event::default()
        };
        self.cluster.on_worker_event(&event, self.now);
    }

    /// A heartbeat of celeriac, two seconds later.
    fn beat(&mut self, worker: &str, due: i64, countdowns: i64, first: f64) {
        self.now += 2.0;
        let row = Value::List(vec![due.into(), countdowns.into(), (countdowns > 0).then_some(first).into()]);
        self.event("worker-heartbeat", worker, 0, Some(Map::from_iter([("q", row)]).into()));
    }

    fn celery_beats(&mut self, active: i64, queues: &[&str]) {
        self.now += 2.0;
        self.event("worker-heartbeat", "celery", active, None);
        let worker = self.cluster.workers.get_mut("celery").unwrap();
        (worker.queues, worker.concurrency) =
            (Some(queues.iter().map(|&name| name.into()).collect()), Some(2));
    }

    fn celery_answers(&mut self, keys: &[&str]) {
        let delivery = |key: &str| Value::from(Map::from_iter([("routing_key", Value::from(key))]));
        let tasks: Vec<Value> =
            keys.iter().map(|key| Map::from_iter([("delivery_info", delivery(key))]).into()).collect();
        self.cluster.workers.get_mut("celery").unwrap().on_held_tasks(tasks.iter(), self.now);
    }

    fn record(&mut self, reading: Reading) -> Option<u64> {
        self.now += 2.0;
        let workers = Holdings::of(&self.cluster, self.now).of_queue("q");
        self.due.record(Reading { at: self.now, ..reading }, &workers);
        self.count()
    }

    fn read(&mut self, messages: u64, consumers: usize) -> Option<u64> {
        self.record(Reading { messages, consumers: Some(consumers), ..Reading::default() })
    }

    fn count(&self) -> Option<u64> {
        self.due.count(&Holdings::of(&self.cluster, self.now).of_queue("q"), self.now)
    }

    /// The last worker has stopped, and returned three countdowns.
    fn with_returned(first: f64) -> Self {
        let mut world = World::new();
        world.beat("a", 0, 3, first);
        assert_eq!(world.read(0, 1), Some(0));
        world.event("worker-offline", "a", 0, None);
        assert_eq!(world.count(), None, "the broker was not asked since");
        assert_eq!(world.read(3, 0), Some(0));
        world
    }
}

#[test]
fn a_task_counts_once_on_its_way_from_the_broker_to_its_end() {
    let mut world = World::new();
    world.beat("a", 0, 0, 0.0);
    assert_eq!(world.read(4, 1), Some(4));
    assert_eq!(world.read(0, 1), Some(4), "the worker has not spoken since");
    assert_eq!(world.read(0, 1), None, "its heartbeats are far apart");
    world.beat("a", 4, 0, 0.0);
    assert_eq!((world.count(), world.read(0, 1)), (Some(4), Some(4)));
    world.beat("a", 0, 0, 0.0);
    world.read(0, 1);
    world.beat("a", 0, 0, 0.0);
    assert_eq!(world.count(), Some(0));
}

#[test]
fn a_shown_countdown_counts_when_it_is_due() {
    let mut world = World::new();
    let shown = Shown { etas: vec![1010.0, 5000.0], at: 0.0 };
    assert_eq!(world.record(Reading { messages: 3, shown, ..Reading::default() }), Some(1));
    world.now = 1010.0;
    assert_eq!(world.count(), Some(2));
}

#[test]
fn returned_countdowns_wake_one_worker_when_the_first_is_due_or_after_an_hour() {
    for (first, waking) in [(2000.0, 2000.0), (1e9, 1004.0 + TRUST)] {
        let mut world = World::with_returned(first);
        for (now, due) in [(waking - 5.0, 0), (waking, 1), (waking + WAKING, 3)] {
            world.now = now;
            assert_eq!(world.read(3, 0), Some(due), "{now}");
        }
    }
}

#[test]
fn returned_countdowns_hide_no_other_task() {
    let mut world = World::with_returned(2000.0);
    assert_eq!(world.read(5, 0), Some(2));
    assert_eq!(world.read(4, 0), Some(4), "after a purge, nothing is known of the messages");

    let mut world = World::new();
    world.beat("a", 0, 3, 2000.0);
    world.beat("b", 0, 3, 2000.0);
    world.read(0, 2);
    world.event("worker-offline", "a", 0, None);
    world.event("worker-offline", "b", 0, None);
    assert_eq!(world.read(6, 0), Some(3), "both may have stated the same three");
}

#[test]
fn a_zero_needs_the_word_of_every_source() {
    let mut world = World::new();
    assert_eq!((world.count(), world.read(0, 0)), (None, Some(0)));
    world.now += MAX_AGE;
    assert_eq!((world.count(), world.read(0, 0)), (None, Some(0)), "an old reading");
    world.due.lose_reading();
    assert_eq!(world.count(), None, "the broker is away");
    assert_eq!(world.record(Reading { is_store_away: true, ..Reading::default() }), None);
    assert_eq!((world.read(0, 1), world.read(1, 1)), (None, Some(1)), "an unknown consumer");
    assert_eq!(world.record(Reading::default()), None, "somebody has taken the message");
    world.now += SEARCH;
    assert_eq!(world.read(0, 0), Some(0));

    world.beat("a", 1, 0, 0.0);
    world.now += 10.0;
    world.cluster.sweep(world.now, 1e6);
    assert_eq!(world.read(0, 0), None, "a lost worker");
    world.now += 400.0;
    assert_eq!(world.read(0, 0), Some(0));
}

#[test]
fn the_permits_of_a_dead_worker_count_and_those_of_a_live_one_count_once() {
    let (mut world, reading) = (World::new(), || Reading { limited: 5, permits: 2, ..Reading::default() });
    assert_eq!(world.record(reading()), Some(7));
    world.beat("a", 2, 0, 0.0);
    assert_eq!(world.record(reading()), Some(7));
}

#[test]
fn celerys_worker_is_asked_only_if_its_heartbeats_leave_doubt() {
    let mut world = World::new();
    world.read(0, 1);
    let state = |world: &World| (world.cluster.workers["celery"].must_be_asked(), world.count());
    for (active, queues, expected) in [
        (0, &["q", "r"][..], (false, Some(0))),
        (1, &["q"], (false, Some(1))),
        (2, &["q"], (true, Some(2))),
        (2, &["q", "r"], (true, None)),
    ] {
        world.celery_beats(active, queues);
        assert_eq!(state(&world), expected, "{active} of {queues:?}");
    }
    for (keys, due) in [(&["r", "r"][..], 0), (&["q", "q", "r", "any.topic"], 3)] {
        world.celery_answers(keys);
        world.celery_beats(2, &["q", "r"]);
        assert_eq!(world.count(), Some(due));
    }
    world.celery_beats(0, &["q", "r"]);
    assert_eq!(world.count(), Some(0));
}

#[test]
fn a_thousand_of_our_workers_need_no_question_and_an_invalid_statement_is_none() {
    let mut world = World::new();
    (0..1000).for_each(|number| world.beat(&format!("w{number}"), 3, 1, 1e9));
    assert_eq!(world.read(7, 1000), Some(3007));
    assert!(!world.cluster.workers.values().any(|worker| worker.must_be_asked()));
    for row in
        [Value::Null, vec![].into(), vec![Value::Int(i64::MAX); 3].into(), vec![Value::Int(-1); 3].into()]
    {
        world.event("worker-heartbeat", "w0", 1, Some(Map::from_iter([("q", row)]).into()));
        assert!(world.cluster.workers["w0"].held.is_none());
    }
}
