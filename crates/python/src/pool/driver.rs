//! Runs the pool: carries out what the scheduler decides, and waits for timers, children and the main process. A *job*
//! is a request as a child gets it, and a *token* is its number. A *child* is a process that runs jobs.

use std::sync::Arc;
use std::time::Instant;

use celeriac_worker::RequestInfo;
use futures_util::future::poll_immediate;
use tokio::sync::{Notify, oneshot};

use super::child_tracker::ChildTracker;
use super::interrupt::Interrupts;
use super::job::{ChildId, Token};
use super::job_sender::JobSender;
use super::kind::Kind;
use super::look_up::look_up_overdue;
use super::scheduler::Action;
use super::state::{SharedState, State};
use crate::host::{Child, Event, Events, HostError, MainProcess, Received, Signal, stacks};

pub(super) struct Driver {
    pub kind: Kind,
    pub state: Arc<SharedState>,
    pub main: Arc<MainProcess>,
    pub sender: JobSender,
    pub tracker: ChildTracker,
    pub interrupts: Arc<Interrupts>,
    /// Wakes the timer loop when its next timer is due earlier than it knows.
    pub earlier: Notify,
}

impl Driver {
    /// Starts the first children and the loops that run the pool.
    pub(super) fn start(self: &Arc<Self>, events: Events) {
        self.turn();
        tokio::spawn(self.clone().run_timers());
        tokio::spawn(self.clone().watch_processes(events));
    }

    /// Does everything that has to be done now. To be called after each change of the state.
    pub(super) fn turn(self: &Arc<Self>) {
        let mut state = self.state.lock();
        // The whole loop uses one time. Otherwise a retry on a full socket could be due again before the loop ends, and
        // the child, which waits for its messages to be read, would never make room.
        let now = Instant::now();
        loop {
            let actions = state.scheduler.turn(now);
            if actions.is_empty() {
                break;
            }
            for action in actions {
                self.perform(&mut state, action);
            }
        }
        // Some results are not confirmed by the store yet, and no `look_up_overdue` runs to ask the store for them.
        if state.unconfirmed.needs_watcher() {
            let (driver, tracker) = (self.clone(), self.tracker.clone());
            tokio::spawn(look_up_overdue(self.state.clone(), self.main.clone(), tracker, move || {
                driver.turn()
            }));
        }
        let next = state.scheduler.next(Instant::now());
        if next.is_some() && state.wakes_at.is_none_or(|wakes_at| next < Some(wakes_at)) {
            self.earlier.notify_one();
        }
    }

    /// Submits the requests that wait for the receivers of `task_received`. The main process handles its messages in
    /// order, so the answer to a ping shows that these receivers have run for a *batch*, the requests announced so far.
    pub(super) fn wait_for_receivers(self: &Arc<Self>) {
        let Some(batch) = self.state.lock().announced.end_batch() else { return };
        let (driver, handled) = (self.clone(), self.main.ping());
        tokio::spawn(async move {
            if handled.await.is_ok() {
                let mut state = driver.state.lock();
                while let Some(held) = state.announced.release(batch) {
                    state.submit(held);
                }
                drop(state);
                driver.turn();
            }
        });
    }

    /// Replaces all children once they have ended what they run.
    pub(super) fn restart(self: &Arc<Self>) {
        let mut state = self.state.lock();
        for action in state.scheduler.children.restart() {
            self.perform(&mut state, action);
        }
        drop(state);
        self.turn();
    }

    fn perform(self: &Arc<Self>, state: &mut State, action: Action) {
        match action {
            Action::Fork(id, slot) => drop(tokio::spawn(self.clone().run_child(id, slot))),
            Action::Send(id, tokens) => self.sender.send(state, id, tokens),
            Action::CheckProgress(id) => self.tracker.check_progress(state, id),
            Action::Interrupt(id, token, interrupt) => {
                if let Some(info) = self.interrupts.carry_out(state, id, token, interrupt) {
                    tokio::spawn(self.clone().locate(token, info));
                }
            }
            Action::Exit(id) => state.ask_to_exit(id),
            Action::Kill(id) => state.processes.kill(id),
            Action::StartupTimedOut(id) => {
                let name = self.kind.process_name(id);
                tracing::error!(
                    target: "celery.concurrency.asynpool",
                    "Timed out waiting for UP message from <{name}>: the next process gets twice as long. \
                     Raise worker_proc_alive_timeout if the app starts slowly"
                );
                state.processes.kill(id);
            }
            Action::ChildrenKeepDying { times, pause } => tracing::error!(
                "Pool processes keep dying before they begin a task ({times} times in a row). The next one starts \
                 in {} s. Look for the cause in the errors above and in the receivers of worker_process_init.",
                pause.as_secs()
            ),
        }
    }

