//! The state of a server for `celeriac check`, as far as an ordinary role sees it. Nothing here changes anything.

use std::time::Duration;

use celeriac_broker::Error;
use celeriac_postgres_client::SchemaState;

use super::Admin;
use crate::link::column;

/// The columns are the version, the encoding, the use of TLS, and the three fields of [`Facts`] from `switched_off` on.
/// A standby's feedback shows as its `backend_xmin` or as the `xmin` of its slot. Logical replication needs none.
const SETTINGS: &str = "
    SELECT current_setting('server_version'), current_setting('server_encoding'),
        (SELECT ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid()),
        ARRAY(SELECT name FROM pg_settings WHERE name IN ('autovacuum', 'track_counts', 'fsync') AND setting = 'off' ORDER BY 1),
        ARRAY(SELECT name || ' is ' || current_setting(name, true) FROM unnest('{statement_timeout, transaction_timeout}'::text[]) AS name
            WHERE current_setting(name, true) <> '0'),
        (SELECT count(*) FROM pg_stat_replication WHERE backend_xmin IS NULL AND pid NOT IN (
            SELECT active_pid FROM pg_replication_slots WHERE active_pid IS NOT NULL AND (slot_type = 'logical' OR xmin IS NOT NULL)))";

/// Finds the [`ConnectionLimit`]. A role cannot see the type of other roles' processes, so clients are recognized by
/// having both a database and a role.
const CONNECTION_LIMIT: &str = "
    WITH client AS (SELECT * FROM pg_stat_activity WHERE datid IS NOT NULL AND usesysid IS NOT NULL AND pid <> pg_backend_pid()),
        login AS (SELECT * FROM pg_roles WHERE rolname = session_user)
    SELECT * FROM (
        SELECT 'max_connections', current_setting('max_connections')::bigint, (SELECT count(*) FROM client),
            (SELECT coalesce(sum(setting::integer), 0) FROM pg_settings, login
                WHERE name IN ('superuser_reserved_connections', 'reserved_connections') AND NOT rolsuper)
        UNION ALL SELECT 'the role''s connection limit', rolconnlimit, (SELECT count(*) FROM client WHERE usename = rolname), 0
            FROM login WHERE rolconnlimit >= 0 AND NOT rolsuper
        UNION ALL SELECT 'the database''s connection limit', datconnlimit, (SELECT count(*) FROM client WHERE datid = own.oid), 0
            FROM pg_database AS own, login WHERE datname = current_database() AND datconnlimit >= 0 AND NOT rolsuper
    ) AS limits (name, most, used, reserved) ORDER BY most - used - reserved LIMIT 1";

/// Finds the oldest [`Holder`]. A transaction that writes to another database counts too, because it holds back every
/// snapshot in this one. Such snapshots have the same age as that transaction, so the column `place` sorts
/// transactions (1) before slots (2) and snapshots (3). Vacuums are left out, since they keep no dead rows.
const OLDEST_HOLDER: &str = "
    SELECT name, transactions, extract(epoch FROM clock_timestamp() - since)::float8 FROM (
        SELECT format('the prepared transaction %L of the role %s', gid, owner), age(transaction), prepared, 1 FROM pg_prepared_xacts
        UNION ALL SELECT format('the replication slot %s', slot_name), age(xmin), NULL, 2 FROM pg_replication_slots
        UNION ALL SELECT
            format('%s process %s (role %s, application %L)',
                CASE WHEN pid IN (SELECT pid FROM pg_stat_replication) THEN 'the standby behind' ELSE 'the transaction of' END,
                pid, usename, application_name),
            greatest(age(backend_xid), CASE WHEN datname IS NULL OR datname = current_database() THEN age(backend_xmin) END),
            xact_start, CASE WHEN age(backend_xid) >= coalesce(age(backend_xmin), 0) THEN 1 ELSE 3 END
        FROM pg_stat_activity
        WHERE pid <> pg_backend_pid() AND usesysid IS NOT NULL AND pid NOT IN (SELECT pid FROM pg_stat_progress_vacuum)
    ) AS holders (name, transactions, since, place) WHERE transactions > 0 ORDER BY transactions DESC, place, since LIMIT 1";

