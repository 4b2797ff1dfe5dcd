//! The end of a native task as one commit, where the broker's database has the results too. The steps of `outcome.rs`
//! then only collect their messages and writes, and [`Uncommitted::commit`] makes them.

use std::sync::Arc;

use celeriac_broker::Error;
use celeriac_broker::commit::{Collector, End, Verdict};

use super::tracer::{Tracer, ended};
use crate::publish::canvas::{Ended, UncommittedParts};
use crate::request::{Committer, Outcome, Request, RequestInfo, Settlement};

/// What the end of a task has collected.
pub(super) struct Uncommitted {
    committer: Arc<Committer>,
    pub(super) collector: Arc<Collector>,
    parts: UncommittedParts,
    /// Whether the task's own code may have sent a message.
    may_have_sent: bool,
}

impl Uncommitted {
    pub(super) fn of(request: &Request, may_have_sent: bool) -> Option<Box<Self>> {
        let committer = request.committer()?.clone();
        let collector = Collector::new(committer.database.clone());
        Some(Box::new(Uncommitted {
            committer,
            collector,
            parts: UncommittedParts::default(),
            may_have_sent,
        }))
    }

    /// The task as its workflow sees it.
    pub(super) fn ended<'a>(this: &'a Option<Box<Self>>, info: &'a RequestInfo) -> Ended<'a> {
        let open = this.as_ref().filter(|this| this.collector.is_open());
        Ended { uncommitted: open.map(|this| &this.parts), ..ended(info) }
    }

    /// Commits all that is collected, with the body of each chord that it completes. Later writes are made one by one.
    ///
    /// # Errors
    /// When the server can never take it. All of it is dropped then, and the collector stays open for the failure.
    pub(super) async fn commit(
        &self,
        tracer: &Tracer,
        request: &Request,
        outcome: Outcome,
    ) -> Result<(), Error> {
        let settlement = request.ending(outcome).settlement;
        let mut end = End {
            batch: self.collector.take(),
            acknowledges: matches!(settlement, Some(Settlement::Ack | Settlement::Reject)),
            has_failed: matches!(outcome, Outcome::Failed | Outcome::TimedOut | Outcome::Unrunnable),
            may_have_sent: self.may_have_sent,
        };
        let ended = Ended { uncommitted: Some(&self.parts), ..ended(&request.info) };
        loop {
            let verdict = self.committer.commit(&tracer.outbox, &end).await;
            let Verdict::Completes(group) = verdict.inspect_err(|_| self.parts.clear())? else { break };
            // Boxed, so that the futures of all other tasks stay small.
            if !Box::pin(tracer.chords.complete(ended, &group)).await {
                return Err(Error::unfit(format!("the chord {group} cannot be completed")));
            }
            end.batch.append(&self.collector.take());
        }
        self.collector.close();
        Ok(())
    }
}
