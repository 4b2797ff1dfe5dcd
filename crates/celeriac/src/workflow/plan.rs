//! A workflow without its types, and its form on the wire.
//!
//! Celery has many forms for the same workflow, and its workers do not finish all of them. This is the plainest one: a
//! flat chain of tasks and chords, where each body is one task, and only the last step of all may be a group. Where
//! that takes one more task, it is `celery.accumulate`, as in Celery's `replace`.

use std::sync::Arc;

use celeriac_protocol::{Signature, Value};
use celeriac_worker::canvas;
use uuid::Uuid;

use crate::lineage::{Lineage, StepIds};

/// Steps that run one after the other.
#[derive(Debug, Clone, Default)]
pub(super) struct Plan {
    steps: Vec<Step>,
    /// The members of a group after the steps. Each has a single result.
    group: Option<Vec<Plan>>,
    /// Whether it starts with a group, so that Celery would make it one chord with the rest as its body. If such a
    /// chord is in another chord's header, Celery's worker never fails the outer one. So `Step::on_error` copies the
    /// outer error callbacks to it. It is false inside a nested group, because Celery does not look there.
    is_chord: bool,
    /// Whether it is a group that was passed as a list of members, as in `chord(group, body)`. Celery does not see such
    /// a group as nested, so its members keep `is_chord`.
    is_unrolled: bool,
}

#[derive(Debug, Clone)]
struct Step {
    /// With a header, the task is the body of a chord.
    header: Option<Vec<Plan>>,
    task: Signature,
}

impl Plan {
    pub(super) fn task(task: Signature) -> Self {
        Plan { steps: vec![Step { header: None, task }], ..Plan::default() }
    }

    pub(super) fn empty_group() -> Self {
        Plan { group: Some(Vec::new()), ..Plan::default() }
    }

    /// Adds a member to a group. As in Celery, a member that is itself a group is replaced by its members.
    pub(super) fn and(mut self, member: Plan) -> Self {
        let members = self.group.get_or_insert_default();
        if member.steps.is_empty() {
            let nest = |inner: Plan| Plan { is_chord: inner.is_chord && member.is_unrolled, ..inner };
            members.extend(member.group.unwrap_or_default().into_iter().map(nest));
        } else {
            members.push(member.with_single_result());
        }
        self
    }

    pub(super) fn unrolled(self) -> Self {
        Plan { is_unrolled: true, ..self }
    }

    /// Appends steps. A final group becomes the header of the next task, or gets `celery.accumulate` as its body if no
    /// plain task follows.
    pub(super) fn then(mut self, mut next: Plan) -> Self {
        // Without steps, this plan is a bare group, so the result starts with a group.
        let is_chord = self.steps.is_empty();
        match next.steps.first_mut() {
            Some(Step { header: header @ None, .. }) => *header = self.group.take(),
            _ => self = self.with_single_result(),
        }
        self.steps.extend(next.steps);
        Plan { steps: self.steps, group: next.group, is_chord, is_unrolled: false }
    }

    /// Turns a final group into a chord, whose body `celery.accumulate` returns the members' results as one list.
    pub(super) fn with_single_result(mut self) -> Self {
        if let Some(header) = self.group.take() {
            let last = header.last().unwrap_or(&self).steps.last();
            let task = canvas::accumulate(last.map(|step| &step.task));
            self.steps.push(Step { header: Some(header), task });
        }
        self
    }

    /// Adds an error callback to all tasks, except those in headers: their failure fails the body.
    pub(super) fn on_error(&mut self, errback: &Signature) {
        self.steps.iter_mut().for_each(|step| step.on_error(errback));
        self.group.iter_mut().flatten().for_each(|member| member.on_error(errback));
    }

    /// Sends the tasks that have no destination of their own to a queue.
    pub(super) fn queue(&mut self, queue: &str) {
        for Step { task, .. } in &mut self.steps {
            if ["queue", "exchange", "routing_key"].iter().all(|key| task.options.get(key).is_none()) {
                task.options.insert("queue", queue);
            }
        }
        let headers = self.steps.iter_mut().flat_map(|step| &mut step.header);
        headers.chain(&mut self.group).flatten().for_each(|member| member.queue(queue));
    }

    pub(super) fn has_chord(&self) -> bool {
        self.steps.iter().any(|step| step.header.is_some())
            || self.group.iter().flatten().any(Plan::has_chord)
    }

