//! The store in PostgreSQL. Each request is one call of a routine; `python/celeriac/postgres/sql` has the schema.

mod link;
mod schema;
mod text;

use async_trait::async_trait;
use tokio_postgres::types::Type;

use self::link::{Access, Link};
pub use self::schema::Target;
use super::backend::{Backend, Error, Sender};
use crate::exchange::{Exchange, Reply};
use crate::listing::{Listing, Query};

/// Checks the server for risky settings. It only asks whether standbys exist, as ordinary roles cannot see their state.
const RISKS: &str = "
    SELECT current_setting('fsync') = 'off',
        EXISTS (SELECT FROM pg_stat_replication)
            AND (current_setting('synchronous_standby_names') = '' OR current_setting('synchronous_commit') IN ('off', 'local')),
        current_setting('autovacuum') = 'off' OR current_setting('track_counts') = 'off'";
/// What each of these columns means, and its remedy.
const MEANINGS: [(&str, &str); 3] = [
    ("fsync is off, so a power cut may lose waiting tasks", "Set fsync to on."),
    (
        "commits wait for no standby, so a failover may lose or repeat tasks",
        "Set synchronous_standby_names, and synchronous_commit to on.",
    ),
    ("autovacuum is off, so limited tasks get ever slower", "Set autovacuum and track_counts to on."),
];

/// [`Link::ask`] runs a statement, with the schema's name for `@schema@`. A read gives `None` without the tables.
pub(super) struct Postgres(Link);

impl Postgres {
    pub(super) fn new(url: &str) -> Result<Self, Error> {
        Ok(Postgres(Link::new(Target::new(url)?)))
    }

    fn error(&self, reason: impl ToString) -> Error {
        Error::new(self.display_url(), reason)
    }
}

#[async_trait]
impl Backend for Postgres {
    fn display_url(&self) -> &str {
        &self.0.target.display_url
    }

    async fn exchange(&self, sender: Sender, request: Exchange) -> Result<Reply, Error> {
        let offered: Vec<_> = request.offers.iter().map(|offer| &offer.message[..]).collect();
        let (sender, json) = (text::to_json(&sender), text::to_json(&request));
        let parameters =
            [(&sender as _, Type::TEXT), (&json as _, Type::TEXT), (&offered as _, Type::BYTEA_ARRAY)];
        let answer =
            self.0.ask("CALL @schema@.limit_exchange($1, $2, $3)", &parameters, Access::Change).await?;
        let answer = answer.ok_or_else(|| self.error("it has no answer"))?;
        let json: Option<&str> = answer.try_get(0).map_err(|error| self.error(error))?;
        // The answer is null if the store has already seen a later request of this sender.
        let json = json.ok_or_else(|| self.error("it has answered a later request"))?;
        let mut reply: Reply = text::from_json(json).map_err(|error| self.error(error))?;
        // The second column has the messages of the tasks that the sender has taken, in the order of `reply.taken`.
        let messages: Vec<Option<Vec<u8>>> = answer.try_get(1).map_err(|error| self.error(error))?;
        for (taken, message) in reply.taken.iter_mut().zip(messages) {
            taken.message = message.unwrap_or_default().into();
        }
        Ok(reply)
    }

    async fn list(&self, query: Query) -> Result<Listing, Error> {
        // Such a query may read all tasks, so it gets a longer timeout.
        let searches = query.lanes > 0 || query.locks > 0 || query.task_id.is_some();
        let access = if searches { Access::Search } else { Access::Read };
        let (sql, query) = ("SELECT @schema@.limit_list($1::jsonb)::text", text::to_json(&query));
        let Some(answer) = self.0.ask(sql, &[(&query, Type::TEXT)], access).await? else {
            return Ok(Listing::default());
        };
        let json = answer.try_get(0).map_err(|error| self.error(error))?;
        text::from_json(json).map_err(|error| self.error(error))
    }

    /// The name that a machine uses for its broker in place of `own`, which follows from its hostname (`broker.rs`).
    async fn adopted(&self, own: &str) -> Result<Option<String>, Error> {
        let answer =
            self.0.ask("SELECT @schema@.limit_adopted($1)", &[(&own, Type::TEXT)], Access::Read).await?;
        answer.map_or(Ok(None), |answer| answer.try_get(0)).map_err(|error| self.error(error))
    }

    async fn adopt(&self, own: &str, name: &str) -> Result<(), Error> {
        let parameters = [(&own as _, Type::TEXT), (&name as _, Type::TEXT)];
        self.0.ask("CALL @schema@.limit_adopt($1, $2)", &parameters, Access::Change).await.map(drop)
    }

    async fn risks(&self) -> Result<Vec<(String, &'static str)>, Error> {
        let answer = self.0.ask(RISKS, &[], Access::Server).await?;
        let applies =
            |index: usize| answer.as_ref().is_some_and(|answer| answer.try_get(index).unwrap_or(false));
        let risks = MEANINGS.into_iter().enumerate().filter(|(index, _)| applies(*index));
        Ok(risks.map(|(_, (risk, remedy))| (risk.to_owned(), remedy)).collect())
    }
}
