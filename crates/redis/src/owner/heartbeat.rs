//! Sends the heartbeats of an *owner* (a connection that holds leases), and reports owners whose heartbeats have
//! stopped to the *reaper*, which requeues their messages. This task does nothing else, so nothing delays a heartbeat.
//!
//! | term | meaning |
//! |---|---|
//! | late owner | one whose last heartbeat is so old that it may be dead at the next one; `verdict.rs` decides |
//! | verdict | which of the late owners are dead. The *watch* is how long this owner has seen them without a gap. |
//! | look | a search for late owners, which a heartbeat does on the side |
//! | claim | the time until which nobody takes this owner for dead, so that its worker may start tasks |
//! | place | the machine or pod of a process; an owner that is known to have ended there is dead at once |
//! | doze | a long pause of an idle worker, whose heartbeat is dated ahead (`pulse.rs`) |
//!
//! A Redis that answers nothing gets no further heartbeat, and one that answers slowly is not asked for late owners.

use std::pin::pin;
use std::sync::Weak;
use std::time::Duration;

use celeriac_broker::Error;
use futures_util::stream::{FuturesUnordered, StreamExt};
use redis::Value;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until};

use super::verdict::{Silence, Verdict, Watch};
use crate::connection_state::{CLAIM, ConnectionState};
use crate::error::is_temporary;
use crate::owner_name;
use crate::pulse::{IDLE_INTERVAL, INTERVAL};

/// What a heartbeat does besides renewing (`heartbeat.lua`).
#[derive(Clone, Copy, Default)]
pub(super) struct Request {
    pub is_first: bool,
    pub look: Look,
    /// The position among the late owners at which the last sample ended, and the next one begins.
    pub offset: u64,
    /// The doze that the owner asks for. Redis grants it only while no lease exists and no owner is late.
    pub doze: Option<Duration>,
}

/// Which late owners a heartbeat returns, if there are more than a few.
#[derive(Clone, Copy, Default, PartialEq)]
pub(super) enum Look {
    #[default]
    None,
    /// A sample.
    Some,
    /// A sample of more names, when it is likely that one is dead.
    Many,
    /// All of them. Only the owner that holds the lock for reaping asks for this.
    All,
}

pub(super) struct Answer {
    /// False if this owner was late itself.
    is_on_time: bool,
    dozes: bool,
    offset: u64,
    has_more: bool,
    pub late: Vec<Silence>,
}

/// What the reaper learns of each answered heartbeat.
pub(super) struct Report {
    pub verdict: Verdict,
    /// Whether more owners are late than the sample has, on which the verdict rests.
    pub has_more: bool,
    pub watch: Watch,
    pub dozes: bool,
}

/// # Errors
/// [`Error::Lost`] also when others have reaped this owner; only the first heartbeat registers one.
pub(super) async fn send(connection: &ConnectionState, request: Request) -> Result<Answer, Error> {
    let (client, asked) = (&connection.client, Instant::now());
    let look = match request.look {
        Look::None => "none",
        Look::Some => "some",
        Look::Many => "many",
        Look::All => "all",
    };
    // Only a doze needs the key of the leases. It is left out otherwise, since a client's ACL may forbid it.
    let mut keys = request.doze.iter().map(|_| client.keys.unacked_index()).collect();
    let call = client.call_with(&client.scripts.heartbeat, &mut keys, |call| {
        call.arg(&connection.owner).arg(u8::from(request.is_first)).arg(look);
        call.arg(connection.place.as_deref().unwrap_or_default()).arg(request.offset);
        call.arg(request.doze.unwrap_or_default().as_millis().to_string())
    });
    let answer = call.await?;
    if answer == Value::Nil {
        return Err(connection.reaped());
    }
    connection.confirm_claim(asked);
    let (is_on_time, dozes, offset, has_more, late) = redis::from_redis_value(answer).unwrap_or_default();
    Ok(Answer { is_on_time, dozes, offset, has_more, late })
}

pub(super) async fn run(connection: Weak<ConnectionState>, reports: mpsc::Sender<Report>) {
    let mut heart = Heart::new();
    while heart.rest(&connection).await.is_some() {
        let Some(connection) = connection.upgrade() else { return };
        match heart.beat(&connection).await {
            // A busy reaper gets the next report.
            Ok(report) => drop(reports.try_send(report)),
            Err(error) if is_temporary(&error) => {
                tracing::warn!("Cannot send a heartbeat to Redis, trying again: {error}");
            }
            // The heartbeat has hit `socket_timeout`, so heartbeats pause until Redis answers again. Ending the
            // connection is left to the health check, or to a call that somebody waits for.
            Err(_) if heart.is_slow => {
                heart.watch = Watch::default();
                while !connection.client.socket().has_heard_since(heart.asked) {
                    sleep(INTERVAL).await;
                }
            }
            Err(error) => return connection.lose(error),
        }
    }
}

