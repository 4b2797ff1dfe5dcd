//! After a worker reconnects, its new connection (the owner) *carries* the message rows of its lost sessions: it holds
//! them until their tasks end, and then settles them. So a running task is not delivered to another worker.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use celeriac_broker::Error;
use celeriac_broker::lock::lock;
use tokio::time::sleep;

use super::Owner;
use crate::consume::lost::Inheritance;
use crate::consume::poll::End;

/// The time between two looks whether a carried task has ended.
const LOOK: Duration = Duration::from_millis(50);

impl Owner {
    /// Takes over from the lost connections of this worker. Rows of finished tasks are acknowledged, rows of running
    /// tasks are kept, and all others return to their queues.
    pub(super) async fn inherit(self: &Arc<Self>) -> Result<(), Error> {
        let sessions = std::mem::take(&mut *lock(&self.lost.sessions));
        *lock(&self.carried) = sessions;
        let mut inheritance = Inheritance { heir: Some(self.id), ..Inheritance::default() };
        for (id, end) in self.carried_rows() {
            match end {
                Some(End::Acknowledged) => inheritance.acknowledged.push(id),
                Some(_) => {}
                None => inheritance.kept.push(id),
            }
        }
        // The server may hand over fewer rows than were asked for: after a long silence, it has requeued them already.
        let kept = self.lost.release_workers(&*self.life.link()?, &inheritance).await?;
        self.carry_only(|id| kept.contains(&id));
        let owner = self.clone();
        tokio::spawn(async move {
            while !lock(&owner.carried).is_empty() && owner.settle_carried().await.is_ok() {
                sleep(LOOK).await;
            }
        });
        Ok(())
    }

    /// Settles the carried rows whose tasks have ended.
    pub(super) async fn settle_carried(&self) -> Result<(), Error> {
        let ended: Vec<_> =
            self.carried_rows().into_iter().filter_map(|(id, end)| Some((id, end?))).collect();
        let ids: HashSet<i64> = ended.iter().map(|(id, _)| *id).collect();
        self.change(|state| {
            ended.into_iter().for_each(|(id, end)| state.end_row(id, end));
            Ok(())
        })?;
        self.confirmed().await?;
        self.carry_only(|id| !ids.contains(&id));
        Ok(())
    }

    /// The id of each carried row with how to settle it, or with `None` while its task runs.
    fn carried_rows(&self) -> Vec<(i64, Option<End>)> {
        // A worker that does not renew its leases acts like Celery, which requeues running tasks when it reconnects.
        let keeps_running = self.terms.is_some_and(|terms| terms.renews);
        // *Marks* (`lost.rs`) are values that change when the server restarts or fails over. Some tasks then run again.
        let marks = lock(&self.marks).clone();
        lock(&self.carried).iter().flat_map(|session| session.ends(&marks, keeps_running)).collect()
    }

    fn carry_only(&self, is_kept: impl Fn(i64) -> bool) {
        lock(&self.carried).retain_mut(|session| {
            session.rows.retain(|_, id| is_kept(*id));
            !session.rows.is_empty()
        });
    }
}
