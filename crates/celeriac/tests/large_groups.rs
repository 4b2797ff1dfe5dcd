//! Waiting for many results inside a spawned task, which has tokio's cooperative budget.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use celeriac::extract::State;
use celeriac::results::{self, ChordHeader, ChordPart, Error, ReplyTo, ResultStore, async_trait};
use celeriac::workflow::chord;
use celeriac::{App, AppBuilder, GroupResult, TaskMeta, Value};
use celeriac_results::Saved;
use futures_util::StreamExt;
use tokio::sync::mpsc;

use crate::tasks::add;

const SIZE: usize = 5000;

/// Has every result, and counts how often its reads are polled. Like a read from a channel, each one spends budget.
struct CountingStore(Arc<AtomicUsize>);

#[async_trait]
impl ResultStore for CountingStore {
    fn name(&self) -> &'static str {
        "counting"
    }

    async fn store(&self, _: &TaskMeta, _: Option<&ReplyTo>) -> Result<(), Error> {
        Ok(())
    }

    async fn fetch(&self, id: &str) -> Result<TaskMeta, Error> {
        let mut read = pin!(tokio::task::consume_budget());
        poll_fn(|context| {
            self.0.fetch_add(1, Ordering::Relaxed);
            read.as_mut().poll(context)
        })
        .await;
        Ok(TaskMeta::success(id, 1))
    }

    async fn forget(&self, _: &str) -> Result<(), Error> {
        Ok(())
    }

    async fn set_chord_size(&self, _: &str, _: usize) -> Result<(), Error> {
        Ok(())
    }

    async fn chord_done(&self, _: &str) -> Result<(), Error> {
        Ok(())
    }

    /// A header whose results must all be read.
    async fn chord_part(&self, part: &ChordPart<'_>) -> Result<Option<ChordHeader>, Error> {
        let saved = Saved::group(part.group, (0..SIZE).map(|id| Saved::result(&id.to_string())));
        Ok(Some(ChordHeader { parts: Vec::new(), saved: Some(saved) }))
    }
}

fn builder(scheme: &'static str) -> (AppBuilder, Arc<AtomicUsize>) {
    let polls = Arc::<AtomicUsize>::default();
    let shared = polls.clone();
    results::register(scheme, move |_, _| Ok(CountingStore(shared.clone())));
    (App::builder("test").broker(format!("memory://{scheme}")).result_backend(format!("{scheme}://")), polls)
}

/// Also checks that another task runs meanwhile.
async fn assert_linear<F>(scheme: &'static str, read: impl FnOnce(GroupResult<Value>) -> F)
where
    F: Future<Output = usize> + Send + 'static,
{
    let (builder, polls) = builder(scheme);
    let app = builder.build().unwrap();
    let reader = tokio::spawn(read(GroupResult::new("all", (0..SIZE).map(|id| app.result(id.to_string())))));
    let so_far = polls.clone();
    let other = tokio::spawn(async move { so_far.load(Ordering::Relaxed) });
    assert_eq!(reader.await.unwrap(), SIZE);
    assert!(other.await.unwrap() < SIZE);
    assert!(polls.load(Ordering::Relaxed) < 2 * SIZE, "{polls:?} polls");
}

#[tokio::test]
async fn a_group_polls_each_read_about_once() {
    assert_linear("test-join", async |group| group.join().await.unwrap().len()).await;
    assert_linear("test-completed", async |group| group.completed().await.unwrap()).await;
    assert_linear("test-stream", |group| group.stream().count()).await;
}

#[celeriac::task]
async fn body(State(called): State<mpsc::Sender<usize>>, all: Vec<i64>) {
    called.send(all.len()).await.unwrap();
}

#[tokio::test]
async fn a_chord_polls_each_read_about_once() {
    let ((builder, polls), (called, mut calls)) = (builder("test-chord"), mpsc::channel::<usize>(1));
    let app = builder.task(add).task(body).state(called).build().unwrap();
    tokio::spawn(app.worker().run());
    app.start(chord([add::new(1, 1)], body::s())).await.unwrap();
    assert_eq!(calls.recv().await, Some(SIZE));
    assert!(polls.load(Ordering::Relaxed) < 2 * SIZE, "{polls:?} polls");
}
