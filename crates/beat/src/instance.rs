//! One instance of a scheduler: it connects, stands by until it is the leader, and starts over after any failure.
//!
//! The leader is the instance that holds the seat, a ledger that the broker gives to one process at a time. Its time as
//! leader is a [`Term`]. Only instances of one version, which means with the same schedule, compete for the same seat.
//!
//! | the broker refuses the seat | the instance |
//! |---|---|
//! | from the start | fails, and its caller runs standalone |
//! | later, for under 5 s | connects again |
//! | later, for longer | sends without an election for a minute, and then connects again |

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use celeriac_broker::backoff::jitter;
use celeriac_broker::ledger::{Change, Purpose, Rows};
use celeriac_broker::{Connection, Error, Transport};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep};

use crate::entry::ledger_name;
use crate::operations::{record_heartbeat, register};
use crate::standby;
use crate::status::{Role, Status};
use crate::term::{Term, store};

/// The first and the longest pause between two attempts to connect. A run that is due waits for them.
const RECONNECT: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(2));
/// After a connection has lasted this long, the pause before reconnecting starts again at its minimum.
const STABLE: Duration = Duration::from_secs(30);
/// How often the log repeats an error.
const REPEAT: Duration = Duration::from_secs(30);
/// How long a leader may take to end its term once it is asked to stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the broker may refuse the seat before the instance sends alone.
const REFUSAL_GRACE: Duration = Duration::from_secs(5);
/// How long it then sends alone.
const ALONE: Duration = Duration::from_mins(1);
/// The first and the longest pause before a leader looks at the list of apps again.
const RELISTING: (Duration, Duration) = (Duration::from_secs(15), Duration::from_secs(120));
/// The pause between two of the heartbeats that tell monitors of a Python scheduler class.
const HEARTBEAT: Duration = Duration::from_secs(30);

#[derive(Clone)]
pub(crate) struct Stop(watch::Receiver<bool>);

impl Stop {
    pub(crate) fn is_requested(&self) -> bool {
        *self.0.borrow()
    }

    pub(crate) async fn requested(&self) {
        let _ = self.0.clone().wait_for(|is_requested| *is_requested).await;
    }
}

/// What a leader does: it runs celeriac's [`Scheduler`](crate::Scheduler), or holds a [`Lease`] for a class of Python.
#[async_trait]
pub(crate) trait Duty: Send {
    /// Returns when it has stopped as requested, or has failed.
    async fn perform(&mut self, term: &Arc<Term>, stop: &Stop) -> Result<(), Error>;

    /// Runs while another instance leads.
    async fn stand_by(&mut self, connection: &dyn Connection, seat: &str);

    /// The rows of the election's ledger, for the case that the broker has lost them.
    fn backup(&self) -> Rows {
        Rows::new()
    }
}

/// An instance of an app's scheduler, on a broker with [ledgers](celeriac_broker::Capabilities::ledgers).
pub struct Instance {
    transport: Arc<dyn Transport>,
    pub(crate) app: String,
    pub(crate) status: Arc<Status>,
    /// Whether it has ever led or stood by. A later refusal may be temporary, so the instance then keeps trying.
    was_admitted: AtomicBool,
}

impl Instance {
    /// Opens nothing yet. `app` comes from [`app_id`](crate::app_id).
    pub fn new(transport: Arc<dyn Transport>, app: String, status: Arc<Status>) -> Self {
        Instance { transport, app, status, was_admitted: AtomicBool::new(false) }
    }

    /// Competes for the right to run a Python scheduler `class`, until `stop`. While this instance is the leader among
    /// those with the same class and `version`, `current` holds its term.
    ///
    /// # Errors
    /// When the broker cannot elect a leader, or does not let this user do so.
    pub async fn lease(
        &self,
        (class, version): (&str, &str),
        current: &watch::Sender<Option<Arc<Term>>>,
        stop: impl Future<Output = ()>,
    ) -> Result<(), Error> {
        let mut lease = Lease { current, backup: Rows::new() };
        let ended = self.run(&format!("{class} {version}"), class, &mut lease, stop).await;
        current.send_replace(None);
        ended
    }

