//! Combines concurrent requests into batches.
//!
//! The first caller spawns a tokio task, and later callers add their requests until that task takes them all. If its
//! runtime ends before the answers arrive, [`Batcher::ask`] returns `None`, and each caller tries again by itself.

use std::sync::{Arc, Mutex};

use celeriac_broker::lock::lock;
use tokio::sync::oneshot;

/// Answers many requests by one command.
pub(crate) trait Batch: Send + Sync + 'static {
    type Request: Send + Sync;
    type Answer: Send;
    /// The most requests in one command.
    const SIZE: usize;
    /// Whether a command waits for the answer to the one before it, and gathers further requests meanwhile.
    const IS_SERIAL: bool = false;

    fn answer(&self, requests: &[Self::Request]) -> impl Future<Output = Vec<Self::Answer>> + Send;
}

type Waiting<B> = Vec<(<B as Batch>::Request, oneshot::Sender<<B as Batch>::Answer>)>;

pub(crate) struct Batcher<B: Batch> {
    pub(crate) batch: B,
    /// The requests for the next task; `None` if there is no such task.
    waiting: Mutex<Option<Waiting<B>>>,
    turn: tokio::sync::Mutex<()>,
}

impl<B: Batch> Batcher<B> {
    pub(crate) fn new(batch: B) -> Arc<Self> {
        Arc::new(Batcher { batch, waiting: Mutex::new(None), turn: tokio::sync::Mutex::default() })
    }

    /// `None` if the batch has no answer to this request, or its task has ended with its runtime.
    pub(crate) async fn ask(self: &Arc<Self>, request: B::Request) -> Option<B::Answer> {
        let (sender, answer) = oneshot::channel();
        let is_first = {
            let mut waiting = lock(&self.waiting);
            let is_first = waiting.is_none();
            waiting.get_or_insert_default().push((request, sender));
            is_first
        };
        if is_first {
            // A separate task, because other callers depend on it even if this one is dropped.
            tokio::spawn(BatchTask { batcher: Arc::clone(self), has_requests: true }.run());
        }
        answer.await.ok()
    }

    /// Like [`ask`](Self::ask), for a batch that answers every request. It asks again if the task has ended with its runtime.
    pub(crate) async fn insist(self: &Arc<Self>, request: B::Request) -> B::Answer
    where
        B::Request: Clone,
    {
        loop {
            if let Some(answer) = self.ask(request.clone()).await {
                return answer;
            }
        }
    }

    /// Lets the batch grow: yields until a turn of the runtime adds no request, or the batch is full. One yield is not
    /// enough, because tokio may interrupt a caller that has many requests.
    async fn gather(&self) {
        let mut previous = 0;
        loop {
            tokio::task::yield_now().await;
            let count = lock(&self.waiting).as_ref().map_or(0, Vec::len);
            if count <= previous || count >= B::SIZE {
                return;
            }
            previous = count;
        }
    }
}

/// The task that sends the waiting requests, and hands out the answers.
struct BatchTask<B: Batch> {
    batcher: Arc<Batcher<B>>,
    /// True until this task takes the waiting requests. Those that wait after that belong to the next task.
    has_requests: bool,
}

impl<B: Batch> BatchTask<B> {
    async fn run(mut self) {
        let batcher = Arc::clone(&self.batcher);
        let _turn = if B::IS_SERIAL { Some(batcher.turn.lock().await) } else { None };
        batcher.gather().await;
        let mut waiting = self.take_requests().into_iter();
        loop {
            // Requests whose callers have given up are skipped, since such a write could overwrite a later one.
            let wanted = waiting.by_ref().filter(|(_, sender)| !sender.is_closed());
            let (requests, senders): (Vec<_>, Vec<_>) = wanted.take(B::SIZE).unzip();
            if requests.is_empty() {
                return;
            }
            for (answer, sender) in self.batcher.batch.answer(&requests).await.into_iter().zip(senders) {
                let _ = sender.send(answer);
            }
        }
    }

    fn take_requests(&mut self) -> Waiting<B> {
        self.has_requests = false;
        lock(&self.batcher.waiting).take().unwrap_or_default()
    }
}

impl<B: Batch> Drop for BatchTask<B> {
    /// If the runtime ends before the task has taken the requests, this drops them.
    fn drop(&mut self) {
        if self.has_requests {
            self.take_requests();
        }
    }
}
