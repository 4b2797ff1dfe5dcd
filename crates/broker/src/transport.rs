//! A broker, as every transport provides it.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;

use crate::commit::Batch;
use crate::description::{Description, Quirks};
use crate::transaction::{self, CallerTransaction, JoinError, Joining};
use crate::{Capabilities, Connection, Error, LeaseTerms, StandardFeature};

/// One broker, and how to reach it. It opens nothing before [`connect`](Transport::connect).
///
/// # How to add a broker
///
/// The worker, clients and monitors use a broker only through three traits:
///
/// ```text
///  Transport ── connect ──▶ Connection ── open_session ──▶ Session + Inbox
///  URL, capabilities        declare, publish, purge        subscribe ─▶ deliveries ─▶ settle
/// ```
///
/// 1. **Create the crate** `crates/NAME`, which depends on `celeriac-broker` and `celeriac-protocol`. Its
///    client library appears in no other crate. Add it to `ARROWS` in `xtask/src/lint/arrows.rs`.
/// 2. **Read the URL.** [`BrokerUrl`](crate::BrokerUrl) splits it and hides the password. Refuse parameters
///    that make no sense at once: a worker then ends with a clear message instead of trying to connect again
///    and again.
/// 3. **Describe the broker** in `src/description.rs`: its schemes, its features, how a Python app's settings become
///    parameters of its URL, and how `celeriac check` examines it. What callers have to allow for is listed in
///    `crates/broker/src/description/quirks.rs`.
///    Only the methods without a default are required, in all three traits.
/// 4. **Implement [`Connection`]**: [`declare`](Connection::declare), [`publish`](Connection::publish),
///    `queue_len`, `purge` and `delete_queue`. Three helpers are for brokers without exchanges, headers or
///    dead letters of their own: [`ExchangeKind::matches`](crate::ExchangeKind::matches) routes,
///    [`Envelope`](crate::Envelope) is kombu's JSON form of a message, which Python programs can read, and
///    [`Death`](crate::Death) writes RabbitMQ's `x-death` headers.
/// 5. **Implement [`Session`](crate::Session)**. [`Prefetch::room`](crate::Prefetch::room) computes how many
///    deliveries fit. No message may be lost: until it is settled, the broker has to return it to its queue
///    when the session, the connection or the process ends, however that happens. [`leased`](crate::leased)
///    has the sessions of a broker that hides received messages for a limited time.
/// 6. **Keep the connection alive** while tasks block the program's threads: run it on an
///    [`IoRuntime`](crate::IoRuntime).
/// 7. **Run the conformance suite**, as `crates/broker/src/conformance.rs` describes. Further tests of the crate cover
///    what is special to the broker, such as a server that restarts.
/// 8. **Add a line to `BROKERS`** in `crates/celeriac/src/connect.rs`, behind a feature of that crate, and a row to
///    `docs/brokers/overview.md`.
///
/// `crates/broker/src/memory` is the smallest complete example. `crates/sqlite` shows a broker without a
/// server, and `crates/redis` one that has neither exchanges nor acknowledgements of its own.
#[async_trait]
pub trait Transport: Send + Sync + fmt::Debug {
    /// The name of the transport, for example `amqp`.
    fn name(&self) -> &'static str;

    /// The URL of the broker without its password, for logs and messages.
    fn display_url(&self) -> String;

    /// The prefix of its queues' names, which lets several apps share one broker.
    #[doc(hidden)]
    fn queue_prefix(&self) -> &str {
        ""
    }

    /// The kind of its broker. The methods about features read it.
    fn description(&self) -> Option<&'static Description> {
        None
    }

    /// Where it behaves unlike other brokers. Ask this instead of comparing its name.
    #[doc(hidden)]
    fn quirks(&self) -> Quirks {
        self.description().map_or(Quirks::NONE, |broker| broker.quirks)
    }

    /// What this broker can do.
    fn capabilities(&self) -> Capabilities {
        self.description().map_or(Capabilities::NONE, |broker| broker.capabilities)
    }

    /// Whether this broker has a feature that most brokers have.
    fn supports(&self, feature: StandardFeature) -> bool {
        self.description().is_none_or(|broker| !broker.lacks.contains(&feature))
    }

    /// Opens a connection.
    ///
    /// # Errors
    /// [`Error::Connect`] or [`Error::AccessRefused`], as for the other methods that connect.
    async fn connect(&self) -> Result<Arc<dyn Connection>, Error>;

    /// Opens the connection on which a worker consumes tasks. The terms say when other workers may take over its
    /// deliveries. They apply to brokers that leave this decision to their clients, such as Redis.
    #[doc(hidden)]
    async fn connect_for_tasks(&self, _terms: LeaseTerms) -> Result<Arc<dyn Connection>, Error> {
        self.connect().await
    }

    /// How long this broker is known to withhold the messages of a dead Celery worker before it delivers them again.
    #[doc(hidden)]
    fn redelivery_delay(&self) -> Duration {
        Duration::ZERO
    }

    /// The time after which other workers get a message that Celery's worker still holds.
    #[doc(hidden)]
    fn visibility_timeout(&self) -> Option<Duration> {
        None
    }

    /// Opens a connection whose ledgers are free within [`TAKEOVER`](crate::ledger::TAKEOVER) when this process stops
    /// responding. By default, that is any connection.
    async fn connect_for_ledgers(&self) -> Result<Arc<dyn Connection>, Error> {
        self.connect().await
    }

    /// Stores all of these tasks and writes in a caller's transaction, or none, if the broker
    /// [can](crate::description::Quirks::joins_transactions). It needs no open connection.
    ///
    /// # Errors
    /// After [`JoinError::Broker`], nothing is stored.
    #[doc(hidden)]
    async fn publish_in(
        &self,
        _transaction: &mut dyn CallerTransaction,
        _tasks: &[Joining],
        _writes: &Batch,
    ) -> Result<(), JoinError> {
        Err(transaction::unsupported(self.name()).into())
    }

    /// Identifies its database as a result store does, if that can have the results too. Only PostgreSQL has one.
    fn database(&self) -> Option<String> {
        None
    }

    /// Makes writes to the result store in that [`database`](Self::database).
    ///
    /// # Errors
    /// Those of connecting and publishing.
    async fn write(&self, _writes: &Batch) -> Result<(), Error> {
        Err(Error::Unsupported { transport: self.name(), what: "write results" })
    }

    /// Reports that the address with this [`display_url`](Transport::display_url) has gone silent. A transport with
    /// several addresses then tries the others first.
    #[doc(hidden)]
    fn avoid(&self, _display_url: &str) {}

    /// Whether [`connect`](Transport::connect) is worth trying. Everyone who waits for the broker asks this
    /// several times a second, so a transport with a server should answer without a login. By default, it
    /// opens and closes a connection.
    async fn is_reachable(&self) -> bool {
        match self.connect().await {
            Ok(connection) => {
                connection.close().await;
                true
            }
            Err(_) => false,
        }
    }
}
