//! Builds, runs and reads the workflows in Rust, as `canvas_app.py` does in Python.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use celeriac::extract::State;
use celeriac::workflow::{AnyInput, FanOut, Group, IntoWorkflow, Workflow, group, signature};
use celeriac::{App, AsyncResult, Map, ResultError, Task, TaskCall, TaskError, Value};
use serde_json::{Value as Json, json};

use super::cases::{Case, Kind, Node};
use super::model::{End, compute};
use crate::project::Project;

/// The case, tag and arguments of each run of a task.
pub type Runs = Arc<Mutex<Vec<(usize, u32, Json)>>>;

/// It is acknowledged late, so the worker is idle when the broker has no message.
#[celeriac::task(name = "step", acks_late, max_retries = 2)]
async fn step(
    task: Task,
    State(runs): State<Runs>,
    #[args] args: Vec<Value>,
    #[kwargs] kwargs: Map,
) -> Result<Value, TaskError> {
    let node: Node = serde_json::from_str(kwargs.get("node").and_then(Value::as_str).unwrap()).unwrap();
    let args: Vec<_> = args.iter().filter(|_| node.kind != Kind::Report).map(|arg| json!(arg)).collect();
    runs.lock().unwrap().push((node.case, node.tag, json!(args)));
    match node.kind {
        _ if task.retries() < node.retries => Err(task.retry_in(Duration::ZERO)),
        Kind::Fail => Err(TaskError::new("ValueError", "it broke")),
        Kind::Replace => task.replace(build(&node.children[0], &[]).untyped()),
        kind => Ok(celeriac::to_value(&compute(kind, &args)).unwrap()),
    }
}

pub fn app(project: &Project, runs: Runs) -> App {
    App::builder("canvas")
        .broker(&project.broker)
        .result_backend(&project.backend)
        .task(step)
        .state(runs)
        .build()
        .unwrap()
}

/// A workflow that was sent.
pub enum Started {
    Single(AsyncResult),
    Group(Vec<AsyncResult>),
}

impl Started {
    pub async fn new(app: &App, case: &Case) -> Self {
        match build(&case.workflow, &case.args) {
            Built::Single(workflow) => Started::Single(app.start(workflow).await.unwrap()),
            Built::Group(workflow) => Started::Group(app.start(workflow).await.unwrap().results().to_vec()),
            Built::FanOut(workflow) => Started::Group(app.start(workflow).await.unwrap().results().to_vec()),
        }
    }

    /// How it has ended. The worker must be idle; `patience` is the time to find the failure of an earlier step.
    pub async fn end(&self, patience: Duration) -> End {
        let members = match self {
            Started::Single(result) => return end(result, patience).await,
            Started::Group(members) => members,
        };
        let mut values = Some(Vec::new());
        for member in members {
            match end(member, patience).await {
                End::Value(value) => values.iter_mut().for_each(|values| values.push(value.clone())),
                End::Hangs => values = None,
                failure => return failure,
            }
        }
        values.map_or(End::Hangs, |values| End::Value(values.into()))
    }
}

async fn end(result: &AsyncResult, patience: Duration) -> End {
    let is_ready = result.ready().await.unwrap();
    match if is_ready { result.get().await } else { result.get_timeout(patience).await } {
        Ok(value) => End::Value(json!(value)),
        Err(ResultError::Task { exception, .. }) => End::Failure(exception.kind),
        Err(ResultError::Revoked(_)) => End::Failure("TaskRevokedError".to_owned()),
        Err(ResultError::Timeout) => End::Hangs,
        Err(error) => panic!("{error}"),
    }
}

/// A workflow that keeps the type of its ending, so that a final group is sent as a group.
enum Built {
    Single(Workflow<Value, AnyInput>),
    Group(Workflow<Value, AnyInput, Group>),
    FanOut(Workflow<Value, AnyInput, FanOut>),
}

impl Built {
    fn untyped(self) -> Workflow<Value, AnyInput> {
        match self {
            Built::Single(workflow) => workflow,
            Built::Group(workflow) => workflow.untyped(),
            Built::FanOut(workflow) => workflow.untyped(),
        }
    }

    fn then(self, next: Built) -> Self {
        match next {
            Built::Single(next) => Built::Single(self.untyped().then(next)),
            Built::Group(next) => Built::FanOut(self.untyped().then(next)),
            Built::FanOut(next) => Built::FanOut(self.untyped().then(next)),
        }
    }

    fn on_error(self, errback: TaskCall<Value, AnyInput>) -> Self {
        match self {
            Built::Single(workflow) => Built::Single(workflow.on_error(errback)),
            Built::Group(workflow) => Built::Group(workflow.on_error(errback)),
            Built::FanOut(workflow) => Built::FanOut(workflow.on_error(errback)),
        }
    }
}

/// `App::start` takes no arguments, so the first tasks get `first_args` here.
fn build(node: &Node, first_args: &[Json]) -> Built {
    let children = node.children.iter();
    let built = match node.kind {
        Kind::Chain | Kind::Chord => {
            let steps =
                children.enumerate().map(|(i, next)| build(next, if i == 0 { first_args } else { &[] }));
            steps.reduce(Built::then).unwrap()
        }
        Kind::Group => Built::Group(group(children.map(|member| build(member, first_args).untyped()))),
        _ => Built::Single(call(node, first_args).into_workflow()),
    };
    node.on_error.iter().fold(built, |built, errback| built.on_error(call(errback, &[])))
}

fn call(node: &Node, first_args: &[Json]) -> TaskCall<Value, AnyInput> {
    let task = first_args.iter().chain(&node.args).fold(signature("step"), TaskCall::arg);
    let task = task.kwarg("node", &json!(node).to_string());
    let task = node.link.iter().fold(task, |task, callback| task.link(call(callback, &[])));
    if node.immutable { task.immutable() } else { task }
}
