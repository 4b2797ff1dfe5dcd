//! Tasks that have succeeded while their results are on the way to the store (`python/celeriac/fast/deferred.py`).
//!
//! A child answers such a job twice: when it has sent the result, and when the store has confirmed or refused it. The request
//! waits here in between. `look_up.rs` asks the store if the second answer is late.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use celeriac_worker::RequestInfo;

use super::job::{ChildId, Token};
use super::requests::HeldRequest;
use crate::host::{Answer, Stage};

/// How long a second answer may take before the store is asked. The time doubles with each attempt.
pub(super) const LOOK_UP_AFTER: Duration = Duration::from_millis(50);

#[derive(Default)]
pub(super) struct Unconfirmed {
    pub tasks: HashMap<Token, Task>,
    /// The encoded results that are not confirmed yet, which are stored again if their child dies. A result can stay
    /// here after its task is settled.
    pub values: HashMap<Token, (ChildId, Arc<RequestInfo>, Vec<u8>)>,
    /// Whether `look_up.rs` runs.
    pub is_watched: bool,
}

pub(super) struct Task {
    pub child: ChildId,
    /// `None` while `look_up.rs` has the request and asks the main process. A second answer must not settle the task
    /// meanwhile, because the main process may be sending the body of its chord.
    pub held: Option<HeldRequest>,
    pub answer: Answer,
    /// Whether the second answer has arrived.
    pub is_final: bool,
    /// When the store is asked next, and how often it has lacked the result.
    pub due: Instant,
    pub attempts: u32,
}

impl Unconfirmed {
    pub(super) fn insert(&mut self, child: ChildId, held: HeldRequest, answer: Answer) {
        let (token, due) = (answer.token, Instant::now() + LOOK_UP_AFTER);
        self.tasks.insert(token, Task { child, held: Some(held), answer, is_final: false, due, attempts: 0 });
    }

    pub(super) fn contains(&self, token: Token) -> bool {
        self.tasks.contains_key(&token)
    }

    /// Takes the second answer for a task. `Stage::Final` replaces the first answer, for example because the store has
    /// refused the result. Returns the request and its outcome if it can be settled now.
    pub(super) fn answered(&mut self, answer: Answer, stage: Stage) -> Option<(HeldRequest, Answer)> {
        let token = answer.token;
        let task = self.tasks.get_mut(&token).filter(|task| !task.is_final && stage != Stage::ResultSent)?;
        task.is_final = true;
        if stage == Stage::Final {
            task.answer = Answer { runtime: task.answer.runtime, ..answer };
        }
        let held = task.held.take()?;
        Some((held, self.tasks.remove(&token)?.answer))
    }

    /// Returns true if the caller has to start `look_up.rs`.
    pub(super) fn needs_watcher(&mut self) -> bool {
        !self.tasks.is_empty() && !std::mem::replace(&mut self.is_watched, true)
    }

    pub(super) fn take_all(&mut self) -> Vec<(HeldRequest, Answer)> {
        self.tasks.drain().filter_map(|(_, task)| Some((task.held?, task.answer))).collect()
    }
}
