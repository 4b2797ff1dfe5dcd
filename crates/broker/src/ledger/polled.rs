//! Ledgers on a broker that has atomic operations but does not track its clients. The holder renews a lease, and other
//! *candidates* poll for it. One of them is recorded as *next*, and gets the lease once it is free.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures_util::future::join_all;
use tokio::sync::watch;
use tokio::task::AbortHandle;
use tokio::time::{sleep, timeout};

use super::{Change, Ledger, Purpose, Rows};
use crate::Error;

/// How long a lease lasts after its last renewal.
pub const LEASE: Duration = Duration::from_secs(5);
/// The longest pause between two renewals. Hosted Redis bills each command.
const RENEWAL: Duration = Duration::from_secs(2);
/// How long a candidate stays next after its last attempt. It must outlast the pause between two attempts.
pub const PLACE: Duration = Duration::from_millis(1500);
/// The longest pause between two attempts for a ledger that elects a leader ([`Purpose::Election`]).
pub const STANDBY: Duration = Duration::from_millis(1200);

/// The answer to an attempt to take a lease.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Attempt {
    /// The caller holds the ledger, which has these rows.
    Taken(Rows),
    /// The caller gets it after its holder.
    Next,
    /// Another process is next.
    Queued,
}

/// One ledger in the broker, as one candidate with a unique token uses it. Each method is atomic; [`Lease`] has the rules.
#[async_trait]
pub trait Candidate: Send + Sync + 'static {
    /// Takes the lease if it is free and no other candidate is next; otherwise tries to become next.
    async fn take(&self) -> Result<Attempt, Error>;

    /// Extends the lease, and returns whether a candidate waits. Fails with [`taken_over`] unless this one holds it.
    async fn renew(&self) -> Result<bool, Error>;

    /// Makes a change. Fails with [`taken_over`] unless this candidate holds the lease.
    async fn commit(&self, change: Change) -> Result<(), Error>;

    /// Waits between two attempts of an election, for [`STANDBY`] at most.
    async fn stand_by(&self) {
        sleep(Duration::from_millis(200)).await;
    }

    /// Gives up the lease or the place in line.
    async fn leave(&self) -> Result<(), Error>;
}

/// The error of a candidate that no longer holds its lease.
pub fn taken_over() -> Error {
    Error::Lost("the lease has expired".to_owned())
}

/// Who holds a ledger and who is next, each until a time in milliseconds. An empty token is nobody.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Lease {
    /// The holder's token, and the end of its lease.
    pub holder: (String, i64),
    /// The same for the next candidate. Without it, a busy holder would take the lease back before the others poll.
    pub next: (String, i64),
}

impl Lease {
    /// See [`Candidate::take`]. The caller adds the rows.
    pub fn take(&mut self, token: &str, now: i64) -> Attempt {
        if self.next.0 != token && lasts(&self.next, now) {
            return Attempt::Queued;
        }
        if lasts(&self.holder, now) {
            self.next = (token.to_owned(), now + millis(PLACE));
            return Attempt::Next;
        }
        *self = Lease { holder: (token.to_owned(), now + millis(LEASE)), ..Lease::default() };
        Attempt::Taken(Rows::new())
    }

    /// See [`Candidate::renew`].
    pub fn renew(&mut self, token: &str, now: i64) -> Result<bool, Error> {
        self.check(token)?;
        self.holder.1 = now + millis(LEASE);
        Ok(lasts(&self.next, now))
    }

    /// Fails with [`taken_over`] if another candidate has taken the lease.
    pub fn check(&self, token: &str) -> Result<(), Error> {
        if self.holder.0 == token { Ok(()) } else { Err(taken_over()) }
    }

    /// See [`Candidate::leave`].
    pub fn leave(&mut self, token: &str) {
        for (name, _) in [&mut self.holder, &mut self.next].into_iter().filter(|(name, _)| name == token) {
            name.clear();
        }
    }
}

/// Whether a token is set and its time has not passed. A time too far ahead does not count: the clock was set back.
fn lasts((token, until): &(String, i64), now: i64) -> bool {
    !token.is_empty() && (1..=2 * millis(LEASE)).contains(&until.saturating_sub(now))
}

fn millis(time: Duration) -> i64 {
    i64::try_from(time.as_millis()).unwrap_or(i64::MAX)
}

