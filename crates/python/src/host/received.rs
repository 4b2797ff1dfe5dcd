//! The messages of a child as the pool reads them. The released [`Message`] and [`Answer`] have no room for all of it.

use celeriac_protocol::{Value, time};
use chrono::{DateTime, Utc};

use super::error::HostError;
use super::message::{Answer, AnswerState, Bye, Message, parts, unexpected, unsigned};

/// [`Message`] explains the variants.
#[derive(Debug)]
pub(crate) enum Received {
    Up,
    Done(Vec<Reply>),
    Began {
        token: u64,
        since: u64,
    },
    /// The task with this id is about to send its retry, with this ETA.
    Retries(String, Option<DateTime<Utc>>),
    Left(Vec<u64>),
    Bye(Bye),
}

/// All that a child says about a job that has ended.
#[derive(Debug)]
pub(crate) struct Reply {
    pub answer: Answer,
    pub stage: Stage,
    pub sends: Sends,
    /// The encoded result, while that is on its way to the store.
    pub value: Option<Vec<u8>>,
}

/// A child replies twice if it does not wait for the result store (`python/celeriac/fast/deferred.py`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stage {
    /// This answer stands, also against an earlier one.
    Final,
    /// The result is on its way to the store, so another reply follows.
    ResultSent,
    /// The result has arrived, so the earlier answer stands. This one has only its token.
    ResultStored,
}

/// The messages that a job has sent (`python/celeriac/messenger/sends.py`).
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
    /// Callers of the released methods tell the stages by the traceback.
    pub(super) fn into_released(self) -> Answer {
        match self.stage {
            Stage::Final => self.answer,
            Stage::ResultSent => Answer { traceback: "sent".to_owned(), ..self.answer },
            Stage::ResultStored => Answer { traceback: "stored".to_owned(), ..self.answer },
        }
    }

    fn read(answer: &Value) -> Option<Self> {
        let [token, state, runtime, text, second, rss, rest @ ..] = answer.as_list()? else { return None };
        let second = second.as_str()?;
        let state = match state.as_str()? {
            "ok" => AnswerState::Ok,
            "failure" => AnswerState::Failure,
            "retry" => AnswerState::Retry,
            "ignore" => AnswerState::Ignore,
            "reject" => AnswerState::Reject { requeue: second == "requeue" },
            "internal" => AnswerState::Internal,
            "exit" => AnswerState::Exit,
            "refused" => AnswerState::Refused,
            _ => return None,
        };
        let (stage, traceback) = match (state, second) {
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
            rss: unsigned(rss)?,
        };
        let value = if let Some(Value::Bytes(value)) = rest.first() { Some(value.clone()) } else { None };
        Some(Reply { answer, stage, sends, value })
    }
}

impl From<Received> for Message {
    fn from(received: Received) -> Self {
        match received {
            Received::Up => Message::Up,
            Received::Done(replies) => Message::Done(replies.into_iter().map(Reply::into_released).collect()),
            Received::Began { token, since } => Message::Began { token, since },
            Received::Retries(..) => Message::Done(Vec::new()),
            Received::Left(tokens) => Message::Left(tokens),
            Received::Bye(reason) => Message::Bye(reason),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reply_keeps_its_stage_and_its_sends_apart_from_the_traceback() {
        for (state, second, may_be_lost, expected) in [
            ("ok", "", None, (Stage::Final, Sends::Nothing, "")),
            ("ok", "sent", Some(false), (Stage::ResultSent, Sends::Confirmed, "")),
            ("ok", "stored", Some(true), (Stage::ResultStored, Sends::Unconfirmed, "")),
            ("failure", "stored", None, (Stage::Final, Sends::Nothing, "stored")),
            ("reject", "requeue", None, (Stage::Final, Sends::Nothing, "")),
        ] {
            let mut items =
                vec![Value::Int(7), state.into(), 0.5.into(), "".into(), second.into(), Value::Int(0)];
            items.extend(may_be_lost.map(Value::Bool));
            let reply = Reply::read(&Value::List(items)).unwrap();
            assert_eq!((reply.stage, reply.sends, &*reply.answer.traceback), expected, "{state} {second}");
        }
    }
}
