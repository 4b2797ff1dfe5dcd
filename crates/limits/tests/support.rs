//! Stores, and a worker that only talks to one.

use std::time::{Duration, Instant};

use celeriac_limits::{
    Client, Exchange, Hold, HoldState, Keys, Offer, Query, Reply, Rule, Source, Store, Taken, Verdict, Want,
};
use celeriac_testkit::{TempDir, postgres, redis, unique_name};

pub const HOUR: u64 = 3_600_000_000;

/// Runs a test on an empty store of each kind at once.
pub async fn on_each(test: impl AsyncFn(Store)) {
    let ([first, second, third], _dir) = all();
    tokio::join!(test(first), test(second), test(third));
}

/// The same with the store of `TestApp` too, which has no operators and no faults.
pub async fn also_in_memory(test: impl AsyncFn(Store)) {
    tokio::join!(on_each(&test), test(Store::in_memory().unwrap()));
}

pub fn all() -> ([Store; 3], TempDir) {
    let dir = TempDir::new();
    let file = format!("sqlite:///{}", dir.path().join("limits.db").display());
    ([redis().fresh_url(), file, postgres_url()].map(|url| Store::new(&url).unwrap()), dir)
}

/// A schema of its own on the shared server.
pub fn postgres_url() -> String {
    format!("{}?schema=limits_{}", postgres().url("postgres"), unique_name())
}

pub fn source(task: &str) -> Source {
    Source { queue: "celery".to_owned(), task: task.to_owned(), tag: None }
}

/// A call of `sync` whose ids and message are `id`. Its lane is the first letter.
pub fn offer(id: &str) -> Offer {
    Offer {
        delivery: unique_name(),
        id: id.to_owned(),
        is_redelivered: false,
        task_id: id.to_owned(),
        source: source("sync"),
        keys: Keys { lane: id[..1].to_owned(), rate: "rate:sync".to_owned(), ..Keys::default() },
        rank: 0,
        expires_in: None,
        age: 0.0,
        parent: None,
        due: None,
        overrides: None,
        follows: None,
        row: None,
        message: id.to_owned().into(),
    }
}

/// The same with the unique key of its lane.
pub fn unique(id: &str) -> Offer {
    let mut offer = offer(id);
    offer.keys.unique = format!("unique:{}", offer.keys.lane);
    offer
}

pub fn duplicate(id: &str) -> Verdict {
    Verdict::Duplicate(id.to_owned())
}

pub struct Worker {
    pub client: Client,
    pub wants: Vec<Want>,
    pub held: Vec<Taken>,
    pub brokers: Vec<String>,
    pub term: u64,
}

impl Worker {
    /// It runs `sync` and `other`.
    pub fn new(store: &Store, concurrency: u32, interval: u64) -> Self {
        let want = |task| Want { source: source(task), rule: Rule { concurrency, interval }, count: 1_000 };
        Worker {
            client: store.client("worker@h"),
            wants: vec![want("sync"), want("other")],
            held: Vec::new(),
            brokers: vec!["own".to_owned()],
            term: 0,
        }
    }

    pub async fn ask(&mut self, request: Exchange) -> Reply {
        self.client
            .exchange(Exchange {
                wants: self.wants.clone(),
                brokers: self.brokers.clone(),
                term: self.term,
                ..request
            })
            .await
            .unwrap()
    }

    pub async fn offer(&mut self, offers: impl IntoIterator<Item = Offer>) -> Vec<Verdict> {
        self.ask(Exchange { offers: offers.into_iter().collect(), ..Exchange::default() }).await.verdicts
    }

    /// Offers the ids in a text.
    pub async fn send(&mut self, ids: &str) {
        assert!(
            self.offer(ids.split(' ').map(offer)).await.iter().all(|verdict| *verdict == Verdict::Stored)
        );
    }

    /// Returns the messages that it gets, with `!` for one that is redelivered.
    pub async fn take(&mut self, room: usize) -> String {
        let taken = self.ask(Exchange { room, ..Exchange::default() }).await.taken;
        let show = |one: &Taken| {
            format!("{}{}", str::from_utf8(&one.message).unwrap(), if one.is_redelivered { "!" } else { "" })
        };
        let shown: Vec<_> = taken.iter().map(show).collect();
        self.held.extend(taken);
        shown.join(" ")
    }

    /// Waits for one task, and ends it.
    pub async fn run_next(&mut self) -> String {
        let begun = Instant::now();
        loop {
            let id = self.take(1).await;
            if !id.is_empty() {
                self.report(&id, HoldState::Succeeded).await;
                return id;
            }
            assert!(begun.elapsed() < Duration::from_secs(60), "no task starts");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    pub fn hold(&self, id: &str, state: HoldState) -> Hold {
        Hold { state, ..self.held.iter().rfind(|one| one.message == id).unwrap().hold.clone() }
    }

    pub async fn report(&mut self, id: &str, state: HoldState) -> Reply {
        self.ask(Exchange { holds: vec![self.hold(id, state)], ..Exchange::default() }).await
    }
}

/// The name of each lane, with the numbers of its permits and of its waiting entries.
pub async fn lanes(store: &Store) -> Vec<(String, u64, u64)> {
    let lanes = store.list(Query { lanes: 100, ..Query::default() }).await.unwrap().lanes;
    lanes.into_iter().map(|lane| (lane.name, lane.running, lane.waiting)).collect()
}
