//! Creates the spans `apply_async/NAME` and `run/NAME`.

use std::any::Any;
use std::sync::Arc;

use celeriac_broker::Address;
use celeriac_protocol::{State, TaskMessage};
use celeriac_worker::spans::{self, Recorder, Span};
use celeriac_worker::{Failure, RequestInfo};
use opentelemetry::trace::{SpanBuilder, SpanKind, Status, TraceContextExt};
use opentelemetry::{Context, KeyValue, global};

use crate::{attributes, headers};

/// Creates a span for each task that this process sends or runs, with OpenTelemetry's global tracer provider and
/// propagator. In the code of a task, its span is the current one.
pub fn instrument() {
    spans::install(GlobalRecorder);
}

struct GlobalRecorder;

impl Recorder for GlobalRecorder {
    fn sending(&self, task: &mut TaskMessage, address: &Address) -> Arc<dyn Span> {
        let builder = SpanBuilder::from_name(format!("apply_async/{}", task.headers.task))
            .with_kind(SpanKind::Producer)
            .with_attributes(attributes::of_sending(&task.headers, address));
        let span = TaskSpan::start(builder, &Context::current());
        headers::inject(&span.0, &mut task.headers.other);
        span
    }

    fn running(&self, request: &RequestInfo, hostname: &str) -> Arc<dyn Span> {
        let builder = SpanBuilder::from_name(format!("run/{}", request.headers.task))
            .with_kind(SpanKind::Consumer)
            .with_attributes(attributes::of_running(request, hostname));
        TaskSpan::start(builder, &headers::extract(&request.headers.other))
    }
}

struct TaskSpan(Context);

impl TaskSpan {
    fn start(builder: SpanBuilder, parent: &Context) -> Arc<Self> {
        Arc::new(Self(parent.with_span(builder.start_with_context(&global::tracer("celeriac"), parent))))
    }
}

impl Span for TaskSpan {
    fn enter(&self) -> Box<dyn Any> {
        Box::new(self.0.clone().attach())
    }

    fn set_state(&self, state: &State) {
        self.0.span().set_attribute(KeyValue::new("celery.state", state.name().to_owned()));
    }

    fn set_failure(&self, failure: &Failure) {
        let exception = vec![
            KeyValue::new("exception.type", failure.kind.clone()),
            KeyValue::new("exception.message", shorten(&failure.message)),
        ];
        self.0.span().add_event("exception", exception);
        self.0.span().set_status(Status::error(shorten(&failure.message)));
    }

    fn set_retry_reason(&self, reason: &str) {
        self.0.span().set_attribute(KeyValue::new("celery.retry.reason", shorten(reason)));
    }
}

/// Cuts a text to 4,096 characters, because one huge text would make the collector refuse the whole batch of spans.
fn shorten(text: &str) -> String {
    text.chars().take(4096).collect()
}

impl Drop for TaskSpan {
    fn drop(&mut self) {
        // The task may have kept a clone of the context, which would keep the span open.
        self.0.span().end();
    }
}
