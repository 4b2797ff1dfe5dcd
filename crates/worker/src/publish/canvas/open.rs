//! *Opens* a signature: finds the tasks that are sent first, and puts the rest of the workflow into their options
//! (`celery/canvas.py`, `apply_async` of chains, groups and chords).
//!
//! Ids that the caller has set are kept, because it waits for them.

use std::sync::Arc;

use celeriac_protocol::{Map, Signature, Value};

use super::accumulate::accumulate;
use super::signatures::{
    body, chain, change_end, chord, continue_with, extend, fill, group, is, link_error, list, new_id,
    prepend, signatures, tasks, text,
};
use crate::error::SendError;

/// How deep signatures may be nested.
const MAX_DEPTH: usize = 32;
/// The options that make a task a member of a group or a part of a chord.
const MEMBERSHIP: [&str; 3] = ["group_id", "group_index", "chord"];

/// What a signature starts with.
pub(super) enum Opened {
    /// One task. The later steps of its chain are in its option `chain`.
    Task(Signature),
    /// Members that all get `args`. If the group is in the header of a chord, they carry its body.
    Group { members: Vec<Signature>, args: Vec<Value>, outer_body: Option<Value> },
    /// The members of a header, which all get `args` and carry the body. Each of them counts as one part.
    Chord { id: String, members: Vec<Signature>, args: Vec<Value>, body: Signature },
}

/// Fails if the signature is nested too deeply, incomplete, or of a kind that only Python has.
pub(super) fn open(signature: Signature, depth: usize) -> Result<Opened, SendError> {
    check_depth(depth)?;
    match signature.subtask_type.as_deref() {
        Some("chain") => open_chain(signature, depth),
        Some("group") => open_group(signature, depth),
        Some("chord") => open_chord(signature, depth),
        Some(kind @ ("chunks" | "xmap" | "xstarmap")) => {
            Err(SendError::Encode(format!("Rust tasks cannot start a {kind}")))
        }
        _ => Ok(Opened::Task(signature)),
    }
}

/// Iterates over the tasks of steps that never run, as far as a client or a chord may wait for them. It leaves out the
/// headers of chords.
pub(super) struct Unreached {
    /// The steps to visit, each with the body of the chord that it is a part of. A group's members share one copy.
    pending: Vec<(Signature, Option<Arc<Value>>)>,
}

impl Unreached {
    pub(super) fn new(steps: Vec<Signature>) -> Self {
        Unreached { pending: steps.into_iter().map(|step| (step, None)).collect() }
    }

    fn take_later_steps(&mut self, signature: &mut Signature) {
        self.pending
            .extend(signatures(signature.options.remove("chain")).into_iter().map(|step| (step, None)));
    }
}

impl Iterator for Unreached {
    type Item = Signature;

    fn next(&mut self) -> Option<Signature> {
        while let Some((mut signature, body)) = self.pending.pop() {
            body.iter().for_each(|body| fill(&mut signature.options, "chord", Value::clone(body)));
            self.take_later_steps(&mut signature);
            // A signature that cannot be opened counts as one task, so that its id still gets a state.
            let unopened = Signature {
                options: signature.options.clone(),
                ..Signature::new(&signature.task, Vec::new())
            };
            match open(signature, 0).unwrap_or(Opened::Task(unopened)) {
                Opened::Task(mut task) => {
                    self.take_later_steps(&mut task);
                    return Some(task);
                }
                Opened::Group { members, outer_body, .. } => {
                    let body = outer_body.map(Arc::new);
                    self.pending.extend(members.into_iter().rev().map(|member| (member, body.clone())));
                }
                Opened::Chord { body, .. } => self.pending.push((body, None)),
            }
        }
        None
    }
}

