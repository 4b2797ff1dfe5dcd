//! Asks the server how the transactions of a program's tests have ended. It needs no schema, and changes nothing.

use std::sync::{Arc, mpsc};
use std::time::Duration;

use celeriac_broker::Error;
use celeriac_broker::transaction::{CallerTransaction, JoinError};
use celeriac_postgres_client::{Fault, ON_PRIMARY, Session};
use serde::Deserialize;
use tokio::sync::{Mutex, OnceCell};
use tokio::time::timeout;
use tokio_postgres::types::Type;

use crate::link::{Target, column};
use crate::server::IO;
use crate::transaction::{STARTED, ask};
use crate::transport::PostgresTransport;

/// How long the server may take to connect and to answer.
const TIMEOUT: Duration = Duration::from_secs(15);
/// A database may deny these functions, and calling them would then abort the transaction.
const MAY_WRITE: &str = "has_function_privilege('lo_create(oid)', 'EXECUTE') AND has_function_privilege('lo_unlink(oid)', 'EXECUTE')";
/// The id of the innermost savepoint, or else of the transaction. A savepoint gets one only by a write, and a large object
/// needs no table. Each open level locks its own id, and the innermost has the latest. A lock shows 32 of the id's 64 bits.
const INNERMOST_ID: &str = "CASE WHEN lo_unlink(lo_create(0)) = 1 THEN (
    SELECT to_json((top + max((transactionid::text::bigint - top) & 4294967295))::text)
    FROM pg_locks, CAST(pg_current_xact_id()::text AS bigint) AS top
    WHERE pid = pg_backend_pid() AND locktype = 'transactionid' GROUP BY top) END";
const STATUSES: &str = "SELECT id, pg_xact_status(id::xid8) FROM unnest($1) AS id";

/// A connection to the server of a broker's URL, which is opened when it is first needed.
pub struct Outcomes {
    url: String,
    /// The server, or why its first answer has failed. Only the first transaction waits for a server that is absent.
    server: OnceCell<Result<Arc<Witness>, String>>,
}

struct Witness {
    target: Arc<Target>,
    session: Mutex<Option<Session>>,
}

#[derive(Deserialize)]
struct Caller {
    server_started: String,
    id: String,
    may_write: bool,
}

impl Outcomes {
    /// `url` may be that of any broker. Of several URLs, the first counts.
    pub fn new(url: &str) -> Self {
        Outcomes { url: url.split(';').next().unwrap_or_default().to_owned(), server: OnceCell::new() }
    }

    /// Returns the id that commits or aborts with what the transaction does now, or why this server cannot tell its end.
    /// Where the role may not create large objects, the id ignores savepoints.
    ///
    /// # Errors
    /// When a statement in the transaction fails, or a server that has answered before does not.
    pub async fn id_of(
        &self,
        transaction: &mut dyn CallerTransaction,
    ) -> Result<Result<String, String>, JoinError> {
        let server = match self.server.get_or_init(|| Witness::connect(&self.url)).await {
            Ok(server) => server,
            Err(reason) => return Ok(Err(reason.clone())),
        };
        let facts = format!(
            "json_build_object('server_started', {STARTED}, 'id', pg_current_xact_id()::text, 'may_write', {MAY_WRITE})"
        );
        let caller: Caller = ask(transaction, &facts, /* $1 */ "", /* $2 */ &[]).await?;
        if caller.server_started != server.clone().started().await? {
            return Ok(Err(format!("it is on another server than the broker {}", server.target.display_url)));
        }
        Ok(Ok(if caller.may_write { ask(transaction, INNERMOST_ID, "", &[]).await? } else { caller.id }))
    }

    /// Returns those of these ids that have ended, each with whether it has committed. It blocks the thread.
    ///
    /// # Errors
    /// When the server does not answer.
    pub fn ended(&self, mut ids: Vec<String>) -> Result<Vec<(String, bool)>, Error> {
        let Some(Ok(server)) = self.server.get() else { return Ok(Vec::new()) };
        // The latest is looked up first, so that a commit in between puts no later send before an earlier one.
        ids.reverse();
        let mut ended = Vec::new();
        for row in server.clone().rows(STATUSES.to_owned(), ids)? {
            if let status @ ("committed" | "aborted") = column(&row, 1)? {
                ended.push((column(&row, 0)?, status == "committed"));
            }
        }
        Ok(ended)
    }
}

impl Witness {
    async fn connect(url: &str) -> Result<Arc<Self>, String> {
        let transport = url.parse::<PostgresTransport>().map_err(|error| error.to_string())?;
        let witness =
            Arc::new(Witness { target: transport.server.target.clone(), session: Mutex::default() });
        witness.clone().started().await.map_err(|error| error.to_string())?;
        Ok(witness)
    }

    async fn started(self: Arc<Self>) -> Result<String, Error> {
        // A paused clock stands still during a blocking call, whereas it would jump during a wait for a socket.
        let asking = tokio::task::spawn_blocking(|| self.rows(format!("SELECT {STARTED}"), Vec::new()));
        let rows = asking.await.map_err(|error| Error::Lost(error.to_string()))??;
        column(rows.first().ok_or_else(|| Error::Lost("the server has no start time".to_owned()))?, 0)
    }

    /// Runs a statement whose `$1` is `ids`, and blocks until the transport's own thread has the answer.
    fn rows(self: Arc<Self>, sql: String, ids: Vec<String>) -> Result<Vec<tokio_postgres::Row>, Error> {
        let (sender, answer) = mpsc::channel();
        let asking = async move {
            let mut kept = self.session.lock().await;
            let session = match kept.take().filter(|session| !session.client.is_closed()) {
                Some(session) => session,
                None => self.target.connect_to_primary().await?.0,
            };
            let sql = format!("{ON_PRIMARY}{sql}");
            let rows = session.client.query_typed(&sql, &[(&ids, Type::TEXT_ARRAY)]).await;
            *kept = Some(session);
            rows.map_err(|error| Error::Lost(Fault::from(error).to_string()))
        };
        IO.handle()?.spawn(async move { sender.send(timeout(TIMEOUT, asking).await).is_ok() });
        let rows = answer.recv_timeout(TIMEOUT).ok().and_then(Result::ok);
        rows.unwrap_or_else(|| Err(Error::Lost(format!("the server has not answered for {TIMEOUT:?}"))))
    }
}