/// Waits until the candidate holds its ledger. Calls `waiting` after each attempt that another candidate has won.
///
/// # Errors
/// Those of the broker.
pub async fn hold_or_wait(
    candidate: impl Candidate,
    purpose: Purpose,
    waiting: &(dyn Fn() + Send + Sync),
) -> Result<(Box<dyn Ledger>, Rows), Error> {
    let mut ledger =
        Polled { candidate: Arc::new(candidate), state: watch::Sender::new(Ok(false)), renewing: None };
    let rows = loop {
        let pause = match in_time(ledger.candidate.take()).await? {
            Attempt::Taken(rows) => break rows,
            Attempt::Next => Duration::from_millis(10),
            Attempt::Queued => Duration::from_millis(25),
        };
        waiting();
        match purpose {
            Purpose::Storage => sleep(pause).await,
            Purpose::Election => ledger.candidate.stand_by().await,
        }
    };
    // Processes take turns at a ledger for storage. Its holder learns by a renewal that another waits, so the first
    // renewals come sooner.
    let mut renewal = if purpose == Purpose::Storage { Duration::from_millis(200) } else { RENEWAL };
    let (candidate, state) = (ledger.candidate.clone(), ledger.state.clone());
    let renewing = tokio::spawn(async move {
        while state.borrow().is_ok() {
            sleep(renewal).await;
            renewal = RENEWAL.min(2 * renewal);
            let _ = renew(&*candidate, &state).await;
        }
    });
    ledger.renewing = Some(renewing.abort_handle());
    Ok((Box::new(ledger), rows))
}

/// Whether another candidate waits, or why the ledger is lost.
type State = watch::Sender<Result<bool, Error>>;

struct Polled {
    candidate: Arc<dyn Candidate>,
    state: State,
    renewing: Option<AbortHandle>,
}

/// Renews the lease, and records the outcome in `state`, where the first error stays for good.
async fn renew(candidate: &dyn Candidate, state: &State) -> Result<(), Error> {
    let renewed = in_time(candidate.renew()).await;
    state.send_modify(|state| *state = state.clone().and(renewed));
    state.borrow().clone().map(drop)
}

async fn in_time<T>(call: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    let late = || Error::Lost(format!("the broker has not answered for {LEASE:?}"));
    timeout(LEASE, call).await.unwrap_or_else(|_| Err(late()))
}

#[async_trait]
impl Ledger for Polled {
    async fn commit(&self, changes: Vec<Change>) -> Vec<Result<(), Error>> {
        join_all(changes.into_iter().map(|change| in_time(self.candidate.commit(change)))).await
    }

    async fn confirm(&self) -> Result<(), Error> {
        renew(&*self.candidate, &self.state).await
    }

    async fn wanted(&self) {
        let _ = self.state.subscribe().wait_for(|state| *state == Ok(true)).await;
    }

    async fn lost(&self) -> Error {
        let mut state = self.state.subscribe();
        let lost = state.wait_for(Result::is_err).await;
        lost.ok().and_then(|state| state.clone().err()).unwrap_or_else(taken_over)
    }

    async fn release(&self) {
        self.renewing.iter().for_each(AbortHandle::abort);
        let _ = in_time(self.candidate.leave()).await; // otherwise the lease expires
    }
}

impl Drop for Polled {
    fn drop(&mut self) {
        self.renewing.iter().for_each(AbortHandle::abort);
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            let candidate = self.candidate.clone();
            runtime.spawn(async move { in_time(candidate.leave()).await });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn taken() -> Attempt {
        Attempt::Taken(Rows::new())
    }

    #[test]
    fn a_lease_expires_and_then_refuses_its_old_holder() {
        let mut lease = Lease::default();
        assert_eq!((lease.take("a", 0), lease.renew("a", 1000)), (taken(), Ok(false)));
        assert_eq!((lease.take("b", 5999), lease.take("b", 6000)), (Attempt::Next, taken()));
        assert_eq!((lease.check("a"), lease.renew("a", 6001)), (Err(taken_over()), Err(taken_over())));
    }

    #[test]
    fn the_next_candidate_comes_first_while_it_polls() {
        let mut lease = Lease::default();
        assert_eq!([lease.take("a", 0), lease.take("b", 1)], [taken(), Attempt::Next]);
        assert_eq!(lease.renew("a", 2), Ok(true));
        lease.leave("a");
        assert_eq!([lease.take("c", 1500), lease.take("c", 1501)], [Attempt::Queued, taken()]);
    }

    #[test]
    fn a_clock_that_was_set_back_blocks_nobody() {
        let mut lease = Lease::default();
        assert_eq!([lease.take("a", 3_600_000), lease.take("b", 0)], [taken(), taken()]);
    }
}