/// Hands the chain's options to its steps, and opens the first step, which carries the others.
fn open_chain(mut chain: Signature, depth: usize) -> Result<Opened, SendError> {
    let mut options = chain.options;
    let mut steps = with_chords(splice(chain.kwargs.remove("tasks"), "chain", depth)?, depth)?;
    if let Some(last) = steps.last_mut() {
        // `change_end` edits the options of the step, or of its body if it is a chord. `fill` sets only a missing one.
        let (id, link) = (options.remove("task_id"), options.remove("link"));
        change_end(last, &mut |end| {
            // The id of a chain is the id of its last task.
            id.iter().for_each(|id| fill(end, "task_id", id.clone()));
            extend(end, "link", link.clone());
        });
        // These go to the last step itself, even if it is a chord: after an earlier failure, Celery's worker looks for them there.
        for key in MEMBERSHIP {
            if let Some(value) = options.remove(key).filter(|value| !value.is_null()) {
                last.options.insert(key, value);
            }
        }
    }
    if let Some(errbacks) = options.remove("link_error") {
        steps.iter_mut().for_each(|step| link_error(step, &errbacks));
    }
    // From here on the steps are in reverse order, as messages have them.
    let mut later = signatures(options.remove("chain"));
    later.extend(steps.into_iter().rev());
    let Some(mut first) = later.pop() else {
        return Ok(Opened::Group { members: Vec::new(), args: Vec::new(), outer_body: None });
    };
    continue_with(&mut first.options, Some(list(later))); // appends to its option `chain`
    for (key, value) in options {
        first.options.insert(key, value);
    }
    prepend(&mut first, &chain.args);
    open(first, depth + 1)
}

/// Replaces each group that is followed by another step with a chord.
fn with_chords(steps: Vec<Signature>, depth: usize) -> Result<Vec<Signature>, SendError> {
    let (mut later, mut nesting) = (Vec::with_capacity(steps.len()), 0);
    for step in steps.into_iter().rev() {
        let body = later.pop_if(|_| is(&step, "group"));
        nesting = if body.is_some() { nesting + 1 } else { 0 };
        check_depth(depth + nesting)?;
        later.push(if let Some(body) = body { upgrade(step, body) } else { step });
    }
    later.reverse();
    Ok(later)
}

/// The chord of a group and the step after it.
fn upgrade(mut header: Signature, body: Signature) -> Signature {
    // Celery gives a group at the end of a chord's member the id of that outer chord. The new chord needs its own id.
    if header.options.get("task_id") == header.options.get("group_id") {
        header.options.remove("task_id");
    }
    Signature { args: std::mem::take(&mut header.args), ..chord(header, body) }
}

fn open_group(mut group: Signature, depth: usize) -> Result<Opened, SendError> {
    let mut later = signatures(group.options.remove("chain"));
    if let Some(body) = later.pop() {
        let mut chord = upgrade(group, body);
        continue_with(&mut chord.options, Some(list(later)));
        return open_chord(chord, depth);
    }
    let mut members = splice(group.kwargs.remove("tasks"), "group", depth)?;
    let outer_body = group.options.remove("chord").filter(|body| !body.is_null());
    // Inside the header of a chord, the members count under that chord's group id.
    let id = outer_body.as_ref().and_then(|_| text(&group.options, "group_id"));
    let id = id.or_else(|| text(&group.options, "task_id")).unwrap_or_else(new_id);
    for (index, member) in (0_i64..).zip(&mut members) {
        // `fill` keeps a value that is set, as it is for a member that Celery has frozen in a larger canvas.
        fill(&mut member.options, "group_id", id.as_str());
        fill(&mut member.options, "group_index", index);
    }
    Ok(Opened::Group { members, args: group.args, outer_body })
}

fn open_chord(mut chord: Signature, depth: usize) -> Result<Opened, SendError> {
    let missing = |what| SendError::Encode(format!("Rust tasks cannot start a chord without a {what}"));
    let body = chord.kwargs.remove("body").and_then(|body| Signature::from_value(body).ok());
    let mut body = body.ok_or_else(|| missing("body"))?;
    let mut header = match chord.kwargs.remove("header") {
        Some(members @ Value::List(_)) => group(signatures(Some(members))),
        header => {
            header.and_then(|header| Signature::from_value(header).ok()).ok_or_else(|| missing("header"))?
        }
    };
    give_to_body(chord.options, &mut body.options);
    let mut members = Vec::new();
    for member in splice(header.kwargs.remove("tasks"), "group", depth)? {
        match last_task(&member, depth)? {
            None => {} // a member without tasks is left out
            // A member that ends with a group gets a step that collects the results, so that it counts as one part.
            Some(last) if is(&last, "group") => members.push(chain(vec![member, accumulate(Some(&last))])),
            Some(_) => members.push(member),
        }
    }
    if members.is_empty() {
        prepend(&mut body, &[Value::List(Vec::new())]);
        return open(body, depth + 1);
    }
    let id = text(&header.options, "task_id").unwrap_or_else(new_id);
    for (index, member) in (0_i64..).zip(&mut members) {
        member.options.insert("group_id", id.as_str());
        member.options.insert("group_index", index);
        member.options.remove("chord");
    }
    Ok(Opened::Chord { id, members, args: chord.args, body })
}

