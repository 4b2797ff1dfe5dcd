//! Finds the primary among the servers of a URL.

use crate::address::Address;
use crate::fault::Fault;
use crate::schema::ON_PRIMARY;
use crate::session::Session;

const OLDEST_SERVER: i32 = 130_000;
const FACTS: &str = "SELECT current_setting('transaction_read_only') = 'on', current_setting('server_version_num')::integer, \
                     extract(epoch FROM pg_postmaster_start_time())::float8";
/// A time limit can strike while a commit waits for the disk or a standby, which leaves its outcome open.
const NO_LIMITS: &str = "SELECT set_config(name, '0', false) FROM unnest('{statement_timeout, transaction_timeout}'::text[]) AS name \
                         WHERE current_setting(name, true) <> '0'";

/// The server process behind a connection.
#[derive(Clone)]
pub struct Backend {
    /// `None` behind a pooler.
    pub process: Option<i32>,
    /// When its server has started, in seconds since 1970.
    pub server_started: f64,
}

/// Connects to the first server that allows writing, and switches its time limits off.
pub async fn connect_to_primary(address: &Address) -> Result<(Session, Backend), Fault> {
    Box::pin(Session::connect(address, examine)).await
}

async fn examine(session: Session) -> Result<(Session, Backend), Fault> {
    let facts = session.client.query_typed_one(&format!("{ON_PRIMARY}{FACTS}"), &[]).await?;
    if facts.try_get(0)? {
        return Err(Fault::Unavailable("it is a standby, or only allows reading".to_owned()));
    }
    if facts.try_get::<_, i32>(1)? < OLDEST_SERVER {
        return Err(Fault::Refused(format!("celeriac needs PostgreSQL {} or newer", OLDEST_SERVER / 10_000)));
    }
    let (process, server_started) = (session.process, facts.try_get(2)?);
    // Behind a pooler, that would change the sessions of others.
    if process.is_some() {
        session.client.query_typed(&format!("{ON_PRIMARY}{NO_LIMITS}"), &[]).await?;
    }
    Ok((session, Backend { process, server_started }))
}
