//! Asks the broker's own connection which database it leads to, so that a caller's transaction can be compared with it.
//!
//! The callers' open transactions may use up all connections of a pooler, so that the question and its callers would
//! wait for each other. A caller therefore waits only for [`TIMEOUT`], or for as long as the schema is being installed.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use celeriac_broker::Error;
use celeriac_broker::lock::lock;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use super::destination::Database;
use crate::server::{IO, Server};

const TIMEOUT: Duration = Duration::from_secs(1);

pub(super) struct Identity {
    server: Arc<Server>,
    last: Mutex<Option<Question>>,
}

/// A query in a background task, which goes on even when its callers have stopped waiting.
#[derive(Clone)]
struct Question {
    deadline: Instant,
    answer: watch::Receiver<Option<Result<Database, Error>>>,
}

impl Identity {
    pub(super) fn new(server: Arc<Server>) -> Self {
        Identity { server, last: Mutex::default() }
    }

    /// The last answer, or else as [`ask`](Self::ask).
    pub(super) async fn known_or_asked(&self) -> Result<Option<Database>, Error> {
        let known = lock(&self.last).as_ref().and_then(|question| question.answer.borrow().clone()?.ok());
        if known.is_some() { Ok(known) } else { self.ask().await }
    }

    /// Asks the server anew, or joins a question that is under way. Returns `None` if no answer comes in time.
    pub(super) async fn ask(&self) -> Result<Option<Database>, Error> {
        let Question { mut deadline, mut answer } = self.open_question()?;
        loop {
            match timeout_at(deadline, answer.wait_for(Option::is_some)).await {
                Ok(answer) => return answer.ok().and_then(|answer| answer.clone()).transpose(),
                Err(_) if self.server.target.installation.is_installing() => deadline += TIMEOUT,
                Err(_) => return Ok(None),
            }
        }
    }

    fn open_question(&self) -> Result<Question, Error> {
        let mut last = lock(&self.last);
        if let Some(open) = last.clone().filter(|question| question.answer.borrow().is_none()) {
            return Ok(open);
        }
        let (server, (reply, answer)) = (self.server.clone(), watch::channel(None));
        IO.handle()?.spawn(async move {
            reply.send_replace(Some(async { Database::of(&*server.requests().await?).await }.await));
        });
        Ok(last.insert(Question { deadline: Instant::now() + TIMEOUT, answer }).clone())
    }
}