    /// Performs a duty whenever this instance is the leader of a version. `class` is empty for celeriac's own scheduler.
    pub(crate) async fn run(
        &self,
        version: &str,
        class: &str,
        duty: &mut dyn Duty,
        stop: impl Future<Output = ()>,
    ) -> Result<(), Error> {
        let (request, requested) = watch::channel(false);
        let deadline = async {
            stop.await;
            request.send_replace(true);
            sleep(STOP_TIMEOUT).await;
        };
        let seat = format!("{}.leader", ledger_name(&self.app, version));
        let ended = tokio::select! {
            ended = self.reconnect(&seat, class, duty, Stop(requested)) => ended,
            () = deadline => Ok(()),
        };
        self.status.set_role(Role::Connecting);
        ended
    }

    /// Connects and competes for the seat, again after each failure, until the instance stops.
    async fn reconnect(&self, seat: &str, class: &str, duty: &mut dyn Duty, stop: Stop) -> Result<(), Error> {
        let mut logged: Option<(Error, Instant)> = None;
        let (mut refused_since, mut pause) = (None::<Instant>, Duration::ZERO);
        while !stop.is_requested() {
            let began = Instant::now();
            let connected = tokio::select! {
                connected = self.transport.connect_for_ledgers() => connected,
                () = stop.requested() => break,
            };
            let error = match connected {
                Ok(connection) => {
                    let ended = self.compete(&connection, seat, class, duty, &stop).await;
                    self.status.set_role(Role::Connecting);
                    connection.close().await;
                    let Err(error) = ended else { break };
                    if is_refusal(&error) {
                        // An attempt that has lasted long starts a new series of refusals.
                        refused_since.take_if(|_| began.elapsed() >= ALONE);
                        let since = *refused_since.get_or_insert_with(Instant::now);
                        self.handle_refusal(&error, since, duty, &stop).await?;
                    } else {
                        refused_since = None;
                    }
                    error
                }
                Err(error) => error,
            };
            if logged.as_ref().is_none_or(|(last, at)| *last != error || at.elapsed() > REPEAT) {
                tracing::error!("beat: Connection error: {error}. Trying again...");
                logged = Some((error, Instant::now()));
            }
            pause = if began.elapsed() < STABLE {
                (2 * pause).clamp(RECONNECT.0, RECONNECT.1)
            } else {
                RECONNECT.0
            };
            tokio::select! {
                () = sleep(jitter(pause)) => {}
                () = stop.requested() => {}
            }
        }
        Ok(())
    }

    /// Follows the module's table. Without an election, it performs the duty until it is time to try one again.
    async fn handle_refusal(
        &self,
        error: &Error,
        since: Instant,
        duty: &mut dyn Duty,
        stop: &Stop,
    ) -> Result<(), Error> {
        if !self.was_admitted.load(Ordering::Relaxed) {
            return Err(error.clone());
        }
        if since.elapsed() <= REFUSAL_GRACE {
            return Ok(());
        }
        tracing::warn!(
            "beat: Running standalone for now, so other instances may send the same tasks: {error}"
        );
        let Ok(connection) = self.transport.connect_for_ledgers().await else { return Ok(()) };
        // On some brokers, Celery needs fewer rights to publish. A refused message then ends the term and fails this
        // instance, so that the caller can fall back to Celery's scheduler.
        let term = Arc::new(Term::alone(connection.clone(), self.transport.quirks().needs_more_rights));
        self.status.set_role(Role::Standalone);
        let expiring = async {
            sleep(ALONE).await;
            term.end(&Error::Lost("the instance returns to the election".to_owned()));
            std::future::pending().await
        };
        let ended = tokio::select! {
            ended = duty.perform(&term, stop) => ended,
            never = expiring => never,
        };
        tracing::debug!("beat: No longer standalone: {ended:?}");
        self.status.set_role(Role::Connecting);
        connection.close().await;
        term.refusal().map_or(Ok(()), Err)
    }

