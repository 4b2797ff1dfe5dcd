//! Follows what the children do: which jobs have started, how they ended, and what is lost with a child. A *job* is a
//! request as a child gets it, a *token* is its number, and an *answer* is the outcome that the child reports.
//! `State::started` acknowledges an early task: `at_once`, or else in a batch with others.

use std::sync::Arc;
use std::time::{Duration, Instant};

use celeriac_broker::commit::End;
use celeriac_worker::ExecutorContext;

use super::interrupt::Interrupts;
use super::interrupt::cancel::Cancellation;
use super::job::{ChildId, Token};
use super::kind::Kind;
use super::main_settler::MainSettler;
use super::requests::HeldRequest;
use super::scheduler::Ended;
use super::state::State;
use super::unfinished::Unfinished;
use super::{exit_status, settle};
use crate::host::{Answer, AnswerState, Child, Received, Reply, Sends, Stage};

/// Updates the state by what a child says, shows on its page, and leaves behind.
#[derive(Clone)]
pub(super) struct ChildTracker {
    pub kind: Kind,
    pub parts: Arc<ExecutorContext>,
    pub settler: Arc<MainSettler>,
    pub interrupts: Arc<Interrupts>,
    pub cancellation: Arc<Cancellation>,
}

impl ChildTracker {
    pub(super) fn message(&self, state: &mut State, id: ChildId, message: Received) {
        match message {
            Received::Up => state.scheduler.children.started(id, Instant::now()),
            Received::Done(replies) => {
                replies.into_iter().for_each(|reply| self.answered(state, id, reply));
            }
            Received::Bye(_) => {
                state.take_back(id);
                state.scheduler.says_goodbye(id); // the child exits, so it gets no more jobs
            }
            // A child that runs one job at a time waits with this early task until its acknowledgement is sent, and is
            // then told to continue. A short job in a burst does not wait (`may_await_ack`).
            Received::Began { token, .. } if !self.kind.is_shared() => {
                state.started(id, token, /* at_once */ true);
                if !state.scheduler.may_await_ack(id, token) {
                    return;
                }
                let sent = state.requests.get(token).map(|held| held.request.until_ack_is_sent());
                let child = state.processes.get(id).cloned();
                tokio::spawn(async move {
                    if let Some(sent) = sent {
                        sent.await;
                    }
                    child.inspect(|child| child.set_unacknowledged(None));
                });
            }
            // Threads and coroutines report each start, because the page can show only one job.
            Received::Began { token, since } => {
                state.processes.began(id, token, since);
                state.started(id, token, /* at_once */ true);
            }
            // The task is about to send its retry, so it needs no verdict if this worker dies.
            Received::Retries(task_id, eta) => {
                let own = state.scheduler.assigned(id).filter_map(|token| state.requests.get(token));
                let infos = own.map(|held| &held.request.info);
                for info in infos.filter(|info| info.headers.id == task_id) {
                    info.note_retry();
                    if let Some(eta) = eta {
                        info.note_retry_eta(eta);
                    }
                }
            }
            Received::Left(tokens) => state.scheduler.returned(id, &tokens),
        }
    }

    /// Reads the page of a child, to learn which jobs have started or ended. Jobs that wait behind a long one are taken
    /// back: from the socket if the child has not read them, and otherwise by a *recall*, a request to the child.
    pub(super) fn check_progress(&self, state: &mut State, id: ChildId) {
        let Some(child) = state.processes.get(id).cloned() else { return };
        let Ok((running, begun)) = child.progress() else { return };
        let (running, now) = (running.map(|running| running.token), Instant::now());
        for token in state.scheduler.progressed(id, running, begun, now) {
            state.started(id, token, /* at_once */ true);
        }
        if state.scheduler.children.has_stuck_jobs(id) {
            state.take_back(id);
            if let Some(token) = state.scheduler.recall(id, now)
                && let Err(error) = child.recall(token)
            {
                tracing::error!("Cannot take back the jobs of child pid:{}: {error}", child.pid());
            }
        }
        // The child is past its first unanswered job, so it holds answers back. Its page has a copy of them.
        if running.is_some() && running != state.scheduler.assigned(id).next() {
            self.message(state, id, Received::Done(child.held_replies()));
        }
    }

    /// Cleans up after a child has ended and all of its messages are handled. Jobs that it has not begun wait again,
    /// those that it ran are settled as lost, and results that the store has not confirmed are stored again.
    /// An *unreported* job has finished, but its answer has died with the child.
    pub(super) fn ended(&self, state: &mut State, id: ChildId, child: &Child, status: i32) {
        state.take_back(id);
        self.message(state, id, Received::Done(child.held_replies()));
        let running: Vec<Token> =
            state.processes.running(id).into_iter().map(|running| running.token).collect();
        let begun = child.progress().map_or(0, |(_, begun)| begun);
        let Ended { mut lost, unreported } = state.scheduler.ended(id, &running, begun, Instant::now());
        for token in lost.iter().chain(&unreported) {
            state.started(id, *token, /* at_once */ false);
        }
        let process = state.processes.remove(id);
        // At the end of the worker, children that have not started yet are killed.
        let is_expected = state.is_closed
            || child.is_main_process()
            || process.is_some_and(|process| process.is_interrupted);
        if let Some(status) = exit_status::unexpected(status).filter(|_| !is_expected) {
            let name = self.kind.process_name(id);
            tracing::error!(
                target: "multiprocessing",
                "Process '{name}' pid:{} exited with '{status}'",
                child.pid()
            );
        }
        for token in unreported {
            let Some(held) = state.requests.get(token) else { continue };
            let info = &held.request.info;
            tracing::warn!(
                "{} has finished, but its child process died before reporting the outcome",
                info.label()
            );
            // Celery settles it as lost. An early task needs no settlement, so it keeps the outcome that it has stored.
            // The end of one with a committer may have died with its answer.
            if info.policy.acks_late || held.request.committer().is_some() {
                lost.push(token);
            } else {
                state.requests.remove(token);
            }
        }
        if !state.is_closed {
            for (_, (_, info, value)) in state.unconfirmed.values.extract_if(|_, (child, ..)| *child == id) {
                self.settler.restore(&info, value);
            }
            self.lost(state, lost, status);
        }
    }

