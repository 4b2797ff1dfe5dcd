//! The members of a cluster, as its leader knows them.
//!
//! Of celeriac's workers with `--gossip watch` (the default) or `stream`, one is the leader. It receives the
//! heartbeats of all workers, Python's too, and keeps the roster. [`App::cluster`](crate::App::cluster) asks
//! it:
//!
//! ```no_run
//! # async fn example(app: celeriac::App) -> Result<(), celeriac::ControlError> {
//! if let Some(roster) = app.cluster().members().await? {
//!     for member in &roster.members {
//!         println!("{} {}", member.hostname, member.sw_ident.as_deref().unwrap_or("?"));
//!     }
//!     println!("leader: {}", roster.lead().map_or("?", |leader| &*leader.hostname));
//! }
//! # Ok(())
//! # }
//! ```
//!
//! To learn when members join or leave, add handlers to a worker ([`worker`](crate::worker)), or follow the
//! [`events`](crate::events). Where no worker of celeriac runs, use `app.control().inspect().ping()`.

#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use celeriac_broker::{Address, Error, Published, StandardFeature};
use celeriac_cluster::membership::message::{Key, Message, Snapshot};
use celeriac_worker::ClusterExchange;
use tokio::time::Instant;
use uuid::Uuid;

pub use celeriac_cluster::NodeId;
pub use celeriac_cluster::membership::Member;

use crate::ControlError;
use crate::client_parts::ClientParts;
use crate::mailbox::Mailbox;

const MAX_TIMEOUT: Duration = Duration::from_secs(3600);
/// The default timeout. The leader answers eight requests in a second at once; further ones wait for the end
/// of that second.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(3);

/// Asks the leader for the members of the cluster. Created by [`App::cluster`](crate::App::cluster).
#[derive(Debug, Clone)]
#[must_use = "nothing is sent before `members()` is called"]
pub struct Cluster {
    app: Arc<ClientParts>,
    timeout: Duration,
}

/// The members of a cluster, as its leader knew them when it was asked.
#[derive(Debug, Clone, PartialEq)]
pub struct Roster {
    /// The number of the leader's term; every new leader starts a higher one.
    pub term: u64,
    /// The number of changes in this term.
    pub version: u64,
    /// The leader's name on the cluster's exchange.
    pub lead: NodeId,
    /// All members, in the order in which they joined.
    pub members: Vec<Member>,
}

impl Roster {
    /// The member that leads.
    pub fn lead(&self) -> Option<&Member> {
        self.members.iter().find(|member| member.node == Some(self.lead))
    }

    fn from_snapshot(snapshot: Snapshot) -> Self {
        let Snapshot { node, term, version, members, .. } = snapshot;
        let members = members.into_iter().map(Arc::unwrap_or_clone).collect();
        Roster { term, version, lead: node, members }
    }
}

impl Cluster {
    pub(crate) fn new(app: Arc<ClientParts>) -> Self {
        Cluster { app, timeout: DEFAULT_TIMEOUT }
    }

    /// Sets how long to wait for the answer: three seconds by default, one hour at most.
    pub fn timeout(self, timeout: Duration) -> Self {
        Cluster { timeout: timeout.min(MAX_TIMEOUT), ..self }
    }

    /// The members. `None` if no worker of celeriac leads, which can last some seconds after the leader died. If the
    /// broker accepts messages that reach no queue, as with an alternate exchange, a leader that is too slow also gives
    /// `None`.
    ///
    /// # Errors
    /// [`ControlError::Silent`] if the leader does not answer in time; [`ControlError::Broker`].
    pub async fn members(&self) -> Result<Option<Roster>, ControlError> {
        let publisher = self.app.control_publisher()?;
        // Workers have a leader only on a broker that returns messages which reach no queue.
        if !publisher.transport().supports(StandardFeature::Returns) {
            return Ok(None);
        }
        let (high, low) = Uuid::new_v4().as_u64_pair();
        let node = NodeId(high ^ low);
        let settings = &self.app.settings;
        let exchange = ClusterExchange::new(&settings.events, &settings.control, None, None);
        // The answer comes to our random id. If many programs ask at once, the leader sends one to all, by
        // `Key::Change`.
        let topology = exchange.mailbox(&node.to_string(), &[Key::Node(node), Key::Change]);
        let mut mailbox = Mailbox::open(publisher, &topology).await?;
        let asked = self.ask(&exchange, &mut mailbox, node).await;
        mailbox.close().await;
        publisher.note_outcome(&mailbox.connection, &asked); // so it forgets a lost connection
        match asked? {
            Answer::Roster(roster) => Ok(Some(roster)),
            Answer::NoLeader => Ok(None),
            Answer::Timeout => Err(ControlError::Silent(self.timeout)),
        }
    }

    async fn ask(
        &self,
        exchange: &ClusterExchange,
        mailbox: &mut Mailbox,
        node: NodeId,
    ) -> Result<Answer, Error> {
        let question = exchange.encode(&Message::Ask { node }).await.map_err(Error::NotAccepted)?;
        let address = |key: Key| Address::exchange(exchange.name(), key.to_string()).mandatory();
        if mailbox.connection.publish(&address(Key::Lead), question.clone()).await? == Published::Returned {
            return Ok(Answer::NoLeader);
        }
        let deadline = Instant::now() + self.timeout;
        while let Some(delivery) = mailbox.next(deadline).await? {
            match exchange.decode(&delivery.message).await {
                Ok(Message::Snapshot(snapshot)) => {
                    return Ok(Answer::Roster(Roster::from_snapshot(snapshot)));
                }
                Ok(_) => {}
                Err(error) => tracing::debug!("ignored on the cluster's exchange: {error}"),
            }
        }
        // No answer has come. A message to a key without a queue shows whether the broker returns such messages. If it
        // does not, its acceptance of the question has not proved that there is a leader.
        Ok(match mailbox.connection.publish(&address(Key::Node(node.nobody())), question).await? {
            Published::Returned => Answer::Timeout,
            Published::Accepted => Answer::NoLeader,
        })
    }
}

enum Answer {
    Roster(Roster),
    /// No queue is known to be bound to the leader's key.
    NoLeader,
    Timeout,
}
