mod chords;

use std::collections::{BTreeMap, HashMap};
use std::future::ready;
use std::sync::{Arc, Mutex, MutexGuard, Weak};

use async_trait::async_trait;
use bytes::Bytes;
use celeriac_broker::lock::lock;
use celeriac_protocol::{State, TaskMeta};
use tokio::time::Instant;

use self::chords::Chords;
use crate::chord::{ANONYMOUS, Claim};
use crate::waiters::{Notice, Waiters};
use crate::{ChordHeader, ChordPart, Error, ReplyTo, ResultStore, Settings, can_replace};

/// Results in the memory of this process, for tests and for programs with a single process. Stores with the
/// same name share their results. Closing one ends no wait, because other handles may still store results.
pub struct MemoryStore {
    settings: Settings,
    name: String,
    shared: Arc<Shared>,
}

struct Shared {
    results: Mutex<Results>,
    chords: Mutex<Chords>,
    waiters: Arc<Waiters>,
}

#[derive(Default)]
struct Results {
    by_id: HashMap<String, Stored>,
    /// The ids by expiry time. The number distinguishes results that expire at the same time.
    by_expiry: BTreeMap<(Instant, u64), String>,
    /// The number of results that were ever stored, which provides the numbers in `by_expiry`.
    count: u64,
}

struct Stored {
    data: Bytes,
    state: State,
    expiry: Option<(Instant, u64)>,
}

impl MemoryStore {
    /// A store that shares its results with no other.
    pub fn new(settings: Settings) -> Self {
        MemoryStore { settings, name: String::new(), shared: Shared::new() }
    }

    /// The store with this name. Its results are deleted with its last handle.
    pub fn named(name: &str, settings: Settings) -> Self {
        static STORES: Mutex<BTreeMap<String, Weak<Shared>>> = Mutex::new(BTreeMap::new());
        let mut stores = lock(&STORES);
        stores.retain(|_, shared| shared.strong_count() > 0);
        let shared = stores.get(name).and_then(Weak::upgrade).unwrap_or_else(|| {
            let shared = Shared::new();
            stores.insert(name.to_owned(), Arc::downgrade(&shared));
            shared
        });
        MemoryStore { settings, name: name.to_owned(), shared }
    }
}

impl Shared {
    fn new() -> Arc<Self> {
        Arc::new(Shared { results: Mutex::default(), chords: Mutex::default(), waiters: Waiters::new() })
    }

    /// The results, after the expired ones were deleted.
    fn results(&self) -> MutexGuard<'_, Results> {
        let mut results = lock(&self.results);
        let now = Instant::now();
        while let Some(entry) = results.by_expiry.first_entry().filter(|entry| entry.key().0 <= now) {
            let id = entry.remove();
            results.by_id.remove(&id);
        }
        results
    }
}

impl Results {
    fn remove(&mut self, id: &str) {
        if let Some(expiry) = self.by_id.remove(id).and_then(|stored| stored.expiry) {
            self.by_expiry.remove(&expiry);
        }
    }
}

#[async_trait]
impl ResultStore for MemoryStore {
    fn name(&self) -> &'static str {
        "memory"
    }

    fn display_url(&self) -> String {
        format!("memory://{}", self.name)
    }

    async fn store(&self, meta: &TaskMeta, _reply_to: Option<&ReplyTo>) -> Result<(), Error> {
        let data = self.settings.encode(meta)?;
        let mut results = self.shared.results();
        if results.by_id.get(&meta.id).is_some_and(|stored| !can_replace(&stored.state, &meta.state)) {
            return Ok(());
        }
        results.remove(&meta.id);
        results.count += 1;
        // A time that the clock cannot represent means never.
        let expiry = self.settings.expires().and_then(|expires| Instant::now().checked_add(expires));
        let expiry = expiry.map(|expiry| (expiry, results.count));
        if let Some(expiry) = expiry {
            results.by_expiry.insert(expiry, meta.id.clone());
        }
        results.by_id.insert(meta.id.clone(), Stored { data, state: meta.state.clone(), expiry });
        drop(results);
        self.shared.waiters.notify(&meta.id, Notice::Check);
        Ok(())
    }

    async fn fetch(&self, id: &str) -> Result<TaskMeta, Error> {
        let data = self.shared.results().by_id.get(id).map(|stored| stored.data.clone());
        data.map_or_else(|| Ok(TaskMeta::pending(id)), |data| self.settings.decode(id, data))
    }

    async fn wait(&self, id: &str) -> Result<TaskMeta, Error> {
        self.shared.waiters.watch(id).ready(self).await
    }

    async fn forget(&self, id: &str) -> Result<(), Error> {
        self.shared.results().remove(id);
        Ok(())
    }

    async fn chord_part(&self, part: &ChordPart<'_>) -> Result<Option<ChordHeader>, Error> {
        self.claim_chord(part, ANONYMOUS).await
    }

    async fn claim_chord(&self, part: &ChordPart<'_>, claimant: &str) -> Result<Option<ChordHeader>, Error> {
        let (mut again, expires) = (part.again, self.settings.expires());
        // The *claim* is a worker's lease on calling the body. `wait` repeats the closure while another worker has it.
        Claim::wait(|| {
            // The first attempt counts the part, so all later ones say that it may be counted already.
            let part = ChordPart { again: std::mem::replace(&mut again, true), ..*part };
            ready(Ok(lock(&self.shared.chords).count(&part, claimant, expires)))
        })
        .await
    }

    async fn renew_chord_claim(&self, group: &str, claimant: &str) -> Result<bool, Error> {
        let expires = self.settings.expires();
        Ok(Claim::wait(|| ready(Ok(lock(&self.shared.chords).renew(group, claimant, expires))))
            .await?
            .is_some())
    }

    async fn set_chord_size(&self, group: &str, size: usize) -> Result<(), Error> {
        lock(&self.shared.chords).set_size(group, size, self.settings.expires());
        Ok(())
    }

    async fn chord_done(&self, group: &str) -> Result<(), Error> {
        lock(&self.shared.chords).finish(group, self.settings.chord_done_expires());
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::conformance::{self, Fixture, Stores};

    struct Memory;

    #[async_trait]
    impl Fixture for Memory {
        async fn open(&self, settings: Settings) -> Stores {
            let name = conformance::id();
            let open = || Arc::new(MemoryStore::named(&name, settings.clone()));
            Stores { caller: open(), worker: open() }
        }
    }

    crate::suite!(Memory);

    #[tokio::test(start_paused = true)]
    async fn one_claimant_calls_the_body() {
        conformance::one_claimant_calls_the_body(&Memory).await;
    }
}