/// What an owner remembers of its last heartbeat.
struct Heart {
    asked: Instant,
    /// Whether the answer has taken `INTERVAL` or longer.
    is_slow: bool,
    /// Another owner is dead or about to be, so heartbeats come more often and look further.
    is_urgent: bool,
    /// The length of the doze that this heartbeat has begun.
    doze: Option<Duration>,
    offset: u64,
    watch: Watch,
}

impl Heart {
    fn new() -> Self {
        let (asked, watch) = (Instant::now(), Watch::default());
        // The first look comes soon, since the predecessor of this process may have crashed.
        Heart { asked, is_slow: false, is_urgent: true, doze: None, offset: 0, watch }
    }

    /// Waits until the next heartbeat is due. `None` when the connection is gone.
    async fn rest(&mut self, connection: &Weak<ConnectionState>) -> Option<()> {
        loop {
            let (pulse, pause) = {
                let connection = connection.upgrade()?;
                // A fetch ("stir") ends the doze. The claim no longer extends to its end, and watching begins anew.
                if self.doze.take_if(|_| connection.pulse.is_stirred()).is_some() {
                    connection.claim.shorten(Instant::now() + CLAIM);
                    self.watch = Watch::default();
                }
                let is_quick = self.is_urgent || connection.sessions.is_any_busy();
                let pause = self.doze.unwrap_or(if is_quick { INTERVAL } else { IDLE_INTERVAL });
                (connection.pulse.clone(), pause)
            };
            if self.asked.elapsed() >= pause {
                return Some(());
            }
            tokio::select! {
                () = sleep_until(self.asked + pause) => {}
                () = pulse.quickened.notified(), if pause > INTERVAL => {}
            }
        }
    }

    async fn beat(&mut self, connection: &ConnectionState) -> Result<Report, Error> {
        let look = match self.is_slow {
            true => Look::None,
            false if self.is_urgent => Look::Many,
            false => Look::Some,
        };
        // `begin_beat` offers a doze if nothing was fetched since the last heartbeat. A slow or urgent one declines.
        let doze = connection.pulse.begin_beat().filter(|_| look == Look::Some);
        if self.doze.take().is_some() {
            // Redis may have stalled unnoticed during the doze, so watching begins anew.
            self.watch = Watch::default();
        }
        self.asked = Instant::now();
        let answer =
            send_until_answered(connection, Request { is_first: false, look, offset: self.offset, doze })
                .await;
        let was_slow = std::mem::replace(&mut self.is_slow, self.asked.elapsed() >= INTERVAL);
        let Answer { is_on_time, dozes, offset, has_more, late } = answer?;
        // After a slow answer, the claim also grows by the latency. Else a slow Redis confirms only expired claims.
        if was_slow {
            connection.confirm_claim_again(self.asked);
        }
        (self.offset, self.doze) = (offset, doze.filter(|_| dozes));
        if let Some(doze) = self.doze {
            connection.confirm_claim(self.asked + doze);
        }
        // Whatever has delayed this heartbeat may have delayed those of others, so only a timely one judges them.
        let verdict = if !is_on_time {
            self.watch = Watch::default();
            Verdict::default()
        } else if look == Look::None || self.is_slow {
            Verdict::default()
        } else {
            let place = late.first().and_then(|_| owner_name::place());
            self.watch.judge(late, place.as_deref(), self.asked, Instant::now())
        };
        self.is_urgent = verdict.is_urgent;
        Ok(Report { verdict, has_more, watch: self.watch, dozes })
    }
}

/// Sends a heartbeat and returns its answer. That may be stuck behind a large message, so further heartbeats are sent
/// for as long as bytes keep arriving.
async fn send_until_answered(connection: &ConnectionState, request: Request) -> Result<Answer, Error> {
    let (mut first, mut sent) = (pin!(send(connection, request)), Instant::now());
    let (mut further, mut is_alone) = (FuturesUnordered::new(), true);
    loop {
        tokio::select! {
            biased;
            // A further heartbeat overwrites the time that the first one dated ahead, and so cancels the doze.
            answer = &mut first => return answer.map(|answer| Answer { dozes: answer.dozes && is_alone, ..answer }),
            Some(_) = further.next() => {}
            () = sleep(INTERVAL) => if connection.client.socket().has_heard_since(sent) {
                (sent, is_alone) = (Instant::now(), false);
                further.push(send(connection, Request::default()));
            },
        }
    }
}
