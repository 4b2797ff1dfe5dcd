//! Answers an [`Exchange`], a client's request to the limit store, in one transaction. [`Step::answer`] goes through
//! its fields in their order. `redis/exchange.lua` has the same steps.
//!
//! | term | meaning |
//! |---|---|
//! | offer, entry | a task's message that a worker hands in, and that message while it is stored |
//! | source, rule | a queue with the name of a task, and its concurrency limit and interval between starts |
//! | want | a source that the client runs, with the number of entries that it takes |
//! | hold | a permit, with what has become of its entry |
//! | to place a lane | to work out again which entry is next in it, and its *turn* among the lanes that may start |
//! | `place(lane, keeps_turn)` | with `false`, after a start, the lane goes behind all others |
//! | verdict | here, the answer to an offer: it is stored, or another task has its unique key |
//! | client, sender | a worker that uses the store, and the one that has sent this request |
//! | to charge, to refund | to count a start against a rate limit, and to take that back |

use std::collections::HashSet;

use rusqlite::{Connection, Result, TransactionBehavior, params};

use super::lanes::{Lanes, Next, Ready};
use super::list::backlogs;
use super::permits::{Entry, Step};
use super::schema::{Clock, Statements};
use super::sources;
use super::unique::{Locks, runner_of};
use crate::exchange::{CONSTANTS, Exchange, Hold, HoldState, Offer, Reply, Taken, Verdict, Want};
use crate::store::backend::Sender;

/// `wall` is the system's clock. It is read under SQLite's write lock, so that the times of all processes are in order.
pub(super) fn run(
    connection: &mut Connection,
    wall: &dyn Fn() -> f64,
    sender: &Sender,
    mut request: Exchange,
) -> Result<Reply> {
    let db = connection.transaction_with_behavior(TransactionBehavior::Immediate)?;
    let clock = Clock::read(&db, wall())?;
    let lanes = Lanes { db: &db, now: clock.now, serial: clock.serial.into() };
    sources::make_own(&db, &mut request)?; // tags its sources and keys, since brokers may share the store
    sources::note_service(&db, &clock, &request)?; // records which sources still have a worker
    let locks = Locks { db: &db, clock: &clock, client: &sender.id };
    let mut step = Step { db: &db, lanes, locks, now: clock.now, sender, reply: Reply::default() };
    step.renew(&clock)?;
    step.answer(request)?;
    step.forget()?;
    let Step { lanes, mut reply, .. } = step;
    reply.clients = db.value("SELECT count(*) FROM celeriac_limit_client", [])?.unwrap_or(0);
    reply.backlogs = backlogs(&db)?;
    for backlog in &mut reply.backlogs {
        backlog.due_in = lanes.due_in(&String::from(backlog.source.clone()))?;
    }
    let sql = "UPDATE celeriac_limit_clock SET wall = ?1, time = ?2, lease = ?3, serial = ?4";
    db.change(sql, params![clock.wall, clock.now, clock.lease, lanes.serial.get()])?;
    db.commit()?;
    Ok(reply)
}

