//! The executor of native tasks, those written in Rust.

use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Instant;

use async_trait::async_trait;
use celeriac_broker::lock::lock;
use celeriac_protocol::Map;
use futures_util::FutureExt;
use futures_util::future::poll_immediate;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::ack_ahead::ack_batch;
use super::executor::{Executor, PoolStats};
use super::finisher::Finisher;
use super::load::{Load, Loaded};
use super::overruns::Overruns;
use super::run::{self, Aftermath};
use super::run_queue::RunQueue;
use super::threads::Threads;
use super::tracer::Tracer;
use crate::request::{Request, RequestInfo};

/// *Runners* are async tasks, one for each slot, that take requests from one queue.
///
/// A busy runner takes none, so no request waits behind a long one while another runner is free. Tasks that were
/// measured as short share a runner, because waking another costs more than running them.
pub(crate) struct NativeExecutor {
    shared: Arc<Shared>,
    tracer: Arc<Tracer>,
    /// Tells the runners to cancel their late tasks, whose messages the broker delivers again.
    cancel_late: watch::Sender<()>,
    threads: Threads,
}

struct Shared {
    /// The requests that wait. Each counts in `load` until its `Loaded` is dropped.
    queue: RunQueue<(Box<Request>, Loaded)>,
    load: Arc<Load>,
    /// Stores the results of short tasks outside their slots.
    finisher: Arc<Finisher>,
    /// Bounds the threads of blocking tasks that run on after a time limit or a revoke.
    overruns: Overruns,
    /// The wanted number of runners. Surplus ones end.
    concurrency: AtomicUsize,
    /// The current number of runners.
    running: AtomicUsize,
    /// The async tasks of the runners and the finisher. Locked while `concurrency` or `running` changes, so that
    /// concurrent resizes agree on the number of runners.
    runners: Mutex<Vec<JoinHandle<()>>>,
}

impl NativeExecutor {
    /// Starts the runners as soon as there are threads for them.
    pub(crate) fn new(concurrency: usize, tracer: &Arc<Tracer>, threads: Threads) -> Self {
        let load = Arc::<Load>::default();
        let (finisher, finishing) = Finisher::start(tracer.clone(), load.clone());
        let shared = Arc::new(Shared {
            queue: RunQueue::new(),
            load,
            finisher: Arc::new(finisher),
            overruns: Overruns::new(concurrency),
            concurrency: AtomicUsize::new(0),
            running: AtomicUsize::new(0),
            runners: Mutex::new(vec![finishing]),
        });
        let (cancel_late, _) = watch::channel(());
        let executor = NativeExecutor { shared, tracer: tracer.clone(), cancel_late, threads };
        executor.resize(concurrency);
        executor
    }
}

#[async_trait]
impl Executor for NativeExecutor {
    fn concurrency(&self) -> usize {
        self.shared.concurrency.load(Ordering::Acquire)
    }

    fn resize(&self, concurrency: usize) {
        let concurrency = concurrency.max(1);
        let mut runners = lock(&self.shared.runners);
        self.shared.concurrency.store(concurrency, Ordering::Release);
        let Some(threads) = self.threads.started() else { return };
        runners.retain(|runner| !runner.is_finished());
        while self.shared.running.load(Ordering::Acquire) < concurrency {
            self.shared.running.fetch_add(1, Ordering::AcqRel);
            let cancelled = self.cancel_late.subscribe();
            runners.push(threads.spawn(runner(self.shared.clone(), self.tracer.clone(), cancelled)));
        }
        drop(runners);
        self.shared.queue.rouse(); // has each idle runner check whether it is surplus
    }

    fn submit(&self, request: Box<Request>) {
        // If the runners were cancelled, dropping the request returns its delivery.
        drop(self.shared.queue.push((request, self.shared.load.add())));
        // Separate threads start with the first task, and the runners with them.
        if self.threads.start() {
            self.resize(self.concurrency());
        }
    }

    fn wake(&self) -> bool {
        self.shared.queue.wake()
    }

    fn load(&self) -> usize {
        self.shared.load.count()
    }

    fn discard_waiting(&self) {
        self.take_waiting();
    }

    fn take_waiting(&self) -> Vec<Box<Request>> {
        let taken = self.shared.queue.with_waiting(|waiting| {
            // `ack_batch` has acknowledged the requests at the front. They cannot return to their queues, and stay.
            let acknowledged = waiting.iter().take_while(|(request, _)| request.info.is_settled()).count();
            waiting.split_off(acknowledged)
        });
        taken.into_iter().map(|(request, _)| request).collect()
    }

