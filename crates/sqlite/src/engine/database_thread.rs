//! The thread that owns a connection's SQLite file. Each round has three steps:
//!
//! 1. `collect` takes the waiting jobs, and sleeps while there is nothing to do.
//! 2. `run_jobs` runs them in one transaction, which also fetches messages for sessions with free places.
//! 3. `sweep`, when it is due, requeues the messages of dead processes and deletes what has expired.
//!
//! A *job* is a caller's closure. A *session* consumes queues under one prefetch limit. An *owner* is a connection that
//! holds leases on messages; its lock file shows that its process lives. An *effect* changes memory after the commit.
//! The *sleeper* waits for a command or a change of the file. Where it polls, `note_activity` shortens its pauses.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, TryRecvError};
use std::time::{Duration, Instant};

use celeriac_broker::{Error, Event};
use rusqlite::Connection;

use super::job::{Command, Job};
use crate::database_file::{DatabaseFile, Synchronous};
use crate::owner::Owner;
use crate::schema;
use crate::session_state::{Session, Sessions};
use crate::store::{self, Effect, Transaction};
use crate::transaction_error::{TransactionError, is_busy, storage};
use crate::wake::{Sleeper, Waker};

/// The largest number of jobs in one transaction.
const BATCH: usize = 512;

/// How often to look for dead owners while there are sessions.
const SWEEP: Duration = Duration::from_secs(1);

pub(super) struct DatabaseThread {
    db: Connection,
    path: PathBuf,
    synchronous: Synchronous,
    /// Whether the last transaction had a persistent message, for which a commit may wait for the disk.
    was_persistent: bool,
    owner: Owner,
    commands: Receiver<Command>,
    sleeper: Sleeper,
    sessions: Sessions,
    /// Whether there may be messages for a session, or free places for messages.
    may_have_messages: bool,
    /// SQLite changes this number when another connection commits.
    data_version: i64,
    /// When to look for dead owners and expired messages next. Without sessions, this is set only when
    /// something will expire.
    next_sweep: Option<Instant>,
}

impl DatabaseThread {
    pub(super) fn open(
        file: &DatabaseFile,
        commands: Receiver<Command>,
    ) -> Result<(Self, Arc<Waker>), String> {
        let path = std::path::absolute(&file.path).map_err(|error| error.to_string())?;
        if let Some(folder) = path.parent().filter(|folder| !folder.is_dir()) {
            return Err(format!("the directory {} does not exist", folder.display()));
        }
        let db = schema::open(&path, file.synchronous).map_err(|error| error.to_string())?;
        let lock = |error| format!("cannot create a lock file next to it: {error}");
        let owner = Owner::new(&path).map_err(lock)?;
        let (waker, sleeper) =
            Sleeper::new(&path).map_err(|error| format!("cannot watch it for changes: {error}"))?;
        let mut thread = DatabaseThread {
            db,
            path,
            synchronous: file.synchronous,
            was_persistent: false,
            owner,
            commands,
            sleeper,
            sessions: Sessions::default(),
            may_have_messages: false,
            data_version: 0,
            next_sweep: None,
        };
        thread.transact(&mut [], |tx| tx.register()).map_err(|error| error.to_string())?;
        Ok((thread, waker))
    }

    /// Runs until the connection is closed or the database fails for good. Returns the reason.
    pub(super) fn run(mut self) -> Error {
        let reason = loop {
            match self.step() {
                Ok(true) => {}
                Ok(false) => break Error::Lost("closed by the client".to_owned()),
                Err(error) => {
                    tracing::error!(%error, file = %self.path.display(), "the embedded broker failed");
                    for session in std::mem::take(&mut self.sessions).into_values() {
                        session.send(Event::Lost(error.clone()));
                    }
                    break error;
                }
            }
        };
        self.release();
        reason
    }

    /// Requeues everything that this connection holds. If that fails, the next sweep of another connection
    /// does it.
    pub(super) fn release(mut self) {
        let owner = self.owner.id;
        if let Err(error) = self.transact(&mut [], |tx| tx.remove_owner(owner).map(drop)) {
            tracing::warn!(%error, "cannot requeue messages; other processes will recover them");
        }
    }

    /// One round. Returns false when the connection is closed.
    fn step(&mut self) -> Result<bool, Error> {
        let (jobs, go_on) = self.collect();
        self.run_jobs(jobs)?;
        if go_on && self.sweep_is_due() {
            self.sweep()?;
        }
        Ok(go_on)
    }

