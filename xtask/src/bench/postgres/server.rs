//! A server whose commits are durable, and what it has done.

use anyhow::{Context, Result};
use celeriac_testkit::Postgres;

use crate::bench::cpu;

/// Queries are counted only in the databases that ask for it, so that no other pays for that.
const SETTINGS: [&str; 4] = [
    "--fsync=on",
    "--synchronous_commit=on",
    "--shared_preload_libraries=pg_stat_statements",
    "--pg_stat_statements.track=none",
];
/// The benchmark asks its own questions there.
const OWN_DATABASE: &str = "postgres";

pub struct Server {
    pub postgres: Postgres,
}

impl Server {
    pub fn start(settings: &[&str]) -> Self {
        let postgres = Postgres::start_with(&[&SETTINGS, settings].concat());
        postgres.sql(OWN_DATABASE, "CREATE EXTENSION pg_stat_statements");
        Server { postgres }
    }

    /// The CPU seconds of all its processes so far.
    pub fn cpu(&self) -> f64 {
        cpu::seconds_with_ended(self.postgres.id())
    }

    /// Runs statements outside the databases of the contenders.
    pub fn sql(&self, statements: &str) -> String {
        self.postgres.sql(OWN_DATABASE, statements)
    }

    /// Counts the queries of a database's future connections.
    pub fn count_queries(&self, database: &str) {
        self.sql(&format!("ALTER DATABASE {database} SET pg_stat_statements.track = 'top'"));
    }

    /// Their number so far. Those that only begin or end a transaction do not count.
    pub fn queries(&self, database: &str) -> Result<f64> {
        self.number(&format!(
            "SELECT coalesce(sum(calls), 0) FROM pg_stat_statements, pg_database
             WHERE dbid = oid AND datname = '{database}' AND query !~* '^(begin|commit|rollback)'"
        ))
    }

    /// The milliseconds that they have taken.
    pub fn query_time(&self, database: &str) -> Result<f64> {
        self.number(&format!(
            "SELECT coalesce(sum(total_exec_time), 0) FROM pg_stat_statements, pg_database
             WHERE dbid = oid AND datname = '{database}'"
        ))
    }

    /// The clients that are connected to a database.
    pub fn connections(&self, database: &str) -> Result<f64> {
        self.number(&format!(
            "SELECT count(*) FROM pg_stat_activity WHERE datname = '{database}' AND backend_type = 'client backend'"
        ))
    }

    fn number(&self, query: &str) -> Result<f64> {
        self.sql(query).parse().with_context(|| query.to_owned())
    }
}