    fn admit(&self, role: Role) {
        self.was_admitted.store(true, Ordering::Relaxed);
        self.status.set_role(role);
    }

    /// Stands by until this instance gets the seat, and then performs the duty.
    async fn compete(
        &self,
        connection: &Arc<dyn Connection>,
        seat: &str,
        class: &str,
        duty: &mut dyn Duty,
        stop: &Stop,
    ) -> Result<(), Error> {
        let is_held = Notify::new();
        let waiting = || is_held.notify_one();
        let standing_by = async {
            is_held.notified().await;
            self.admit(Role::Standby);
            tracing::info!("beat: Standing by: another instance sends the tasks of {}.", self.app);
            duty.stand_by(&**connection, seat).await;
            std::future::pending().await
        };
        let (seat, mut rows) = tokio::select! {
            held = connection.hold_or_wait(seat, Purpose::Election, &waiting) => held?,
            never = standing_by => never,
            () = stop.requested() => return Ok(()),
        };
        // The broker may have lost the rows that earlier leaders have stored in the seat.
        if rows.is_empty() {
            rows = duty.backup();
            store(&*seat, rows.iter().map(|(key, value)| Change::new(key, Some(value.clone()))).collect())
                .await?;
        }
        self.admit(Role::Leader);
        tracing::info!("beat: Leading: this instance sends the tasks of {}.", self.app);
        let term = Arc::new(Term::new(connection.clone(), seat, rows));
        let ended = tokio::select! {
            ended = duty.perform(&term, stop) => ended,
            never = self.stay_listed(&**connection, class) => never,
            never = self.send_heartbeats(&**connection), if !class.is_empty() => never,
        };
        term.seat.release().await;
        ended
    }

    /// Tells monitors that a scheduler of another class is alive. celeriac's own one says so in its schedule.
    async fn send_heartbeats(&self, connection: &dyn Connection) -> ! {
        loop {
            if let Err(error) = record_heartbeat(connection, &self.app).await {
                tracing::debug!("beat: Cannot tell monitors that {} has a scheduler: {error}", self.app);
            }
            sleep(HEARTBEAT).await;
        }
    }

    /// Keeps the app in the ledger by which commands find all apps. Nobody holds that ledger for long, so a policy of
    /// RabbitMQ may expire it. On a broker without policies, registering once is enough.
    async fn stay_listed(&self, connection: &dyn Connection, class: &str) -> ! {
        let mut pause = RELISTING.0;
        loop {
            match register(connection, &self.app, class).await {
                Ok(()) if !self.transport.quirks().has_policies => std::future::pending().await,
                Ok(()) => {}
                Err(error) => tracing::debug!("beat: Cannot add {} to the list of apps: {error}", self.app),
            }
            sleep(pause).await;
            pause = RELISTING.1.min(2 * pause);
        }
    }
}

/// Whether an error means that the broker is not set up for a shared schedule.
fn is_refusal(error: &Error) -> bool {
    matches!(error, Error::AccessRefused { .. } | Error::Unsupported { .. } | Error::Precondition(_))
        && !error.is_recoverable()
}

/// The duty for a Python scheduler class. It only publishes the term in `current`, through which the caller sends.
struct Lease<'a> {
    current: &'a watch::Sender<Option<Arc<Term>>>,
    backup: Rows,
}

#[async_trait]
impl Duty for Lease<'_> {
    async fn perform(&mut self, term: &Arc<Term>, stop: &Stop) -> Result<(), Error> {
        self.current.send_replace(Some(term.clone()));
        let ended = tokio::select! {
            error = term.ended() => Err(error),
            () = stop.requested() => Ok(()),
        };
        self.current.send_replace(None);
        ended
    }

    async fn stand_by(&mut self, connection: &dyn Connection, seat: &str) {
        standby::copy(&mut self.backup, connection, seat).await;
    }

    fn backup(&self) -> Rows {
        self.backup.clone()
    }
}