    /// Returns the waiting jobs, and whether the connection stays open. Sleeps if there is nothing to do at all.
    fn collect(&mut self) -> (Vec<Box<dyn Job>>, bool) {
        let mut jobs = Vec::new();
        let mut has_announced_sleep = false;
        while jobs.len() < BATCH {
            match self.commands.try_recv() {
                Ok(Command::Job(job)) => jobs.push(job),
                Ok(Command::Open { id, session }) => {
                    self.sessions.insert(id, *session);
                    self.sweep_within(SWEEP);
                }
                // The next three: exempt from the prefetch count, let tasks overtake countdowns, pause fetching.
                Ok(Command::Exempt { id, changes }) => self.with_session(id, |state| state.exempt(changes)),
                Ok(Command::PassCountdowns { id }) => {
                    self.with_session(id, |state| state.passes_countdowns = true)
                }
                Ok(Command::StandBack { id, is_on }) => {
                    self.with_session(id, |state| state.stands_back = is_on)
                }
                Ok(Command::Stop) | Err(TryRecvError::Disconnected) => return (jobs, false),
                Err(TryRecvError::Empty)
                    if !jobs.is_empty() || self.may_have_messages || self.sweep_is_due() =>
                {
                    break;
                }
                // A command that is sent before the announcement wakes nobody, so the channel is checked once more.
                Err(TryRecvError::Empty) if !has_announced_sleep => {
                    has_announced_sleep = true;
                    self.sleeper.announce_sleep();
                }
                Err(TryRecvError::Empty) => {
                    has_announced_sleep = false;
                    let wants_messages = self.sessions.values().any(Session::has_room);
                    let timeout = self.next_sweep.map(|at| at.saturating_duration_since(Instant::now()));
                    self.sleeper.sleep(wants_messages, timeout);
                    self.notice_changes();
                }
            }
        }
        if !jobs.is_empty() {
            self.sleeper.note_activity();
        }
        (jobs, true)
    }

    fn sweep_is_due(&self) -> bool {
        self.next_sweep.is_some_and(|at| at <= Instant::now())
    }

    fn sweep_within(&mut self, wait: Duration) {
        let at = Instant::now() + wait.min(SWEEP);
        self.next_sweep = Some(self.next_sweep.map_or(at, |next| next.min(at)));
    }

    /// Checks whether other connections have committed something.
    fn notice_changes(&mut self) {
        // Discard first: a change after this line wakes the thread again.
        self.sleeper.discard_changes();
        let version = self.db.prepare_cached("PRAGMA data_version");
        let version = version.and_then(|mut statement| statement.query_row([], |row| row.get(0)));
        // If the file cannot be read, the next operation reports that.
        let version = version.unwrap_or(-1);
        if version != self.data_version {
            self.data_version = version;
            self.may_have_messages = true;
            self.sleeper.note_activity();
        }
    }

    fn run_jobs(&mut self, mut jobs: Vec<Box<dyn Job>>) -> Result<(), Error> {
        if jobs.is_empty() && !(self.may_have_messages && self.has_work()?) {
            self.may_have_messages = false;
            return Ok(());
        }
        let fetches = std::mem::take(&mut self.may_have_messages);
        let fetch = |tx: &mut Transaction<'_>| if fetches { tx.fetch() } else { Ok(()) };
        match self.transact(&mut jobs, fetch) {
            Ok(()) => finish(jobs, &Ok(())),
            Err(error) if jobs.is_empty() => self.tolerate_lock(&error)?,
            Err(error) if is_busy(&error) => {
                finish(jobs, &Err(storage(&error)));
                self.may_have_messages = fetches;
            }
            Err(_) => {
                // One job may have caused the failure, so each runs again in a transaction of its own.
                for job in jobs {
                    let mut alone = [job];
                    let result = self.transact(&mut alone, |_| Ok(())).map_err(|error| storage(&error));
                    finish(alone, &result);
                }
                self.may_have_messages = fetches;
            }
        }
        Ok(())
    }

    /// Handles the error of an operation that no caller waits for. If the file is only locked, the next round
    /// tries again; any other error ends the connection.
    fn tolerate_lock(&mut self, error: &rusqlite::Error) -> Result<(), Error> {
        self.may_have_messages = true;
        if is_busy(error) { Ok(()) } else { Err(storage(error)) }
    }

