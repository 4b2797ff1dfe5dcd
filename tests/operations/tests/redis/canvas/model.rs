//! Says how a workflow should end and which tasks should run, without a broker and without signatures.

use serde::Deserialize;
use serde_json::Value as Json;

use super::cases::{Case, Kind, Node};

/// `max_retries` of the task `step`.
const MAX_RETRIES: u32 = 2;

/// What the client learns.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum End {
    Value(Json),
    /// The kind of exception; in a group, that of the first member that has one.
    Failure(String),
    /// Nothing runs any more, and the client would wait forever.
    Hangs,
    /// The client raised this kind of exception when it built or sent the workflow.
    Refused(String),
}

/// All that is compared.
#[derive(Debug, Clone, PartialEq)]
pub struct Outcome {
    pub end: End,
    /// The tag and the arguments of each run of a task or callback, sorted.
    pub runs: Vec<(u32, String)>,
}

impl Outcome {
    pub fn new(end: End, mut runs: Vec<(u32, String)>) -> Self {
        runs.sort();
        Outcome { end, runs }
    }

    pub fn expected(case: &Case) -> Self {
        let mut model = Model::default();
        let end = match model.run(&case.workflow, &case.args, &[], &[]) {
            Ok(value) => End::Value(value),
            Err(Failed { kind, .. }) => End::Failure(kind.to_owned()),
        };
        Outcome::new(end, model.runs)
    }
}

/// Whether a failed header may call an error callback that the model does not expect. Celery's client leaves that of a
/// body on it even if it starts with a group. Celery's worker calls it too, unless it never notices the failure.
pub fn misses_an_errback_of_celery(case: &Case) -> bool {
    let is_missed = |body: &Node| body.on_error.is_some() && of_first_task(body, &[]).is_none();
    matches!(Outcome::expected(case).end, End::Failure(_))
        && case.workflow.any(&|node| node.kind == Kind::Chord && is_missed(&node.children[1]))
}

/// What a task returns that neither fails nor is replaced.
pub fn compute(kind: Kind, args: &[Json]) -> Json {
    fn sum(value: &Json) -> u64 {
        value.as_array().map_or(value.as_u64().unwrap_or(0), |items| items.iter().map(sum).sum())
    }
    fn digest(value: &Json) -> u64 {
        let Some(items) = value.as_array() else { return value.as_u64().unwrap_or(0) };
        items.iter().fold(7, |result, item| (result * 31 + digest(item)) * 17 % 1_000_003)
    }
    match kind {
        Kind::Sum => sum(&args.into()).into(),
        Kind::Product => args.iter().map(sum).product::<u64>().into(),
        Kind::Digest => digest(&args.into()).into(),
        _ => Json::Null,
    }
}

struct Failed {
    kind: &'static str,
    /// Whether a member of a final group has failed. The task that collects its results then fails too.
    in_group: bool,
}

#[derive(Default)]
struct Model {
    runs: Vec<(u32, String)>,
}

impl Model {
    /// `errbacks` are the tags of the error callbacks around the node. Those of a chain do not apply to the header of a
    /// chord, so only `final_errbacks` apply to a group at the node's end.
    fn run(
        &mut self,
        node: &Node,
        input: &[Json],
        errbacks: &[u32],
        final_errbacks: &[u32],
    ) -> Result<Json, Failed> {
        let (errbacks, final_errbacks) = (with_own(node, errbacks), with_own(node, final_errbacks));
        match node.kind {
            Kind::Chain | Kind::Chord => self.chain(&node.children, input, &errbacks, &final_errbacks),
            Kind::Group => self.group(&node.children, input, &final_errbacks),
            _ => self.task(node, input, &errbacks),
        }
    }

    fn chain(
        &mut self,
        steps: &[Node],
        input: &[Json],
        errbacks: &[u32],
        final_errbacks: &[u32],
    ) -> Result<Json, Failed> {
        let (first, later) = steps.split_first().unwrap();
        let Some(next) = later.first() else { return self.run(first, input, errbacks, final_errbacks) };
        let result = self.run(first, input, errbacks, &[]);
        let value = self.collect(result, &of_first_task(next, errbacks).unwrap_or(errbacks.to_vec()))?;
        self.chain(later, &[value], errbacks, final_errbacks)
    }

    fn group(&mut self, members: &[Node], input: &[Json], errbacks: &[u32]) -> Result<Json, Failed> {
        let (mut values, mut failure) = (Vec::new(), None);
        for member in members {
            let result = if member.kind == Kind::Group {
                self.run(member, input, &[], errbacks)
            } else {
                self.single(member, input, errbacks)
            };
            match result {
                Ok(Json::Array(inner)) if member.kind == Kind::Group => values.extend(inner),
                Ok(value) => values.push(value),
                Err(Failed { kind, .. }) => failure = failure.or(Some(kind)),
            }
        }
        failure.map_or(Ok(values.into()), |kind| Err(Failed { kind, in_group: true }))
    }

    fn task(&mut self, node: &Node, input: &[Json], errbacks: &[u32]) -> Result<Json, Failed> {
        let args = [if node.immutable { &[] } else { input }, &node.args].concat();
        for _ in 0..=node.retries.min(MAX_RETRIES) {
            self.runs.push((node.tag, Json::from(&*args).to_string()));
        }
        let value = match node.kind {
            _ if node.retries > MAX_RETRIES => return Err(self.fail("MaxRetriesExceededError", errbacks)),
            Kind::Fail => return Err(self.fail("ValueError", errbacks)),
            Kind::Replace => self.single(&node.children[0], &[], errbacks)?,
            kind => compute(kind, &args),
        };
        if let Some(callback) = &node.link {
            let _ = self.run(callback, std::slice::from_ref(&value), &[], &[]);
        }
        Ok(value)
    }

    /// Runs a workflow that must have one result: a member of a group, or a replacement.
    fn single(&mut self, node: &Node, input: &[Json], errbacks: &[u32]) -> Result<Json, Failed> {
        let result = self.run(node, input, errbacks, &[]);
        self.collect(result, errbacks)
    }

    /// Fails the body of a chord, which has these error callbacks, if its header has failed.
    fn collect(&mut self, result: Result<Json, Failed>, errbacks: &[u32]) -> Result<Json, Failed> {
        result.map_err(|failed| if failed.in_group { self.fail("ChordError", errbacks) } else { failed })
    }

    fn fail(&mut self, kind: &'static str, errbacks: &[u32]) -> Failed {
        self.runs.extend(errbacks.iter().map(|&tag| (tag, "[]".to_owned())));
        Failed { kind, in_group: false }
    }
}

fn with_own(node: &Node, errbacks: &[u32]) -> Vec<u32> {
    errbacks.iter().copied().chain(node.on_error.as_ref().map(|errback| errback.tag)).collect()
}

/// The error callbacks of the task that a node starts with; `None` if it starts with a group.
fn of_first_task(node: &Node, errbacks: &[u32]) -> Option<Vec<u32>> {
    match node.kind {
        Kind::Group | Kind::Chord => None,
        Kind::Chain => of_first_task(&node.children[0], &with_own(node, errbacks)),
        _ => Some(with_own(node, errbacks)),
    }
}