impl Step<'_> {
    /// Renews the sender's lease, and removes the clients whose leases have ended. `lease` is the time on the clock
    /// for leases, which nearly stands still during an outage. A client's `lease` is its deadline on that clock.
    fn renew(&mut self, &Clock { lease, wall, .. }: &Clock) -> Result<()> {
        let Sender { id, hostname, .. } = self.sender;
        // The store has lost data if it is behind the lease that it last gave the sender.
        let stored = self.db.value("SELECT lease FROM celeriac_limit_client WHERE id = ?1", [id])?;
        if stored.or(Some(lease)) < self.sender.lease {
            // `lost` is the time of the last loss. Losses that are noticed within `one_loss` seconds count as one.
            let sql = "UPDATE celeriac_limit_state SET lost = ?1 WHERE coalesce(abs(lost - ?1) > ?2, 1)";
            self.db.change(sql, [wall, CONSTANTS.one_loss])?;
        }
        self.reply.lost_at = self.db.value("SELECT lost FROM celeriac_limit_state", [])?;
        self.reply.lease = Some(lease + CONSTANTS.lease);
        let sql = "INSERT OR REPLACE INTO celeriac_limit_client VALUES (?1, ?2, ?3)";
        self.db.change(sql, params![id, hostname, lease + CONSTANTS.lease])?;
        let dead = self
            .db
            .all("SELECT id FROM celeriac_limit_client WHERE lease <= ?1", [lease], |row| row.get(0))?;
        dead.iter().try_for_each(|client: &String| self.dismiss(client))
    }

    fn answer(&mut self, mut request: Exchange) -> Result<()> {
        // A complete request lists all permits of the client. Any others went out in a reply that was lost.
        if request.is_complete {
            self.reply.brokers = sources::brokers(self.db, request.brokers.first())?;
            let listed: HashSet<_> = request.holds.iter().map(|hold| &hold.permit).collect();
            for hold in self.holds(&self.sender.id)?.into_iter().filter(|hold| !listed.contains(&hold.permit))
            {
                self.release(&Hold { state: HoldState::Returned, ..hold })?;
            }
        }
        request.holds.iter().try_for_each(|hold| self.report(hold))?;
        // A retry keeps its unique key while its worker has it. `term` rises when the worker gives its retries up.
        self.locks.note_retries(&request.retries, request.term.cast_signed())?;
        request.wants.iter().try_for_each(|want| self.declare(want))?;
        self.lanes.review()?; // places the lanes whose time for that has come
        for offer in &request.offers {
            let verdict = self.store(offer, &request.brokers)?;
            self.reply.verdicts.push(verdict);
        }
        let mut placed = HashSet::new();
        for lane in request.offers.iter().map(|offer| &offer.keys.lane).filter(|lane| placed.insert(*lane)) {
            self.lanes.place(lane, /* keeps_turn */ true)?;
        }
        while self.reply.taken.len() < request.room && self.take_next(&mut request.wants)? {}
        // These entries are taken whatever their limits are.
        for id in &request.seizes {
            if let Some(entry) = self.entry(id)?.filter(|entry| entry.permit.is_none()) {
                self.take(&entry)?;
            }
        }
        for unique in &request.frees {
            self.locks.free(unique)?;
            self.lanes.place(unique, true)?;
        }
        if request.leaves { self.dismiss(&self.sender.id) } else { Ok(()) }
    }

    fn is_known(&self, id: &str) -> Result<bool> {
        let sql = "SELECT 1 FROM celeriac_limit_stored WHERE id = ?1 UNION ALL SELECT 1 FROM celeriac_limit_entry WHERE id = ?1";
        self.db.exists(sql, [id])
    }

    /// Gives the sender a new permit for an entry, and adds the entry to the reply.
    fn take(&mut self, entry: &Entry) -> Result<()> {
        let permit = format!("{}:{}:{}", self.sender.id, self.sender.number, self.reply.taken.len());
        let hold =
            Hold { permit, entry: entry.id.clone(), lane: entry.lane.clone(), state: HoldState::Taken };
        self.grant(&hold, Some(entry))?;
        let message: Option<Vec<u8>> =
            self.db.value("SELECT message FROM celeriac_limit_entry WHERE id = ?1", [&entry.id])?;
        let (source, message) = (entry.source.clone().into(), message.unwrap_or_default().into());
        self.reply.taken.push(Taken {
            hold,
            source,
            is_redelivered: entry.is_redelivered,
            waited: self.now - entry.since + entry.age,
            revoked: None,
            origin: None,
            message,
        });
        Ok(())
    }

    /// Sets the rule of a source, unless another living client has set it.
    fn declare(&self, want: &Want) -> Result<()> {
        let sql = "INSERT INTO celeriac_limit_source (name, concurrency, interval, owner) VALUES (?1, ?2, ?3, ?4)
                   ON CONFLICT (name) DO UPDATE SET concurrency = ?2, interval = ?3, owner = ?4
                   WHERE (concurrency, interval) != (?2, ?3) AND (owner = ?4 OR owner NOT IN (SELECT id FROM celeriac_limit_client))
                   RETURNING waiting";
        let (name, rule) = (String::from(want.source.clone()), want.rule);
        let params = params![name, rule.concurrency, rule.interval.cast_signed(), self.sender.id];
        // The rule has changed while entries wait, so they may be able to start now.
        if self.db.value::<i64>(sql, params)? > Some(0) {
            self.db.change(
                "UPDATE celeriac_limit_ready SET due = ?2 WHERE source = ?1",
                params![name, self.now],
            )?;
            let lanes = self.db.all("SELECT name FROM celeriac_limit_lane", [], |row| row.get(0))?;
            lanes.iter().try_for_each(|lane: &String| self.lanes.place(lane, true))?;
        }
        Ok(())
    }

    /// Stores an offer, unless it is stored already or another task has its unique key. A twin is an offer whose
    /// message id is known. Unless redelivered, it was sent twice, and is stored under its delivery's id.
    fn store(&self, offer: &Offer, brokers: &[String]) -> Result<Verdict> {
        let (Offer { task_id, keys, .. }, is_twin) = (offer, self.is_known(&offer.id)?);
        if (is_twin && offer.is_redelivered) || self.is_known(&offer.delivery)? {
            return Ok(Verdict::Stored);
        }
        let id = if is_twin { &offer.delivery } else { &offer.id };
        let expires = offer.expires_in.map(|seconds| self.now + seconds);
        if !keys.unique.is_empty() {
            if let Some(verdict) = self.locks.judge(offer)? {
                return Ok(verdict);
            }
            self.locks.lock(offer, id, expires)?;
        }
        let (source, position) =
            (String::from(offer.source.clone()), self.lanes.next_place(offer.rank.into()));
        self.db.change(
            "INSERT INTO celeriac_limit_entry (id, task_id, source, lane, position, rate, until_started, expires, since, message,
                                               age, unique_key, period)
             VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, nullif(?, ''), nullif(?, 0))",
            params![id, task_id, source, keys.lane, position, keys.rate, keys.until_started, expires, self.now, &offer.message[..],
                    offer.age, keys.unique, keys.period],
        )?;
        self.remember(id)?;
        self.remember(&offer.delivery)?;
        sources::claim(self.db, &source, brokers)?; // assigns a new source to the sender's broker
        self.lanes.count(&source, &keys.lane, /* waiting */ 1, /* running */ 0)?;
        Ok(Verdict::Stored)
    }

    /// Takes the entry whose turn it is among the wanted sources. Returns whether to go on.
    fn take_next(&mut self, wants: &mut [Want]) -> Result<bool> {
        let mut ready = Vec::new();
        for want in wants.iter_mut().filter(|want| want.count > 0) {
            if let Next::Now(first) = self.lanes.first(&String::from(want.source.clone()))? {
                ready.push((first, want));
            }
        }
        let Some((Ready { lane, due, .. }, want)) = ready.into_iter().min_by_key(|(first, _)| first.turn)
        else {
            return Ok(false);
        };
        let sql = "SELECT id FROM celeriac_limit_entry WHERE lane = ?1 AND permit IS NULL ORDER BY position LIMIT 1";
        let Some(entry) = self.entry(&self.db.value::<String>(sql, [lane])?.unwrap_or_default())? else {
            return Ok(false);
        };
        let Entry { id, source, lane, rate, unique, since, .. } = &entry;
        if lane.starts_with("unique:") || *source != String::from(want.source.clone()) {
            // The turn is out of date: no entry starts from a unique key's lane, or another source is first now.
            self.lanes.place(lane, true)?;
        } else if let Some(unique) = unique
            && runner_of(self.db, unique)?.is_some()
        {
            // Another task with this unique key still runs, so the entry waits in the lane of that key.
            self.lanes.shift(id, source, lane, unique)?;
            self.lanes.place(unique, true)?;
            self.lanes.place(lane, false)?;
        } else {
            want.count -= 1;
            // The charge comes before `take`, which places the lane, because it decides which entry can start next.
            // A late start counts from when it was due, at most `catch_up` ago, so that the next ones can catch up.
            self.lanes.charge(id, source, rate, due.max(self.now - CONSTANTS.catch_up).max(*since))?;
            self.take(&entry)?;
            self.lanes.look_again(source, rate, self.now)?; // has this rate key checked again at once
        }
        Ok(true)
    }

    /// Deletes what has no effect any more. `schema.rs` describes the tables, and `kept` is when a row expires.
    fn forget(&self) -> Result<()> {
        let (db, (seconds, count)) = (self.db, CONSTANTS.memory);
        db.change("DELETE FROM celeriac_limit_ready WHERE source IN (SELECT name FROM celeriac_limit_source WHERE waiting = 0)", [])?;
        db.change("DELETE FROM celeriac_limit_source WHERE waiting + running = 0", [])?;
        db.change("DELETE FROM celeriac_limit_stored WHERE at <= ?1", [self.now - seconds])?;
        db.change("DELETE FROM celeriac_limit_stored WHERE seq <= (SELECT max(seq) FROM celeriac_limit_stored) - ?1", [count])?;
        db.change("DELETE FROM celeriac_limit_rate WHERE kept <= ?1", [self.now])?;
        db.change("DELETE FROM celeriac_limit_start WHERE kept <= ?1", [self.now])?;
        db.change("DELETE FROM celeriac_limit_memo WHERE kept <= ?1", [self.now])?;
        db.change("DELETE FROM celeriac_limit_held WHERE kept <= ?1", [self.now])?;
        let sql = "DELETE FROM celeriac_limit_lock WHERE entry IS NULL AND kept <= ?1";
        db.change(sql, [self.now - CONSTANTS.lock_lifetime]).map(drop)
    }
}
