//! Passes waiting requests to Python as slots become free.

use celeriac_worker::{RequestInfo, Start};
use chrono::Utc;

use super::{CeleryPool, State};
use crate::pool::Token;
use crate::task_call::TaskCall;

impl CeleryPool {
    pub(super) fn fill_slots(&self, state: &mut State) {
        while state.slots.len() < state.concurrency
            && let Some(token) = state.waiting.pop_front()
        {
            if self.pass_to_python(state, token) {
                state.slots.insert(token);
            }
        }
        self.load.send_replace(state.waiting.len() + state.slots.len());
    }

    /// Sends a request to its strategy. Returns false if it is not to run any more.
    pub(super) fn pass_to_python(&self, state: &mut State, token: Token) -> bool {
        let Some(held) = state.requests.get(token) else { return false };
        match held.request.check_start(&self.parts.revokes, Utc::now()) {
            Start::Allowed => {
                let info = held.request.info.clone();
                return self.send(state, token, &info);
            }
            // Another worker may have the message by now.
            Start::Unclaimed => drop(state.requests.remove(token)),
            Start::Revoked(revocation) => {
                if let Some(held) = state.requests.remove(token) {
                    self.settler.discard_soon(held, revocation);
                }
            }
        }
        false
    }

    /// Removes the request and returns false if Python does not get it.
    fn send(&self, state: &mut State, token: Token, info: &RequestInfo) -> bool {
        let settings = &self.parts.settings;
        let call = match TaskCall::new(info, &settings.hostname, &settings.accept) {
            Ok(call) => call,
            Err(error) => {
                if let Some(held) = state.requests.remove(token) {
                    self.settler.refuse(held, &error);
                }
                return false;
            }
        };
        if self.main.task(token, &call.as_call()).is_err() {
            state.requests.remove(token); // it goes back to its queue
            return false;
        }
        // Celery's pool does not report whether the messages that a task sends have arrived. So the run counts as
        // doubtful, and a redelivery runs again. The exception is a broker like Redis, where a failed send raises in
        // the task.
        if !self.parts.producer.publisher().transport().quirks().celery_confirms_sends {
            info.progress.doubt();
        }
        true
    }
}
