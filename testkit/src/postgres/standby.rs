//! A streaming standby, and the steps of a failover.

use super::{DEADLINE, Postgres, USER, program, server_dir, unprivileged};
use crate::{Process, eventually};

impl Postgres {
    /// Starts an asynchronous standby with the same settings but without TLS, and waits until it gets the changes.
    ///
    /// # Panics
    /// On a shared server, and when it does not start.
    pub fn standby(&self) -> Postgres {
        let dir = server_dir();
        let mut backup = unprivileged(program("pg_basebackup"), &dir);
        backup.args(["--no-sync", "--no-manifest", "--checkpoint=fast", "--write-recovery-conf"]);
        backup.args(["--username", USER, "--port", &self.port.to_string(), "--host"]).arg(self.socket_dir());
        let backup = Process::start(backup.arg("--pgdata").arg(dir.path().join("data")));
        assert!(backup.wait(DEADLINE).success(), "pg_basebackup:\n{}", backup.log());
        let standby = Postgres::serve(dir, None, self.node().settings.clone());
        standby.wait_for("SELECT status = 'streaming' FROM pg_stat_wal_receiver");
        standby
    }

    /// The same, and from now on each commit of this server waits for the standby, even if that is gone.
    ///
    /// # Panics
    /// As [`standby`](Self::standby).
    pub fn synchronous_standby(&self) -> Postgres {
        let standby = self.standby();
        self.set("synchronous_standby_names", "*");
        self.wait_for("SELECT bool_or(sync_state = 'sync') FROM pg_stat_replication");
        standby
    }

    /// Waits until this standby has applied all that its primary has committed so far.
    ///
    /// # Panics
    /// When it does not.
    pub fn catch_up_with(&self, primary: &Postgres) {
        let position = primary.sql("postgres", "SELECT pg_current_wal_flush_lsn()");
        self.wait_for(&format!("SELECT pg_last_wal_replay_lsn() >= '{position}'"));
    }

    /// Has this standby get no further changes, so that a failover loses them.
    ///
    /// # Panics
    /// When that fails.
    pub fn fall_behind(&self) {
        self.set("primary_conninfo", "");
        self.wait_for("SELECT count(*) = 0 FROM pg_stat_wal_receiver");
    }

    /// Makes this standby a primary. The old one runs on.
    ///
    /// # Panics
    /// When that fails.
    pub fn promote(&self) {
        assert_eq!(self.sql("postgres", "SELECT pg_promote()"), "t", "{}", self.log());
    }

    /// Refuses writes, or takes them again. All connections stay open, and each follows with its next transaction.
    ///
    /// # Panics
    /// When that fails.
    pub fn set_read_only(&self, is_read_only: bool) {
        self.set("default_transaction_read_only", if is_read_only { "on" } else { "off" });
    }

    /// Changes a setting of the running server, unless its command line has it. Give the value as `SHOW` prints it.
    ///
    /// # Panics
    /// When that fails.
    pub fn set(&self, setting: &str, value: &str) {
        self.sql("postgres", &format!("ALTER SYSTEM SET {setting} = '{value}'"));
        self.sql("postgres", "SELECT pg_reload_conf()");
        self.wait_for(&format!("SELECT current_setting('{setting}') = '{value}'"));
    }

    fn wait_for(&self, condition: &str) {
        eventually(DEADLINE, condition, || (self.sql("postgres", condition) == "t").then_some(()));
    }
}
