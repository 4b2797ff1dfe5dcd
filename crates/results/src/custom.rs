//! The stores that a program has registered.

use std::collections::BTreeMap;
use std::sync::{Arc, PoisonError, RwLock};

use crate::{Error, ResultStore, Settings};

pub(crate) type Opener = dyn Fn(&str, Settings) -> Result<Arc<dyn ResultStore>, Error> + Send + Sync;

static OPENERS: RwLock<BTreeMap<String, Arc<Opener>>> = RwLock::new(BTreeMap::new());

/// Registers a result store for a URL scheme, in this process. Afterwards, `result_backend` accepts URLs with this
/// scheme. `open` gets the URL and Celery's `result_*` settings.
///
/// `scheme` is the part before `://`. If it exists already, the new store replaces the old one.
pub fn register<S: ResultStore + 'static>(
    scheme: &str,
    open: impl Fn(&str, Settings) -> Result<S, Error> + Send + Sync + 'static,
) {
    let open = move |url: &str, settings: Settings| -> Result<Arc<dyn ResultStore>, Error> {
        Ok(Arc::new(open(url, settings)?))
    };
    let mut openers = OPENERS.write().unwrap_or_else(PoisonError::into_inner);
    openers.insert(self::scheme(scheme), Arc::new(open));
}

/// The scheme of a URL in lower case.
pub(crate) fn scheme(url: &str) -> String {
    url.split(':').next().unwrap_or_default().to_ascii_lowercase()
}

/// The function that opens the registered store of a scheme.
pub(crate) fn opener(scheme: &str) -> Option<Arc<Opener>> {
    OPENERS.read().unwrap_or_else(PoisonError::into_inner).get(scheme).cloned()
}

/// The URLs of the registered stores, for error messages.
pub(crate) fn urls() -> Vec<String> {
    let openers = OPENERS.read().unwrap_or_else(PoisonError::into_inner);
    openers.keys().map(|scheme| format!("{scheme}://")).collect()
}