    /// Asks for the stack of a job that has reached its hard time limit, before the job is ended. In a *shared* pool,
    /// one child runs all jobs at once. In others, the job overruns its limit until the answer, so the wait is shorter.
    async fn locate(self: Arc<Self>, token: Token, info: Arc<RequestInfo>) {
        let (pid, id) = (info.progress.pid().unwrap_or(0), &info.headers.id);
        let timeout = if self.kind.is_shared() { stacks::TIMEOUT } else { stacks::TIMEOUT_BEFORE_KILL };
        let found = self.main.stacks().ask(pid, Some(id), timeout).await;
        Interrupts::located(&mut self.state.lock(), token, found.of(id).0);
        self.turn();
    }

    /// Calls [`turn`](Self::turn) when a timer is due, until the pool has ended.
    async fn run_timers(self: Arc<Self>) {
        loop {
            let next = {
                let mut state = self.state.lock();
                state.wakes_at = state.scheduler.next(Instant::now());
                if state.is_closed && state.processes.is_empty() {
                    return;
                }
                state.wakes_at
            };
            let due = async {
                match next {
                    Some(next) => tokio::time::sleep_until(next.into()).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                () = due => {}
                () = self.earlier.notified() => {}
            }
            self.turn();
        }
    }

    /// Forks a child and follows it until it has ended.
    async fn run_child(self: Arc<Self>, id: ChildId, slot: u32) {
        match self.main.fork(slot).await {
            Ok(child) => {
                let child = Arc::new(child);
                child.allow_deferring(); // it need not wait until the store confirms a result
                let exited = self.register(id, child.clone());
                self.turn();
                self.follow(id, child, exited).await;
            }
            Err(error) => {
                if !matches!(error, HostError::Gone) {
                    tracing::error!("Cannot start a child process: {error}");
                }
                // The child has no running jobs, and has begun none.
                self.state.lock().scheduler.ended(id, &[], 0, Instant::now());
                self.turn();
            }
        }
    }

    fn register(&self, id: ChildId, child: Arc<Child>) -> oneshot::Receiver<i32> {
        let mut state = self.state.lock();
        let exited = state.processes.insert(id, child);
        state.scheduler.forked(id, Instant::now());
        if state.scheduler.children.is_retiring(id) {
            state.ask_to_exit(id); // it was retired while it was forked
        }
        exited
    }

    /// Handles the messages of a child until it has ended, and then those that it has left behind.
    async fn follow(self: &Arc<Self>, id: ChildId, child: Arc<Child>, mut exited: oneshot::Receiver<i32>) {
        // Only adaptive delivery sends jobs to a child that is still busy, and only it batches acknowledgements.
        let acks_at_once = !self.state.lock().scheduler.sends_ahead;
        let status = loop {
            let mut next = std::pin::pin!(child.receive());
            let message = match poll_immediate(&mut next).await {
                Some(message) => {
                    // A quick child always has another message. Yielding lets the task that sends acknowledgements run.
                    if acks_at_once {
                        tokio::task::yield_now().await;
                    }
                    message
                }
                None => tokio::select! {
                    biased;
                    message = next => message,
                    status = &mut exited => break status,
                },
            };
            match message {
                Ok(message) => self.message(id, message),
                Err(error) => {
                    // A task has tampered with the socket, so the child can no longer be trusted.
                    tracing::error!("Killing child pid:{}: {error}", child.pid());
                    let _ = child.kill();
                    break exited.await;
                }
            }
        };
        while let Ok(Some(message)) = child.try_receive() {
            self.message(id, message);
        }
        let status = status.unwrap_or(-Signal::KILL.as_raw());
        self.tracker.ended(&mut self.state.lock(), id, &child, status);
        self.earlier.notify_one(); // the timer loop ends with the last child of a closed pool
        self.turn();
    }

    fn message(self: &Arc<Self>, id: ChildId, message: Received) {
        self.tracker.message(&mut self.state.lock(), id, message);
        self.turn();
    }

    /// Passes on the exit codes of the children. They all end with the main process, and no others can start then.
    async fn watch_processes(self: Arc<Self>, mut events: Events) {
        while let Some(event) = events.next().await {
            let mut state = self.state.lock();
            match event {
                Event::Exited { pid, status } => state.processes.exited(pid, status),
                Event::Gone { .. } => {
                    state.processes.all_exited();
                    state.scheduler.children.can_start(false, Instant::now());
                    state.discard_waiting(); // requests that no child has started return to their queues
                }
            }
        }
    }
}
