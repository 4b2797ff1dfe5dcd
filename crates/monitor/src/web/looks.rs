//! What a page needs from a worker, the broker or the result store. No page waits long for these, and many viewers of one
//! page cause no more questions than one.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, timeout};

/// How long a page waits for a first value.
const PATIENCE: Duration = Duration::from_millis(100);
/// The least pause between two questions. A slow one takes a sixth of the time at most.
const PAUSE: Duration = Duration::from_secs(1);
/// How long a question may take, and how long its answer is kept after the next one was due.
const LIFETIME: Duration = Duration::from_secs(10);
const MAX_LOOKS: usize = 32;

struct Look<T> {
    value: Option<T>,
    /// When to ask again; `None` while a question is open.
    due: Option<Instant>,
}

pub struct Looks<T>(Mutex<BTreeMap<String, Arc<watch::Sender<Look<T>>>>>);

impl<T> Default for Looks<T> {
    fn default() -> Self {
        Looks(Mutex::default())
    }
}

impl<T: Clone + Send + Sync + 'static> Looks<T> {
    /// The last value for a key. `ask` runs in the background if that is due.
    pub async fn get(&self, key: &str, ask: impl Future<Output = T> + Send + 'static) -> Option<T> {
        let (look, now) = (self.look(key)?, Instant::now());
        let mut seen = look.subscribe();
        if look.send_if_modified(|look| look.due.take_if(|due| *due <= now).is_some()) {
            tokio::spawn(async move {
                let value = timeout(LIFETIME, ask).await.ok();
                look.send_replace(Look { value, due: Some(Instant::now() + PAUSE.max(5 * now.elapsed())) });
            });
        }
        let found = timeout(PATIENCE, seen.wait_for(|look| look.value.is_some())).await;
        found.ok()?.ok()?.value.clone()
    }

    fn look(&self, key: &str) -> Option<Arc<watch::Sender<Look<T>>>> {
        let mut looks = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        looks.retain(|_, look| look.borrow().due.is_none_or(|due| due.elapsed() < LIFETIME));
        if looks.len() >= MAX_LOOKS && !looks.contains_key(key) {
            let idle =
                looks.iter().filter_map(|(key, look)| Some((look.borrow().due?, key.clone()))).min()?;
            looks.remove(&idle.1);
        }
        let new = || Arc::new(watch::Sender::new(Look { value: None, due: Some(Instant::now()) }));
        Some(looks.entry(key.to_owned()).or_insert_with(new).clone())
    }
}
