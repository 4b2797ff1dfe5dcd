//! Brokers that a program brings itself.
//!
//! A broker implements [`Transport`], which describes all steps, and is [registered](register) for a URL scheme. Then
//! the setting `broker_url` and the option `--broker` accept URLs with this scheme.
//!
//! ```
//! use celeriac::App;
//! use celeriac::broker::{self, MemoryTransport};
//!
//! broker::register("mine", |url| Ok(MemoryTransport::named(url)));
//! let app = App::builder("hello").broker("mine://somewhere").build()?;
//! assert_eq!(app.transport().name(), "memory");
//! # Ok::<(), celeriac::ConfigError>(())
//! ```
//!
//! The crate `celeriac-broker` contains the tests that celeriac's own brokers pass, as the feature `conformance`.

use std::collections::BTreeMap;
use std::sync::{Arc, PoisonError, RwLock};

pub use async_trait::async_trait;
pub use celeriac_broker::description::Description;
pub use celeriac_broker::{
    Address, Binding, BrokerUrl, Capabilities, Connection, Delivery, Envelope, Error, Event, Exchange,
    ExchangeKind, Inbox, MemoryTransport, Offset, Prefetch, Published, Queue, QueueKind, Session, Settlement,
    StandardFeature, Subscription, Topology, Transport, leased,
};
pub use celeriac_protocol::{Message, Properties};
use celeriac_worker::settings::ConfigError;

type Opener = dyn Fn(&str) -> Result<Arc<dyn Transport>, ConfigError> + Send + Sync;

static OPENERS: RwLock<BTreeMap<String, Arc<Opener>>> = RwLock::new(BTreeMap::new());

/// Registers a broker for a URL scheme, in this process. `open` gets the URL, which [`BrokerUrl::parse`] can split. It
/// must not connect yet.
///
/// `scheme` is the part before `://`. If it exists already, the new broker replaces the old one.
pub fn register<T: Transport + 'static>(
    scheme: &str,
    open: impl Fn(&str) -> Result<T, ConfigError> + Send + Sync + 'static,
) {
    let open = move |url: &str| -> Result<Arc<dyn Transport>, ConfigError> { Ok(Arc::new(open(url)?)) };
    OPENERS.write().unwrap_or_else(PoisonError::into_inner).insert(scheme_of(scheme), Arc::new(open));
}

/// The function that opens a URL, if a broker is registered for it.
pub(crate) fn opener(url: &str) -> Option<Arc<Opener>> {
    OPENERS.read().unwrap_or_else(PoisonError::into_inner).get(&scheme_of(url)).cloned()
}

/// The URLs of the registered brokers, for error messages.
pub(crate) fn urls() -> Vec<String> {
    let openers = OPENERS.read().unwrap_or_else(PoisonError::into_inner);
    openers.keys().map(|scheme| format!("{scheme}://")).collect()
}

pub(crate) fn scheme_of(url: &str) -> String {
    url.split(':').next().unwrap_or_default().to_ascii_lowercase()
}
