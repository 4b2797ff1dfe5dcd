//! PostgreSQL as the broker of a fleet, directly or behind PgBouncer.

use std::net::{Ipv4Addr, TcpStream};
use std::process::Command;
use std::time::Duration;

use celeriac_testkit::{Process, TempDir, eventually, free_port};

use crate::bench::postgres::server::Server;
use crate::cargo::succeeds;

/// Each worker has two connections, and a deploy adds workers. The rest is for clients.
const CONNECTIONS_EACH: usize = 3;
const SPARE_CONNECTIONS: usize = 20;

pub struct Database {
    pub server: Server,
    name: String,
    /// Where workers connect.
    pub port: u16,
    pub pooler: Option<Process>,
    _files: TempDir,
}

impl Database {
    /// Its names on the command line.
    pub const NAMES: [&'static str; 2] = ["postgresql", "pgbouncer"];

    pub fn start(name: &str, size: usize) -> Self {
        let (clients, is_pooled) = (size * CONNECTIONS_EACH + SPARE_CONNECTIONS, name == "pgbouncer");
        let server =
            Server::start(&[&format!("--max_connections={}", if is_pooled { 100 } else { clients })]);
        let name = server.postgres.fresh_database();
        server.count_queries(&name);
        let port = if is_pooled { free_port() } else { server.postgres.port() };
        let files = TempDir::new();
        let pooler = is_pooled.then(|| start_pooler(&server, port, clients, &files));
        Database { server, name, port, pooler, _files: files }
    }

    pub fn url(&self, port: u16) -> String {
        let direct = self.server.postgres.url(&self.name);
        direct.replace(&format!(":{}/", self.server.postgres.port()), &format!(":{port}/"))
    }

    /// Whether it serves a new client, which takes the way of the workers.
    pub fn answers(&self, patience: Duration) -> bool {
        let mut psql = Command::new("timeout");
        psql.arg(patience.as_secs().to_string()).args([
            "psql",
            "--no-psqlrc",
            "--command=SELECT 1",
            &self.url(self.port),
        ]);
        succeeds(&mut psql)
    }

    /// The totals whose rates are of interest, and the server's connections.
    pub fn traffic(&self) -> Vec<(&'static str, f64)> {
        vec![
            ("commands/s", self.server.queries(&self.name).unwrap_or(f64::NAN)),
            ("connections", self.server.connections(&self.name).unwrap_or(f64::NAN)),
        ]
    }
}

/// PgBouncer in transaction mode, and otherwise with its defaults. That of the tests resets each connection after each
/// transaction, which would be most of the load.
fn start_pooler(server: &Server, port: u16, clients: usize, folder: &TempDir) -> Process {
    let users = folder.write(
        "users.txt",
        server.sql(r#"SELECT format('"%s" "%s"', usename, passwd) FROM pg_shadow"#) + "\n",
    );
    let settings = format!(
        "[databases]\n* = host=127.0.0.1 port={}\n[pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {port}\n\
         unix_socket_dir =\nauth_type = scram-sha-256\nauth_file = {}\npool_mode = transaction\nmax_client_conn = {clients}\n",
        server.postgres.port(),
        users.display()
    );
    // It refuses to run as root.
    let mut command = Command::new("setpriv");
    if rustix::process::geteuid().is_root() {
        command.args(["--reuid=nobody", "--regid=nogroup", "--clear-groups", "--pdeathsig=KILL"]);
    }
    let pooler =
        Process::start(command.arg("/usr/sbin/pgbouncer").arg(folder.write("pgbouncer.ini", settings)));
    eventually(Duration::from_secs(60), "PgBouncer listens", || {
        TcpStream::connect((Ipv4Addr::LOCALHOST, port)).ok()
    });
    pooler
}
