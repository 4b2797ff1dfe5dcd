//! An *owner*, a connection that consumes, from its registration to its end. It has one lease for all the rows that it holds.
//!
//! | term | meaning |
//! |---|---|
//! | lapsed | silent for [`LAPSES_AFTER`]: the owner can neither take nor acknowledge messages any more |
//! | claim | the time up to which it has certainly not lapsed, so that its worker may start tasks |
//! | carried | rows of a lost connection of the same worker, whose tasks still run (`lost.rs`) |
//!
//! Sessions change its [`State`], and one background task (`polling.rs`) turns that into *polls*: calls that settle
//! rows, take new messages and renew the lease. Polls use one *link* (socket), and all other requests use another.

mod carrying;
mod polling;

use std::sync::{Arc, LazyLock, Mutex, MutexGuard, Weak};
use std::time::{Duration, Instant};

use celeriac_broker::commit::Batch;
use celeriac_broker::lock::lock;
use celeriac_broker::presence::{self, Presence};
use celeriac_broker::{AskUnsettled, Claim, Error, HeldRow, LeaseTerms};
use tokio::sync::{Notify, watch};
use tokio_postgres::types::Type;
use uuid::Uuid;

use super::ends::{Ends, Head, Reply};
use super::lost::{Carried, Inheritance, LostOwners, Marks, release};
use super::state::State;
use super::wakeups::Wakeups;
use super::worker::Worker;
use crate::life::{self, Life};
use crate::link::{Link, Parameter};
use crate::server::Server;
use crate::topology::lapsed;

/// After this silence, others end the consumers and the temporary queues of an owner.
const LAPSES_AFTER: Duration = Duration::from_millis(7500);
/// For how long an answered call proves that the owner has not lapsed. Its lease may be 1.5 s older than the call.
const CLAIM: Duration = Duration::from_secs(5);
/// While a poll takes longer, as for a large message, the other link renews the lease.
const SLOW_POLL: Duration = Duration::from_millis(1500);
/// The longest time for which the link for requests is unused. A server or a gateway may end an idle connection.
const IDLE: Duration = Duration::from_secs(20);

/// This process's random name, and a socket of that name by which other workers of the machine see that it lives. The
/// socket lasts as long as the process, because a closed connection does not mean that its tasks have stopped.
static PROCESS: LazyLock<(String, Option<Presence>)> = LazyLock::new(|| {
    let name = Uuid::new_v4().simple().to_string();
    let presence = Presence::claim(&name);
    (name, presence)
});

/// What the owners of one transport share.
#[derive(Clone, Default)]
pub(crate) struct Owners {
    /// The consumers whose connections were lost. A later connection releases or takes over their messages.
    pub lost: Arc<LostOwners>,
    worker: Arc<Worker<Owner>>,
}

pub(crate) struct Owner {
    pub id: i64,
    /// Whether the connection is open. While it is, this gives the link for requests.
    pub(super) life: Arc<Life>,
    pub(super) claim: Arc<Claim>,
    /// Subscriptions change one at a time, so that the server and the state agree.
    pub(super) subscribing: tokio::sync::Mutex<()>,
    pub(super) server: Arc<Server>,
    pub(super) worker: Arc<Worker<Owner>>,
    /// When a worker counts as dead, and whether its messages then return early. `None` for any other consumer.
    terms: Option<LeaseTerms>,
    /// Values that change when the server restarts or fails over. Only a worker, an owner with `terms`, reads them.
    marks: Mutex<Marks>,
    state: Mutex<State>,
    ends: Mutex<Ends>,
    /// The state has changed, so a poll may be due.
    changed: Notify,
    is_polling: watch::Sender<bool>,
    /// The link for polls.
    polls: Weak<Link>,
    lost: Arc<LostOwners>,
    carried: Mutex<Vec<Carried>>,
}

