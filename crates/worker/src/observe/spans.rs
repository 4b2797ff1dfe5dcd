//! The places where distributed tracing hooks in: a task is sent, and a task in Rust runs.
//!
//! The crate `celeriac-otel` implements these traits. Without a [`Recorder`] there are no spans.

use std::any::Any;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};

use celeriac_broker::Address;
use celeriac_protocol::{State, TaskMessage};

use crate::request::RequestInfo;
use crate::task::{Failure, Run};

static RECORDER: OnceLock<Box<dyn Recorder>> = OnceLock::new();

/// Sets the recorder of this process. The first one stays.
pub fn install(recorder: impl Recorder + 'static) {
    RECORDER.get_or_init(|| Box::new(recorder));
}

pub trait Recorder: Send + Sync {
    /// Starts the span in which a task is sent, and writes its context into the message's headers.
    fn sending(&self, task: &mut TaskMessage, address: &Address) -> Arc<dyn Span>;

    /// Starts the span in which a task runs, in the context that its headers name.
    fn running(&self, request: &RequestInfo, hostname: &str) -> Arc<dyn Span>;
}

/// A span. It ends when it is dropped.
pub trait Span: Send + Sync {
    /// Makes it the current span of this thread, until the returned guard is dropped.
    fn enter(&self) -> Box<dyn Any>;

    fn set_state(&self, state: &State);

    fn set_failure(&self, failure: &Failure);

    fn set_retry_reason(&self, reason: &str);
}

/// A span, if the process has a recorder.
#[derive(Clone)]
pub(crate) struct OptionalSpan(Option<Arc<dyn Span>>);

impl OptionalSpan {
    pub(crate) fn sending(task: &mut TaskMessage, address: &Address) -> Self {
        Self(RECORDER.get().map(|recorder| recorder.sending(task, address)))
    }

    pub(crate) fn running(request: &RequestInfo, hostname: &str) -> Self {
        Self(RECORDER.get().map(|recorder| recorder.running(request, hostname)))
    }

    pub(crate) fn record(&self, record: impl FnOnce(&dyn Span)) {
        if let Some(span) = &self.0 {
            record(&**span);
        }
    }

    /// Enters the span whenever the future is polled.
    pub(crate) async fn around<F: Future>(&self, mut future: Pin<&mut F>) -> F::Output {
        poll_fn(|context| {
            let _entered = self.0.as_ref().map(|span| span.enter());
            future.as_mut().poll(context)
        })
        .await
    }

    /// Has blocking code enter the span on its own thread.
    pub(crate) fn around_blocking(&self, code: Run) -> Run {
        match (self.0.clone(), code) {
            (Some(span), Run::Blocking(code)) => Run::Blocking(Box::new(move || {
                let _entered = span.enter();
                code()
            })),
            (_, code) => code,
        }
    }
}