    /// A child has answered a job. A success may get two answers: when its result is sent, and when the store has
    /// replied. In between, the request waits in `state.unconfirmed`.
    fn answered(&self, state: &mut State, id: ChildId, reply: Reply) {
        let Reply { answer, stage, sends, value, end } = reply;
        if stage != Stage::ResultSent && !state.unconfirmed.values.is_empty() {
            state.unconfirmed.values.remove(&answer.token);
        }
        let is_second_answer = state.unconfirmed.contains(answer.token) || stage == Stage::ResultStored;
        if is_second_answer {
            if let Some((held, answer)) = state.unconfirmed.answered(answer, stage) {
                if sends == Sends::Unconfirmed {
                    held.request.info.progress.doubt();
                }
                self.settle(held, answer);
            }
            return;
        }
        let run = Duration::try_from_secs_f64(answer.runtime).unwrap_or_default();
        let token = answer.token;
        state.processes.answered(id, token);
        if state.scheduler.child_of(token) == Some(id) {
            // An early acknowledgement waits for a batch while the child has other jobs, whose answers follow soon.
            let is_last = state.scheduler.assigned(id).nth(1).is_none();
            state.started(id, token, is_last);
        }
        // The answer is dropped if the child does not have the job, or if it only reflects a cold shutdown.
        if !state.scheduler.finished(id, token, Some(run), Instant::now())
            || self.cancellation.ignores(state, &answer)
        {
            return;
        }
        // An interrupted request may have been settled already.
        let Some(mut held) = state.requests.remove(token) else { return };
        if let Some(bytes) = state.processes.get(id).and_then(|child| child.reported().take_growth(token)) {
            held.findings.insert("growth", bytes);
        }
        // Notes whether the task's messages are safe. A doubtful run is repeated if its message is redelivered.
        match sends {
            Sends::Unconfirmed => held.request.info.progress.doubt(),
            Sends::Confirmed => {}
            // The last part of a chord sends the body only after its result is confirmed.
            Sends::Nothing if stage == Stage::ResultSent && held.request.info.headers.group.is_some() => {}
            Sends::Nothing => held.request.info.progress.sent_nothing(),
        }
        state.unconfirmed.values.extend(value.map(|value| (token, (id, held.request.info.clone(), value))));
        match (stage, end) {
            (Stage::ResultSent, _) => state.unconfirmed.insert(id, held, answer),
            (_, None) => self.settle(held, answer),
            (_, Some(batch)) => {
                let (tracker, may_have_sent) = (self.clone(), sends != Sends::Nothing);
                tokio::spawn(async move {
                    let end = End { batch, acknowledges: true, has_failed: false, may_have_sent };
                    if let Some(held) = tracker.settler.after_commit(held, &end).await {
                        tracker.settle(held, answer);
                    }
                });
            }
        }
    }

    /// Settles a request by the last answer of its child. It first waits for the task's *writes*, if there are any: a
    /// result or messages that a server could not take yet.
    pub(super) fn settle(&self, held: HeldRequest, answer: Answer) {
        let Some(writes) = self.settler.writes_of(&held) else { return self.settle_written(held, answer) };
        let tracker = self.clone();
        tokio::spawn(async move {
            let has_failed = answer.state == AnswerState::Failure;
            if let Some(held) = tracker.settler.after_writes(held, writes, has_failed).await {
                tracker.settle_written(held, answer);
            }
        });
    }

    fn settle_written(&self, mut held: HeldRequest, answer: Answer) {
        // `why` says what has kept the task from finishing, such as a revoke or a hard limit.
        match self.interrupts.interrupted(&held, &answer).or_else(|| Unfinished::of(&answer)) {
            Some(why) => {
                if let Unfinished::Revoked(revocation) = &why {
                    revocation.tell(&held.request.info, &self.parts.counters);
                }
                self.settler.settle_soon(held, why);
            }
            None if answer.state == AnswerState::Ignore && answer.text == "handover" => {
                self.settler.hand_over_soon(held);
            }
            None if answer.state == AnswerState::Failure && self.parts.app.config.celeriac_keep_failed => {
                let parts = self.parts.clone();
                tokio::spawn(async move {
                    // Moves the whole `HeldRequest` into this future, since a shutdown waits until that is dropped.
                    let mut held = held;
                    if parts.keep_failed(&held.request.info, &answer.text, &answer.traceback).await {
                        settle::answered(&parts, &mut held.request, answer, held.findings);
                    }
                });
            }
            None => settle::answered(&self.parts, &mut held.request, answer, held.findings),
        }
    }

    /// These jobs have died with their child.
    fn lost(&self, state: &mut State, tokens: Vec<Token>, status: i32) {
        for token in tokens {
            if let Some(held) = state.requests.remove(token) {
                let text = exit_status::worker_lost(status, token);
                self.settler.settle_soon(held, Unfinished::Lost(text));
            }
        }
    }
}