#[derive(Debug)]
pub struct Facts {
    /// As the server spells it.
    pub version: String,
    /// That of the database.
    pub encoding: String,
    /// Which of `autovacuum`, `fsync` and `track_counts` are off.
    pub switched_off: Vec<String>,
    /// Such as `statement_timeout is 5s`. The broker turns these off for its sessions, except behind a pooler.
    pub time_limits: Vec<String>,
    /// How many standbys do not report their snapshots to the primary, as `hot_standby_feedback` would.
    pub silent_standbys: i64,
    /// Whether a pooler is in between.
    pub is_pooled: bool,
    /// libpq's parameter.
    pub sslmode: String,
    /// `None` if a pooler hides it.
    pub has_tls: Option<bool>,
}

/// The limit that leaves the fewest connections.
#[derive(Debug)]
pub struct ConnectionLimit {
    /// Such as `max_connections`.
    pub name: String,
    pub most: i64,
    /// Without this connection.
    pub used: i64,
    /// Those for administrators.
    pub reserved: i64,
}

/// What keeps the server from removing dead rows.
#[derive(Debug)]
pub struct Holder {
    /// A description of the transaction, replication slot or standby. It never includes the text of a query.
    pub name: String,
    /// How many transactions have begun since.
    pub transactions: i32,
    /// An ordinary role sees it only for its own and for prepared transactions.
    pub age: Option<Duration>,
}

impl Admin {
    pub async fn facts(&self) -> Result<Facts, Error> {
        let (row, address) = (self.row(SETTINGS, &[]).await?, &self.target.address);
        let trusts_system = address.text("sslrootcert") == Some("system");
        let sslmode = address.text("sslmode").unwrap_or(if trusts_system { "verify-full" } else { "prefer" });
        // A Unix socket has no TLS in any mode.
        let hosts = address.text("hostaddr").or(address.text("host")).unwrap_or_default();
        let is_tcp = hosts.split(',').all(|host| !host.is_empty() && !host.starts_with('/'));
        // Behind a pooler the server sees only the pooler's connection, so the mode has to tell.
        let has_tls = match sslmode {
            _ if !self.is_pooled => column(&row, 2)?,
            "disable" => Some(false),
            "allow" | "prefer" => None,
            _ => is_tcp.then_some(true),
        };
        Ok(Facts {
            version: column(&row, 0)?,
            encoding: column(&row, 1)?,
            switched_off: column(&row, 3)?,
            time_limits: column(&row, 4)?,
            silent_standbys: column(&row, 5)?,
            is_pooled: self.is_pooled,
            sslmode: sslmode.to_owned(),
            has_tls,
        })
    }

    /// The tightest of the limits of the server, the database and the role.
    pub async fn connection_limit(&self) -> Result<ConnectionLimit, Error> {
        let row = self.row(CONNECTION_LIMIT, &[]).await?;
        let number = |index| column(&row, index);
        Ok(ConnectionLimit {
            name: column(&row, 0)?,
            most: number(1)?,
            used: number(2)?,
            reserved: number(3)?,
        })
    }

    /// What keeps the oldest dead rows, if anything does.
    pub async fn oldest_holder(&self) -> Result<Option<Holder>, Error> {
        let Some(row) = self.rows(OLDEST_HOLDER, &[]).await?.pop() else { return Ok(None) };
        let age =
            column::<Option<f64>>(&row, 2)?.and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
        Ok(Some(Holder { name: column(&row, 0)?, transactions: column(&row, 1)?, age }))
    }

    /// Looks at the schema, and fails if a worker could not start on it.
    pub async fn schema(&self) -> Result<SchemaState, Error> {
        self.target.installation.state(&self.session).await.map_err(|fault| self.target.error(fault))
    }
}