/// The options of a chord are those of its body.
fn give_to_body(options: Map, body: &mut Map) {
    for (key, value) in options.into_iter().filter(|(_, value)| !value.is_null()) {
        match &*key {
            "task_id" => fill(body, "task_id", value),
            "link" => extend(body, "link", Some(value)),
            "link_error" => extend(body, "link_error", Some(value)),
            "chain" => continue_with(body, Some(value)),
            _ => drop(body.insert(key, value)),
        }
    }
    // If the body is never called, an error is stored under its id.
    fill(body, "task_id", new_id());
}

/// The group with which a signature ends, or a placeholder if it ends with a plain task; `None` if it has no tasks
/// (`celery/canvas.py`, `_descend`).
fn last_task(signature: &Signature, depth: usize) -> Result<Option<Signature>, SendError> {
    check_depth(depth)?;
    let inner = match signature.subtask_type.as_deref() {
        Some("chord") => body(signature),
        Some("chain") => splice(signature.kwargs.get("tasks").cloned(), "chain", depth)?.pop(),
        Some("group") => return Ok(Some(signature.clone()).filter(|group| !tasks(group).is_empty())),
        _ => return Ok(Some(Signature::default())),
    };
    inner.map_or(Ok(None), |inner| last_task(&inner, depth + 1))
}

/// The id of the task with which a member of a header ends. If there is none, the member gets one for that task.
pub(super) fn end_id(member: &mut Signature, depth: usize) -> Result<String, SendError> {
    fn given(signature: &Signature, depth: usize) -> Result<Option<String>, SendError> {
        check_depth(depth)?;
        let last = match signature.subtask_type.as_deref() {
            Some("chord") => body(signature),
            Some("chain") => splice(signature.kwargs.get("tasks").cloned(), "chain", depth)?.pop(),
            _ => None,
        };
        let inner = last.map_or(Ok(None), |last| given(&last, depth + 1))?;
        Ok(inner.or_else(|| text(&signature.options, "task_id")))
    }
    let id = given(member, depth)?.unwrap_or_else(new_id);
    fill(&mut member.options, "task_id", id.as_str());
    Ok(id)
}

/// The tasks of a group or chain. A nested one of the same kind is replaced by its tasks. In a chain, so is a group of
/// one task (`maybe_unroll_group`) or none; before Celery 5.7, a chord waited forever for the end of an empty one.
fn splice(list: Option<Value>, kind: &str, depth: usize) -> Result<Vec<Signature>, SendError> {
    check_depth(depth)?;
    let mut all = Vec::new();
    for mut task in signatures(list) {
        let size = task.kwargs.get("tasks").and_then(Value::as_list).map_or(0, <[_]>::len);
        if is(&task, kind) || (is(&task, "group") && size <= 1) {
            let mut inner = splice(task.kwargs.remove("tasks"), kind, depth + 1)?;
            // The outer arguments go to the first step of a chain, and to all members of a group.
            let takers = if kind == "chain" { 1 } else { inner.len() };
            inner.iter_mut().take(takers).for_each(|inner| prepend(inner, &task.args));
            all.extend(inner);
        } else {
            all.push(task);
        }
    }
    Ok(all)
}

fn check_depth(depth: usize) -> Result<(), SendError> {
    if depth > MAX_DEPTH {
        return Err(SendError::Encode(format!("signatures are nested more than {MAX_DEPTH} levels deep")));
    }
    Ok(())
}