    /// Gives each task its id (`celery/canvas.py`, `freeze`).
    pub(super) fn freeze(self, caller: Caller<'_>) -> Frozen {
        let mut lineage = Lineage::default();
        let mut steps: Vec<_> =
            self.steps.into_iter().map(|step| step.freeze(caller, &mut lineage)).collect();
        let Some(members) = self.group else {
            return Frozen { steps, group: None, results: vec![lineage], earlier: Arc::default() };
        };
        let earlier = Arc::new(lineage);
        let (members, mut results) = freeze_members(members, caller);
        results.iter_mut().for_each(|member| member.earlier = Some(earlier.clone()));
        let id = new_id();
        steps.push(with_id(canvas::group(members), &id));
        Frozen { steps, group: Some(id), results, earlier }
    }
}

/// What the program that waits for the results asks of the tasks.
#[derive(Clone, Copy, Default)]
pub(super) struct Caller<'a> {
    /// Its queue for `rpc://`.
    pub(super) reply_to: Option<&'a str>,
    /// The default of `ignore_result`, by the name of a task.
    pub(super) ignores_result: Option<&'a dyn Fn(&str) -> bool>,
    /// The ids of the root and the parent, if a task starts the workflow.
    pub(super) ancestors: Option<(&'a str, &'a str)>,
}

/// A workflow whose tasks have ids.
pub(super) struct Frozen {
    /// The steps of its chain.
    pub(super) steps: Vec<Signature>,
    /// The id of its final group.
    pub(super) group: Option<String>,
    /// The ids of the tasks that lead to its result. After a final group, there is one `Lineage` for each member.
    pub(super) results: Vec<Lineage>,
    /// The steps before the final group.
    pub(super) earlier: Arc<Lineage>,
}

impl Step {
    fn on_error(&mut self, errback: &Signature) {
        let mut errbacks =
            self.task.options.get("link_error").and_then(Value::as_list).unwrap_or_default().to_vec();
        errbacks.push(errback.clone().into_value());
        self.task.options.insert("link_error", errbacks);
        let chords = self.header.iter_mut().flatten().filter(|member| member.is_chord);
        for chord in chords.filter_map(|member| member.steps.first_mut()) {
            chord.on_error(&canvas::copy_for_celery(errback));
        }
    }

    fn freeze(self, caller: Caller<'_>, lineage: &mut Lineage) -> Signature {
        let Step { header, mut task } = self;
        let own_id = task.options.get("task_id").and_then(Value::as_str);
        let (id, has_own_id) = (own_id.map_or_else(new_id, str::to_owned), own_id.is_some());
        let option = task.options.get("ignore_result").and_then(Value::as_bool);
        let is_ignored =
            option.unwrap_or_else(|| caller.ignores_result.is_some_and(|ignores| ignores(&task.task)));
        task.options.insert("ignore_result", is_ignored);
        if let Some(queue) = caller.reply_to.filter(|_| task.options.get("reply_to").is_none()) {
            task.options.insert("reply_to", queue);
        }
        if let Some((root, parent)) = caller.ancestors {
            task.options.insert("root_id", root);
            task.options.insert("parent_id", parent);
        }
        let task = with_id(task, &id);
        let (members, header) = header.map(|header| freeze_members(header, caller)).unzip();
        let header = header.unwrap_or_default();
        lineage.steps.push(StepIds {
            id: id.clone(),
            has_own_id,
            task: task.task.clone(),
            is_ignored,
            header,
        });
        let Some(members) = members else { return task };
        // The chord shares its body's id, because Celery's worker stores an earlier step's failure under the chord's.
        with_id(canvas::chord(with_id(canvas::group(members), &new_id()), task), &id)
    }
}

fn freeze_members(members: Vec<Plan>, caller: Caller<'_>) -> (Vec<Signature>, Vec<Lineage>) {
    let freeze = |member: Plan| {
        let Frozen { steps, mut results, .. } = member.freeze(caller);
        let signature = <[Signature; 1]>::try_from(steps).map_or_else(canvas::chain, |[only]| only);
        (signature, results.pop().unwrap_or_default())
    };
    members.into_iter().map(freeze).unzip()
}

fn with_id(mut signature: Signature, id: &str) -> Signature {
    signature.options.insert("task_id", id);
    signature
}

fn new_id() -> String {
    Uuid::new_v4().to_string()
}
