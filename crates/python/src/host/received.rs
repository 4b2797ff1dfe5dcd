//! Reads the messages of a child, a process that runs tasks. A *job* is a task as the child gets it, and a *token* is
//! the job's number.

use celeriac_broker::commit::Batch;
use celeriac_protocol::{Value, time};
use chrono::{DateTime, Utc};

use super::error::HostError;
use super::message::{Answer, AnswerState, Bye, parts, unexpected, unsigned};

#[derive(Debug, PartialEq)]
pub enum Received {
    /// It can take jobs.
    Up,
    /// Replies about jobs that have ended.
    Done(Vec<Reply>),
    /// A job runs since this time, in nanoseconds of the monotonic clock.
    Began { token: u64, since: u64 },
    /// The task with this id is about to send its retry, with this ETA.
    Retries(String, Option<DateTime<Utc>>),
    /// It gives back jobs that it has taken and not begun, after [`Child::recall`](super::Child::recall).
    Left(Vec<u64>),
    /// It exits after this message. It has not begun any job that it has not answered.
    Bye(Bye),
}

/// All that a child says about a job that has ended.
#[derive(Debug, PartialEq)]
pub struct Reply {
    pub answer: Answer,
    pub(crate) stage: Stage,
    pub(crate) sends: Sends,
    /// The encoded result, while that is on its way to the store. If the child dies, the messenger stores it again.
    pub(crate) value: Option<Vec<u8>>,
    /// What the messenger has to commit before the success counts (`python/celeriac/guards/commits.py`).
    pub(crate) end: Option<Batch>,
}

/// A child replies twice if it does not wait for the result store (`python/celeriac/fast/deferred.py`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stage {
    /// This is the outcome. If it is a second reply, it replaces the first one.
    Final,
    /// The result is on its way to the store, so another reply follows.
    ResultSent,
    /// The store has confirmed the result, so the first reply is the outcome. Only the token of this one counts.
    ResultStored,
}

/// Whether a job has sent messages, and whether the broker has confirmed all (`python/celeriac/messenger/sends.py`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Sends {
    Nothing,
    Confirmed,
    Unconfirmed,
}

impl Received {
    pub(super) fn read(message: &Value) -> Result<Self, HostError> {
        match parts(message) {
            Some(("up", [_])) => Ok(Received::Up),
            Some(("done", [Value::List(answers)])) => {
                let read = |answer| Reply::read(answer).ok_or_else(|| unexpected(answer));
                answers.iter().map(read).collect::<Result<_, _>>().map(Received::Done)
            }
            Some(("began", [token, since])) => match (unsigned(token), unsigned(since)) {
                (Some(token), Some(since)) => Ok(Received::Began { token, since }),
                _ => Err(unexpected(message)),
            },
            Some(("retries", [Value::String(id), eta @ ..])) => {
                Ok(Received::Retries(id.clone(), eta.first().and_then(|eta| time::parse(eta.as_str()?))))
            }
            Some(("left", [Value::List(tokens)])) => {
                let tokens = tokens.iter().map(|token| unsigned(token).ok_or_else(|| unexpected(message)));
                tokens.collect::<Result<_, _>>().map(Received::Left)
            }
            Some(("bye", [Value::String(reason)])) if reason == "limit" => Ok(Received::Bye(Bye::Limit)),
            Some(("bye", [_])) => Ok(Received::Bye(Bye::Exit)),
            _ => Err(unexpected(message)),
        }
    }
}

impl Reply {
    /// Reads a tuple of `python/celeriac/answers.py`. Its detail is a traceback, the stage of a success, or `requeue`.
    /// The encoded result or the batch of its end may follow, and then whether a message of the job is unconfirmed.
    fn read(answer: &Value) -> Option<Self> {
        let [token, state, runtime, text, detail, _rss, rest @ ..] = answer.as_list()? else { return None };
        let detail = detail.as_str()?;
        let state = match state.as_str()? {
            "ok" => AnswerState::Ok,
            "failure" => AnswerState::Failure,
            "retry" => AnswerState::Retry,
            "ignore" => AnswerState::Ignore,
            "reject" => AnswerState::Reject { requeue: detail == "requeue" },
            "internal" => AnswerState::Internal,
            "exit" => AnswerState::Exit,
            "refused" => AnswerState::Refused,
            _ => return None,
        };
        let (stage, traceback) = match (state, detail) {
            (AnswerState::Ok, "sent") => (Stage::ResultSent, ""),
            (AnswerState::Ok, "stored") => (Stage::ResultStored, ""),
            (AnswerState::Reject { .. }, _) => (Stage::Final, ""),
            (_, traceback) => (Stage::Final, traceback),
        };
        let sends = match rest.last() {
            Some(Value::Bool(true)) => Sends::Unconfirmed,
            Some(Value::Bool(false)) => Sends::Confirmed,
            _ => Sends::Nothing,
        };
        let answer = Answer {
            token: unsigned(token)?,
            state,
            runtime: runtime.as_f64()?,
            text: text.as_str()?.to_owned(),
            traceback: traceback.to_owned(),
        };
        let value = if let Some(Value::Bytes(value)) = rest.first() { Some(value.clone()) } else { None };
        let end = match rest {
            [Value::String(facts), Value::Bytes(bytes), ..] => Some(Batch::from_list(facts, bytes.to_vec())?),
            _ => None,
        };
        Some(Reply { answer, stage, sends, value, end })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reply_keeps_its_stage_and_its_sends_apart_from_the_traceback() {
        for (state, detail, may_be_lost, expected) in [
            ("ok", "", None, (Stage::Final, Sends::Nothing, "")),
            ("ok", "sent", Some(false), (Stage::ResultSent, Sends::Confirmed, "")),
            ("ok", "stored", Some(true), (Stage::ResultStored, Sends::Unconfirmed, "")),
            ("failure", "stored", None, (Stage::Final, Sends::Nothing, "stored")),
            ("reject", "requeue", None, (Stage::Final, Sends::Nothing, "")),
        ] {
            let mut items =
                vec![Value::Int(7), state.into(), 0.5.into(), "".into(), detail.into(), Value::Int(0)];
            items.extend(may_be_lost.map(Value::Bool));
            let reply = Reply::read(&Value::List(items)).unwrap();
            assert_eq!((reply.stage, reply.sends, &*reply.answer.traceback), expected, "{state} {detail}");
        }
    }
}