impl Owner {
    /// Call it on the transport's runtime. A failure ends the connection.
    pub(crate) async fn register(
        server: &Arc<Server>,
        Owners { lost, worker }: Owners,
        life: Arc<Life>,
        terms: Option<LeaseTerms>,
    ) -> Result<Arc<Self>, Error> {
        let (link, id, asked) =
            (server.polls().await?, Uuid::new_v4().as_u64_pair().1.cast_signed(), Instant::now());
        let listens = register(&link, id, terms).await?;
        let notifications = if listens { Some(link.listen().await?) } else { None };
        let marks = if terms.is_some() { Marks::read(&link).await? } else { Marks::default() };
        let owner = Arc::new(Owner {
            id,
            life,
            claim: Arc::default(),
            subscribing: tokio::sync::Mutex::default(),
            server: server.clone(),
            worker,
            terms,
            marks: Mutex::new(marks),
            state: Mutex::new(State::new(terms.is_some(), listens, server.strategy, asked)),
            ends: Mutex::default(),
            changed: Notify::new(),
            is_polling: watch::Sender::new(false),
            polls: Arc::downgrade(&link),
            lost,
            carried: Mutex::default(),
        });
        owner.claim.extend((asked + CLAIM).into());
        tokio::spawn(owner.clone().run(link, Wakeups { notifications, sent: server.sent.subscribe() }));
        if terms.is_some() {
            // Takes over the carried rows of this worker's lost connections, and settles their other rows.
            owner.inherit().await.inspect_err(|error| owner.life.end(error.clone()))?;
            *lock(&owner.worker.current) = Arc::downgrade(&owner);
            owner.changed.notify_one();
        }
        Ok(owner)
    }

    /// This owner while it is open, and then its worker's newest one.
    ///
    /// # Errors
    /// A recoverable one while the worker has no connection.
    pub(super) fn current(self: &Arc<Self>) -> Result<Arc<Self>, Error> {
        let Err(reason) = self.life.link() else { return Ok(self.clone()) };
        let heir = lock(&self.worker.current).upgrade().filter(|heir| heir.life.link().is_ok());
        heir.ok_or_else(|| unanswered(reason))
    }

    /// Has the next poll commit the end of a task.
    pub(super) fn add_end(&self, head: &Head, batch: Batch) -> Result<Reply, Error> {
        let reply = lock(&self.ends).add(head, batch);
        self.changed.notify_one();
        reply
    }

    pub(super) fn marks(&self) -> Marks {
        lock(&self.marks).clone()
    }