    async fn idle(&self) {
        self.shared.load.empty().await;
    }

    fn terminate(&self, info: &RequestInfo, signal: i32) {
        info.termination.request(signal);
    }

    fn cancel_late(&self) {
        self.cancel_late.send_replace(());
    }

    async fn cancel(&self) {
        self.shared.queue.close();
        let runners = std::mem::take(&mut *lock(&self.shared.runners));
        for runner in &runners {
            runner.abort();
        }
        for runner in runners {
            let _ = runner.await;
        }
        self.discard_waiting();
        // The acknowledged requests never run now, so the judge has to fail them.
        for (acknowledged, _) in self.shared.queue.with_waiting(std::mem::take) {
            acknowledged.info.progress.abandon();
        }
    }

    /// Does nothing: native tasks have no processes to restart and no modules to reload.
    fn restart(&self) {}

    /// Reports one process, in which tasks share threads.
    fn stats(&self) -> PoolStats {
        PoolStats {
            implementation: "celeriac:native",
            processes: vec![std::process::id()],
            threads: None,
            max_tasks_per_child: None,
            writes: Map::new(),
        }
    }
}

impl Shared {
    /// Whether the calling runner is surplus. It must end then.
    fn is_surplus(&self) -> bool {
        let too_many = || self.running.load(Ordering::Acquire) > self.concurrency.load(Ordering::Acquire);
        if !too_many() {
            return false;
        }
        let _runners = lock(&self.runners);
        let is_surplus = too_many();
        if is_surplus {
            self.running.fetch_sub(1, Ordering::AcqRel);
        }
        is_surplus
    }
}

async fn runner(shared: Arc<Shared>, tracer: Arc<Tracer>, mut cancelled: watch::Receiver<()>) {
    let queue = &shared.queue;
    let is_adaptive = tracer.app.policy.is_adaptive;
    while let Some((mut request, counted)) = queue.pop(|| shared.is_surplus()).await {
        if is_adaptive {
            ack_batch(&mut request, queue, tracer.pid).await; // acknowledges very short early tasks together
        }
        let info = request.info.clone();
        let pace = &info.task.task.pace;
        // `pace` is the task's typical duration. The next request must not wait behind a long task.
        if !pace.is_short() {
            queue.wake();
        }
        let (begun, mut aftermath) = (Instant::now(), Aftermath::default());
        let running = run_or_cancel(&shared, &tracer, request, &mut cancelled, &mut aftermath);
        if !running.await {
            let (ending, info) = (tracer.clone(), info.clone());
            tracer.outbox.finish(/* size */ 0, async move { ending.announce_cancelled(&info).await }).await;
        }
        // A request that the broker took back before its start says nothing about the duration.
        if !aftermath.was_unclaimed {
            pace.note(begun.elapsed().saturating_sub(aftermath.waited));
        }
        drop(counted);
        // The task's writes go on in the background, so the delivery loop has to learn that the slot is free.
        if aftermath.has_left {
            tracer.outbox.vacated.notify_one();
        }
        // A blocking task's thread runs on after its end. The slot waits while there are too many such threads.
        if let Some(thread) = aftermath.thread {
            shared.overruns.make_room(thread, || info.label()).await;
        }
        // A queue that is never empty must not block the other tasks of the thread.
        tokio::task::consume_budget().await;
    }
}

/// Runs a request to its end. Returns false if it was cancelled.
async fn run_or_cancel(
    shared: &Shared,
    tracer: &Arc<Tracer>,
    request: Box<Request>,
    cancelled: &mut watch::Receiver<()>,
    aftermath: &mut Aftermath,
) -> bool {
    let needs_broker = request.needs_broker();
    // A panic in this crate must not end the runner. Dropping the request returns its delivery.
    let running = run::run(tracer, &shared.finisher, request, aftermath);
    let mut running = pin!(AssertUnwindSafe(running).catch_unwind().map(|caught| {
        if caught.is_err() {
            tracing::error!("a runner panicked");
        }
    }));
    if poll_immediate(&mut running).await.is_some() {
        return true;
    }
    // The task waits for something: wake another runner for the next request.
    shared.queue.wake();
    // `cancel_late` applies only to tasks that the broker delivers again after a lost connection.
    if !needs_broker {
        running.await;
        return true;
    }
    cancelled.mark_unchanged();
    tokio::select! {
        () = running => true,
        Ok(()) = cancelled.changed() => false,
    }
}
