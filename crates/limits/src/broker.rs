//! Tells which entries (stored tasks) came from a client's own broker, since several brokers may share one limit store.
//!
//! | term | meaning |
//! |---|---|
//! | name | A hash of a broker's address, which marks its entries. Without a label it omits the host, which may change. |
//! | label | A name that a worker leaves on the broker, so that a client with another address for the same broker finds it. |
//! | adoption | A new machine takes a name that the store already has for its broker at `localhost`. |
//!
//! Each machine has its own `localhost`, so the name of such a broker includes that of the machine. Without adoption,
//! every new pod behind a sidecar would leave another label. Adoptions are kept in the store, because a broker that
//! loses its data loses its labels too.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use celeriac_broker::lock::lock;
use celeriac_broker::{BrokerUrl, Error, PublisherConnection, Transport, url};
use tokio::time::Instant;
use xxhash_rust::xxh3::xxh3_64;

use crate::store::{self, Store};

/// If the broker lacks a name's label, that name counts as another broker's for this long. Then it is checked again.
const FOREIGN: Duration = Duration::from_secs(300);

/// The names of one broker.
pub struct Broker {
    /// The name for new entries once it has a label, unless another is adopted. Until then, they get `without_host`.
    with_host: String,
    without_host: String,
    /// For a broker at `localhost`, the name without the machine. Stored entries of releases up to 0.4.1 have it.
    without_machine: Option<String>,
    found: Mutex<Found>,
}

#[derive(Default)]
struct Found {
    /// The name for new entries, once the broker has its label.
    labelled: Option<String>,
    /// Whether the store has the name with the host.
    is_stored: bool,
    /// The name that the store remembers for this machine, and whether it has been asked.
    adopted: Option<String>,
    has_recalled: bool,
    /// The other names whose labels the broker has, the oldest first.
    own: Vec<String>,
    /// The names whose labels the broker lacks, each with the time of that check.
    foreign: HashMap<String, Instant>,
}

impl Broker {
    /// At first it knows only the names that follow from the transport's address.
    pub fn new(transport: &dyn Transport) -> Self {
        let machine = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
        Self::at(&transport.display_url(), transport.name(), transport.queue_prefix(), machine.trim_end())
    }

    fn at(address: &str, kind: &str, prefix: &str, machine: &str) -> Self {
        let urls = url::split(address);
        let (host, is_local, path) = match urls.first().map(|url| BrokerUrl::parse(url)) {
            Some(Ok(url)) => {
                (format!("{}:{}", url.host, url.port.unwrap_or(0)), is_loopback(&url.host), url.path)
            }
            _ => (urls.concat(), false, String::new()),
        };
        let path = path.trim_matches('/');
        let name =
            |host: &str| format!("{:016x}", xxh3_64(format!("{kind}\n{host}\n{path}\n{prefix}").as_bytes()));
        let with_host = if is_local { name(&format!("{host} on {machine}")) } else { name(&host) };
        let without_machine = is_local.then(|| name(&host));
        Broker { with_host, without_host: name(""), without_machine, found: Mutex::default() }
    }