    /// Changes the state of an open connection.
    pub(super) fn change<T>(&self, change: impl FnOnce(&mut State) -> Result<T, Error>) -> Result<T, Error> {
        self.life.link()?;
        let changed = change(&mut self.state());
        self.changed.notify_one();
        changed
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    /// Waits until the server has confirmed all settlements so far.
    pub(super) async fn confirmed(&self) -> Result<(), Error> {
        let (wanted, _confirmed) = self.state().settlements();
        let mut is_polling = self.is_polling.subscribe();
        tokio::select! {
            biased;
            _ = is_polling.wait_for(|_| self.state().settlements().1 >= wanted) => Ok(()),
            reason = self.life.ended() => Err(reason),
        }
    }

    /// The same after the current poll, which may have taken messages that nobody wants any more.
    pub(super) async fn drained(&self) -> Result<(), Error> {
        let mut is_polling = self.is_polling.subscribe();
        if *is_polling.borrow_and_update() {
            tokio::select! {
                _ = is_polling.changed() => {}
                reason = self.life.ended() => return Err(reason),
            }
        }
        self.confirmed().await
    }

    /// The full address of one of its rows, by which a limit store in the same database can delete that row.
    pub(super) fn held_row(&self, id: i64) -> Option<HeldRow> {
        let (schema, database) =
            (self.server.target.schema().name().to_owned(), lock(&self.marks).database.clone()?);
        Some(HeldRow { database, schema, owner: self.id, id })
    }

    pub(crate) fn silence(&self) -> Duration {
        self.polls.upgrade().map_or(Duration::ZERO, |link| link.silence())
    }

    /// If this connection is lost, leaves a session's rows for the next one to carry. A connection that has been silent
    /// for [`SLOW_POLL`] is given up first. `unsettled` asks the worker what has become of each delivery.
    pub(super) fn hand_over(&self, session: u64, unsettled: AskUnsettled) {
        if self.silence() >= SLOW_POLL {
            self.life.end(Error::Lost("the server has not confirmed the last acknowledgements".to_owned()));
        }
        if let Err(reason) = self.life.link() {
            let (rows, marks, has_lapsed) =
                (self.state().rows_of(session), lock(&self.marks).clone(), reason == lapsed());
            lock(&self.lost.sessions).push(Carried { rows, unsettled, marks, has_lapsed });
        }
    }

    /// Requeues all that it holds, and ends its temporary queues. If that fails, the process's next connection does it,
    /// or the server's cleanup after the lease.
    pub(crate) async fn leave(&self) {
        let leaving = async {
            self.life.link()?;
            self.state().close_all();
            self.flush_runs().await?;
            self.settle_carried().await?;
            self.drained().await?;
            let link = self.life.link()?;
            lock(&self.carried).clear();
            self.life.end(LEFT.clone());
            release(&link, self.id, &Inheritance::default())
                .await
                .inspect_err(|_| self.lost.add(self.id, /* is_worker */ false))
        };
        if let Err(error) = leaving.await {
            tracing::debug!("what this connection holds returns later: {error}");
        }
    }

    /// Polls until the connection ends. Unless the owner has left in order, a later connection has to release it.
    async fn run(self: Arc<Self>, link: Arc<Link>, wakeups: Wakeups) {
        let reason = tokio::select! {
            biased;
            reason = self.life.ended() => reason,
            reason = link.ended() => reason,
            Err(reason) = self.keep_polling(&link, wakeups) => reason,
            reason = self.keep_renewing(IDLE) => reason,
            // Adds a header to the tasks of owners that are about to count as lost, so the next worker sees the death.
            never = self.keep_marking(IDLE) => never,
        };
        if reason != *LEFT {
            self.lost.add(self.id, self.terms.is_some());
            lock(&self.lost.sessions).append(&mut lock(&self.carried));
        }
        self.life.end(reason.clone());
        self.state().lose(&reason);
    }
}

/// The error for the end of a task whose connection has ended. Whatever the reason was, the next one may take that end.
pub(super) fn unanswered(reason: Error) -> Error {
    if reason.is_recoverable() { reason } else { Error::Lost(reason.to_string()) }
}

/// The end of a connection whose owner has left in order.
static LEFT: LazyLock<Error> = LazyLock::new(|| Error::Lost(format!("{} in order", life::closed())));

/// Registers an owner at the server. Returns whether it may `LISTEN` for notifications of new messages.
async fn register(link: &Link, id: i64, terms: Option<LeaseTerms>) -> Result<bool, Error> {
    let (process, presence) = &*PROCESS;
    // With the machine (`place`) and the process on record, other workers there release this owner as soon as it dies.
    // A worker whose messages must not return early leaves the machine out.
    let is_recognizable = presence.is_some() && terms.is_none_or(|terms| terms.returns_early);
    let parameters: [Parameter<'_>; 6] = [
        (&id, Type::INT8),
        (&LAPSES_AFTER.as_secs_f64(), Type::FLOAT8),
        (&terms.map_or(LAPSES_AFTER, |terms| terms.lost_after).as_secs_f64(), Type::FLOAT8),
        (&link.can_listen(), Type::BOOL),
        (&presence::place().filter(|_| is_recognizable), Type::TEXT),
        (process, Type::TEXT),
    ];
    link.value("CALL @schema@.register($1, $2, $3, $4, $5, $6)", &parameters).await
}