    /// Runs the jobs and `then` in one transaction, and applies its effects after the commit.
    fn transact(
        &mut self,
        jobs: &mut [Box<dyn Job>],
        then: impl FnOnce(&mut Transaction<'_>) -> Result<(), TransactionError>,
    ) -> rusqlite::Result<()> {
        let is_persistent = jobs.iter().any(|job| job.is_persistent());
        if is_persistent != self.was_persistent {
            self.db.execute_batch(self.synchronous.pragma(is_persistent))?;
            self.was_persistent = is_persistent;
        }
        self.db.prepare_cached("BEGIN IMMEDIATE")?.execute([])?;
        let mut tx = Transaction::new(&self.db, &self.path, self.owner.id, &self.sessions);
        let result =
            jobs.iter_mut().try_for_each(|job| job.run(&mut tx)).and_then(|()| match then(&mut tx) {
                Err(TransactionError::Database(error)) => Err(error),
                Err(TransactionError::Refused(_)) | Ok(()) => Ok(()),
            });
        let effects = tx.effects;
        let result = result.and_then(|()| self.db.prepare_cached("COMMIT")?.execute([]));
        if let Err(error) = result {
            // SQLite may have rolled it back already, for example because the disk is full.
            if !self.db.is_autocommit() {
                self.db.execute_batch("ROLLBACK")?;
            }
            return Err(error);
        }
        for effect in effects {
            self.apply(effect);
        }
        Ok(())
    }

    fn apply(&mut self, effect: Effect) {
        match effect {
            Effect::Ready => self.may_have_messages = true,
            Effect::Due(at) => {
                let wait = u64::try_from(at.saturating_sub(store::now())).unwrap_or(0);
                self.sweep_within(Duration::from_millis(wait));
            }
            Effect::Subscribed { session, source } => {
                self.with_session(session, |state| state.subscribed(source))
            }
            Effect::Unsubscribed { session, queue_id } => {
                self.with_session(session, |state| state.unsubscribed(queue_id));
            }
            Effect::Cancelled { session, queue_id } => {
                self.with_session(session, |state| state.cancelled(queue_id));
            }
            Effect::Prefetch { session, prefetch } => {
                self.with_session(session, |state| state.prefetch = prefetch);
            }
            Effect::Settled { session, tags } => self.with_session(session, |state| state.settled(&tags)),
            Effect::Fetched { session, source, messages } => {
                if let Some(state) = self.sessions.get_mut(&session) {
                    state.deliver(&source, messages);
                }
            }
            Effect::Closed { session } => drop(self.sessions.remove(&session)),
        }
    }

    /// Changes a session. It may have free places after that.
    fn with_session(&mut self, id: u64, change: impl FnOnce(&mut Session)) {
        if let Some(session) = self.sessions.get_mut(&id) {
            change(session);
            self.may_have_messages = true;
        }
    }

    /// Whether a fetch would find anything, by a read that takes no write lock.
    fn has_work(&self) -> Result<bool, Error> {
        let tx = Transaction::new(&self.db, &self.path, self.owner.id, &self.sessions);
        match tx.has_work() {
            Ok(answer) => Ok(answer),
            Err(TransactionError::Database(error)) if is_busy(&error) => Ok(true),
            Err(TransactionError::Database(error)) => Err(storage(&error)),
            Err(TransactionError::Refused(error)) => Err(error),
        }
    }

    /// Takes back what dead owners hold, and deletes what has expired. It writes only if there is something
    /// to do.
    fn sweep(&mut self) -> Result<(), Error> {
        self.next_sweep = None;
        if !self.sessions.is_empty() {
            self.sweep_within(SWEEP);
        }
        self.notice_changes();
        // A session that holds its most countdowns leaves those after its `horizon` queued. One may be due now.
        self.may_have_messages |= self.sessions.values().any(|session| session.horizon().is_some());
        let tx = Transaction::new(&self.db, &self.path, self.owner.id, &self.sessions);
        let state = tx.check_registered().and_then(|()| Ok((tx.dead_owners()?, tx.next_expiry()?)));
        let (dead, expiry) = match state {
            Ok(state) => state,
            Err(TransactionError::Database(error)) if is_busy(&error) => return Ok(()),
            Err(TransactionError::Database(error)) => return Err(storage(&error)),
            Err(TransactionError::Refused(error)) => return Err(error),
        };
        if dead.is_empty() && expiry.is_none_or(|at| at > store::now()) {
            if let Some(at) = expiry {
                self.apply(Effect::Due(at));
            }
            return Ok(());
        }
        let result = self.transact(&mut [], |tx| {
            tx.reap()?; // removes the dead owners, and requeues their messages
            tx.expire_messages()?;
            tx.expire_queues()
        });
        result.or_else(|error| self.tolerate_lock(&error))
    }
}

fn finish(jobs: impl IntoIterator<Item = Box<dyn Job>>, result: &Result<(), Error>) {
    for job in jobs {
        job.finish(result.clone());
    }
}