    fn found(&self) -> MutexGuard<'_, Found> {
        lock(&self.found)
    }

    /// All its names. The first is for new entries.
    pub fn names(&self) -> Vec<String> {
        let found = self.found();
        let first = found.labelled.as_ref().unwrap_or(&self.without_host);
        let others = self.given().chain(&found.own).filter(|name| *name != first);
        [first].into_iter().chain(others).cloned().collect()
    }

    /// The names that follow from the address.
    fn given(&self) -> impl Iterator<Item = &String> {
        [&self.with_host, &self.without_host].into_iter().chain(&self.without_machine)
    }

    /// Whether entries with this name, or without one, are known to be its own.
    pub fn has(&self, name: Option<&String>) -> bool {
        name.is_none_or(|name| self.given().any(|given| given == name) || self.found().own.contains(name))
    }

    /// Whether [`examine`](Self::examine) would ask for this name.
    pub fn is_unknown(&self, name: &String) -> bool {
        !self.has(Some(name)) && self.found().foreign.get(name).is_none_or(|at| at.elapsed() > FOREIGN)
    }

    /// Asks the store, once, which name this machine has adopted. That name counts as this broker's without a label.
    pub async fn recall(&self, store: &Store) -> Result<(), store::Error> {
        if self.without_machine.is_some() && !self.found().has_recalled {
            let adopted = store.adopted(&self.with_host).await?;
            let found = &mut *self.found();
            let new = adopted.clone().filter(|name| !found.own.contains(name));
            found.own.extend(new);
            (found.adopted, found.has_recalled) = (adopted, true);
        }
        Ok(())
    }

    /// Lets a new machine adopt the oldest name of its broker, or renews the adoption. It comes between
    /// [`examine`](Self::examine) and [`label`](Self::label).
    ///
    /// # Errors
    /// When the store is unavailable. A new machine then keeps its own name.
    pub async fn adopt(&self, store: &Store) -> Result<(), store::Error> {
        if let Some(name) = self.name_to_adopt() {
            store.adopt(&self.with_host, &name).await?;
            self.found().adopted = Some(name);
        }
        Ok(())
    }

    /// The name that is already adopted. Otherwise, for a machine that the store does not know yet, the oldest name
    /// whose label the broker has.
    fn name_to_adopt(&self) -> Option<String> {
        let found = self.found();
        let is_new = found.has_recalled && !found.is_stored && found.labelled.is_none();
        found.adopted.as_ref().or(found.own.first().filter(|_| is_new)).cloned()
    }

    /// Sets the labels of all names on the broker, which may have lost them. Call [`examine`](Self::examine) first.
    ///
    /// # Errors
    /// When the broker fails, refuses them, or has no labels.
    pub async fn label(&self, publisher: &PublisherConnection) -> Result<(), Error> {
        let connection = publisher.connection().await?;
        let (first, others) = self.labels();
        for name in [&first].into_iter().chain(&others) {
            let outcome = connection.labels().ok_or(celeriac_broker::parts::NO_LABELS)?.set_label(name).await;
            publisher.note_outcome(&connection, &outcome);
            outcome?;
        }
        self.found().labelled = Some(first);
        Ok(())
    }

    /// The name for new entries, and the others that need a label.
    fn labels(&self) -> (String, Vec<String>) {
        let found = self.found();
        let first = found.labelled.as_ref().or(found.adopted.as_ref()).unwrap_or(&self.with_host);
        let others = found.own.iter().chain(&self.without_machine).filter(|name| *name != first);
        (first.clone(), others.cloned().collect())
    }

    /// Asks the broker which of these names are its own. Only a recoverable error is returned.
    pub async fn examine(&self, publisher: &PublisherConnection, names: &[String]) -> Result<(), Error> {
        self.found().foreign.retain(|_, at| at.elapsed() <= FOREIGN);
        self.found().is_stored |= names.contains(&self.with_host);
        for name in names {
            if self.is_unknown(name) {
                let connection = publisher.connection().await?;
                let answer = match connection.labels() {
                    Some(labels) => labels.has_label(name).await,
                    None => Ok(false),
                };
                publisher.note_outcome(&connection, &answer);
                match answer {
                    Ok(true) => self.found().own.push(name.clone()),
                    Err(error) if error.is_recoverable() => return Err(error),
                    _ => drop(self.found().foreign.insert(name.clone(), Instant::now())),
                }
            }
        }
        Ok(())
    }
}

fn is_loopback(host: &str) -> bool {
    host == "localhost"
        || host.trim_matches(['[', ']']).parse().is_ok_and(|address: IpAddr| address.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn localhost_is_another_broker_on_each_machine() {
        for (host, is_shared) in
            [("localhost", false), ("127.0.0.1", false), ("[::1]", false), ("cache", true)]
        {
            let on = |machine| Broker::at(&format!("redis://{host}:6379/0"), "redis", "", machine);
            let production = on("production");
            let (first, _) = production.labels();
            production.found().labelled = Some(first);
            let name = production.names().remove(0);
            assert_eq!(
                [on("staging").has(Some(&name)), on("production").has(Some(&name))],
                [is_shared, true]
            );
        }
    }

    #[cfg(feature = "sqlite")]
    #[tokio::test]
    async fn only_a_new_machine_adopts_a_name_and_it_recalls_that_without_a_label() {
        for (host, is_stored, adopts) in
            [("localhost", false, true), ("localhost", true, false), ("cache", false, false)]
        {
            let folder = std::env::temp_dir().join(format!("celeriac-adoption-{}", uuid::Uuid::new_v4()));
            std::fs::create_dir(&folder).unwrap();
            let store = Store::new(&format!("sqlite:///{}/limits.db", folder.display())).unwrap();
            let on = |machine| Broker::at(&format!("redis://{host}:6379/0"), "redis", "", machine);
            let broker = on("pod");
            let own = vec!["oldest".to_owned(), "later".to_owned()];
            *broker.found() = Found { is_stored, own, ..Found::default() };
            broker.recall(&store).await.unwrap();
            broker.adopt(&store).await.unwrap();
            let (first, others) = broker.labels();
            assert_eq!(first, if adopts { "oldest" } else { &broker.with_host }, "{host}");
            assert!(others.contains(&"later".to_owned()) && !others.contains(&broker.with_host));
            for (restarted, recalls) in [(on("pod"), adopts), (on("staging"), false)] {
                restarted.recall(&store).await.unwrap();
                assert_eq!(restarted.has(Some(&"oldest".to_owned())), recalls, "{host}");
            }
            std::fs::remove_dir_all(folder).unwrap();
        }
    }
}
