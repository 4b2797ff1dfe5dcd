//! A PostgreSQL server, and PgBouncer in front of it.

mod freeze;
mod standby;

use std::ffi::OsStr;
use std::fs;
use std::net::{Ipv4Addr, TcpStream};
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use crate::poll::poll;
use crate::tier::refuse_in_quick_tier;
use crate::{Process, Python, Signal, TempDir, Tls, eventually, free_port, unique_name};

/// The superuser, and its password.
const USER: &str = "celeriac";
const PASSWORD: &str = "secret";
/// The database that [`Postgres::fresh_django_database`] copies.
const DJANGO_TEMPLATE: &str = "django_template";
/// The user and group `nobody`. Both servers refuse to run as root.
const NOBODY: u32 = 65_534;
const DEADLINE: Duration = Duration::from_secs(120);

/// A server of our own, or only the address of one. It asks for a password, except on its Unix socket.
#[derive(Debug)]
pub struct Postgres {
    port: u16,
    node: Option<Node>,
}

#[derive(Debug)]
struct Node {
    server: Mutex<Process>,
    command: Command,
    /// Those of [`Postgres::start_with`], which a standby has too.
    settings: Vec<String>,
    dir: TempDir,
}

impl Postgres {
    /// Starts a server that keeps its data over [`crash`](Self::crash) and [`restart`](Self::restart).
    ///
    /// # Panics
    /// When PostgreSQL is not installed or does not start.
    pub fn start() -> Self {
        Self::launch(None, &[])
    }

    /// Starts one with further settings, such as `--fsync=on`. They replace the usual ones.
    ///
    /// # Panics
    /// As [`start`](Self::start).
    pub fn start_with(settings: &[&str]) -> Self {
        Self::launch(None, settings)
    }

    /// Starts one that accepts TCP connections only with TLS.
    ///
    /// # Panics
    /// As [`start`](Self::start).
    pub fn start_with_tls(tls: &Tls) -> Self {
        Self::launch(Some(tls), &[])
    }

    /// The server on this port of 127.0.0.1; it cannot be stopped through this handle.
    pub(crate) fn at(port: u16) -> Self {
        Self { port, node: None }
    }

    fn launch(tls: Option<&Tls>, settings: &[&str]) -> Self {
        refuse_in_quick_tier("PostgreSQL");
        let dir = server_dir();
        let data = dir.path().join("data");
        let mut initdb = unprivileged(program("initdb"), &dir);
        initdb.args(["--no-sync", "--no-locale", "--encoding=UTF8", "--username", USER, "--pwfile"]);
        initdb.arg(secret(&dir, "password", PASSWORD)).args(["--auth=scram-sha-256", "--pgdata"]).arg(&data);
        let initdb = Process::start(&initdb);
        assert!(initdb.wait(DEADLINE).success(), "initdb:\n{}", initdb.log());
        Self::serve(dir, tls, settings.iter().map(|setting| (*setting).to_owned()).collect())
    }

    /// Starts the server on the files in `data` of this folder.
    fn serve(dir: TempDir, tls: Option<&Tls>, settings: Vec<String>) -> Self {
        let (port, data) = (free_port(), dir.path().join("data"));
        let host = if tls.is_some() { "hostssl" } else { "host" };
        let rules = format!(
            "local all all trust\nlocal replication all trust\n{host} all all 127.0.0.1/32 scram-sha-256\n"
        );
        let mut files = vec![("hba_file", secret(&dir, "hba.conf", rules))];
        let mut command = unprivileged(program("postgres"), &dir);
        command.arg("-D").arg(data).arg("-k").arg(dir.path()).args([
            "-h",
            "127.0.0.1",
            "-p",
            &port.to_string(),
        ]);
        // Shared memory in files goes with the folder, even after a kill.
        command.args(["--fsync=off", "--max_connections=200", "--dynamic_shared_memory_type=mmap"]);
        if let Some(tls) = tls {
            let key = fs::read(tls.key()).expect("the server's key");
            files.extend([
                ("ssl_cert_file", tls.certificate()),
                ("ssl_key_file", secret(&dir, "key.pem", key)),
            ]);
            command.arg("--ssl=on");
        }
        command.args(files.iter().map(|(setting, file)| format!("--{setting}={}", file.display())));
        let server = Mutex::new(Process::start(command.args(&settings)));
        let started = Self { port, node: Some(Node { server, command, settings, dir }) };
        started.wait_until_ready();
        started
    }

    /// Its port.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// The folder of its Unix socket.
    ///
    /// # Panics
    /// On a shared server.
    pub fn socket_dir(&self) -> &Path {
        self.node().dir.path()
    }

    /// The URL of a database: `postgresql://...`. The result stores have `db+` or `django-db+` before that.
    pub fn url(&self, database: &str) -> String {
        url(self.port, database)
    }

    /// The variables by which libpq finds it and logs in.
    pub fn variables(&self) -> [(&'static str, String); 4] {
        let port = self.port.to_string();
        [("PGHOST", "127.0.0.1"), ("PGPORT", &port), ("PGUSER", USER), ("PGPASSWORD", PASSWORD)]
            .map(|(name, value)| (name, value.to_owned()))
    }

    /// Creates an empty database, and returns its name.
    ///
    /// # Panics
    /// When that fails.
    pub fn fresh_database(&self) -> String {
        self.copy("template0")
    }

    /// Creates a database with the tables of the app `postgres_app` in [`PYAPP`](crate::PYAPP), and returns its name.
    ///
    /// # Panics
    /// Unless this is the [shared server](crate::postgres()).
    pub fn fresh_django_database(&self) -> String {
        self.copy(DJANGO_TEMPLATE)
    }

    /// Runs Django's migrations once, because they take seconds.
    pub(crate) fn with_django(self) -> Self {
        self.sql("postgres", &format!("CREATE DATABASE {DJANGO_TEMPLATE}"));
        let migrate = "import postgres_app; postgres_app.migrate()";
        let backend = format!("django-db+{}", self.url(DJANGO_TEMPLATE));
        Python::find().run(migrate, &[], &[("BACKEND", &backend)]);
        self
    }

    /// What `psql` prints for some statements: a line for each row, with `|` between the columns.
    ///
    /// # Panics
    /// When they fail.
    pub fn sql(&self, database: &str, statements: &str) -> String {
        self.try_sql(database, statements).unwrap_or_else(|error| panic!("{statements}: {error}"))
    }

    /// Runs a script that is too long for an argument of psql.
    ///
    /// # Panics
    /// When a statement fails.
    pub fn script(&self, database: &str, script: &str) {
        let folder = TempDir::new();
        let file = folder.write("script.sql", format!("\\set ON_ERROR_STOP on\n{script}"));
        self.sql(database, &format!("\\include {}", file.display()));
    }

    /// The id of its main process.
    ///
    /// # Panics
    /// On a shared server.
    pub fn id(&self) -> u32 {
        self.server().id()
    }

    /// What it has logged since its last start.
    ///
    /// # Panics
    /// On a shared server.
    pub fn log(&self) -> String {
        self.server().log()
    }

    /// Shuts it down as an operator does: it ends all sessions, and needs no recovery.
    ///
    /// # Panics
    /// On a shared server.
    pub fn stop(&self) {
        let server = self.server();
        server.signal(Signal::INT);
        server.wait(DEADLINE);
    }

    /// Stops all its processes. The kernel still accepts connections and takes their bytes.
    ///
    /// # Panics
    /// On a shared server.
    pub fn freeze(&self) {
        freeze::signal_all(&self.server(), Signal::STOP);
    }

    /// Lets them go on.
    ///
    /// # Panics
    /// On a shared server.
    pub fn thaw(&self) {
        freeze::signal_all(&self.server(), Signal::CONT);
    }

    /// Stops it at once, so that it has to recover its data from its log.
    ///
    /// # Panics
    /// On a shared server.
    pub fn crash(&self) {
        let server = self.server();
        server.signal(Signal::QUIT);
        freeze::signal_all(&server, Signal::CONT);
        server.wait(DEADLINE);
    }

    /// Starts it again, on the same port and data; [crashes](Self::crash) it first when it runs.
    ///
    /// # Panics
    /// On a shared server, and when it does not start.
    pub fn restart(&self) {
        self.crash();
        *self.server() = Process::start(&self.node().command);
        self.wait_until_ready();
    }

    fn copy(&self, template: &str) -> String {
        let name = format!("test_{}", unique_name());
        self.sql("postgres", &format!("CREATE DATABASE {name} TEMPLATE {template}"));
        name
    }

    fn try_sql(&self, database: &str, statements: &str) -> Result<String, String> {
        let mut psql = Command::new(program("psql"));
        psql.args(["--no-psqlrc", "--quiet", "--no-align", "--tuples-only", "--command", statements]);
        let output = psql.arg(self.url(database)).output().map_err(|error| error.to_string())?;
        let text = |bytes| String::from_utf8_lossy(bytes).trim_end().to_owned();
        if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
    }

    fn node(&self) -> &Node {
        self.node.as_ref().expect("a test that stops a server starts its own")
    }

    fn server(&self) -> MutexGuard<'_, Process> {
        self.node().server.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn wait_until_ready(&self) {
        wait_for_port(&self.server(), self.port);
        eventually(DEADLINE, "PostgreSQL is ready", || self.try_sql("postgres", "SELECT 1").ok());
    }
}

/// A killed server would leave its segment of shared memory behind.
impl Drop for Node {
    fn drop(&mut self) {
        let server = self.server.get_mut().unwrap_or_else(PoisonError::into_inner);
        server.signal(Signal::QUIT);
        freeze::signal_all(server, Signal::CONT);
        poll(Duration::from_secs(10), || server.exit_status());
    }
}

/// PgBouncer in transaction mode. It takes its connections to the server in turns, and resets each after every
/// transaction, so a client that relies on the state of its session fails.
#[derive(Debug)]
pub struct PgBouncer {
    port: u16,
    _process: Process,
    _dir: TempDir,
}

impl PgBouncer {
    /// Starts it in front of all databases of a server.
    ///
    /// # Panics
    /// When it is not installed or does not start.
    pub fn start(server: &Postgres) -> Self {
        Self::start_before(server.port)
    }

    /// The same for the server, or the [proxy](crate::Proxy), on this port.
    ///
    /// # Panics
    /// As [`start`](Self::start).
    pub fn start_before(server: u16) -> Self {
        let (port, dir) = (free_port(), server_dir());
        let users = secret(&dir, "users.txt", format!("\"{USER}\" \"{PASSWORD}\"\n"));
        let settings = format!(
            "[databases]\n* = host=127.0.0.1 port={server}\n\
             [pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {port}\nunix_socket_dir =\n\
             auth_type = scram-sha-256\nauth_file = {}\npool_mode = transaction\ndefault_pool_size = 3\n\
             server_round_robin = 1\nserver_reset_query_always = 1\nserver_login_retry = 1\n",
            users.display()
        );
        let mut command = unprivileged("/usr/sbin/pgbouncer", &dir);
        let process = Process::start(command.arg(secret(&dir, "pgbouncer.ini", settings)));
        wait_for_port(&process, port);
        Self { port, _process: process, _dir: dir }
    }

    /// Its port.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// The URL of a database, like [`Postgres::url`].
    pub fn url(&self, database: &str) -> String {
        url(self.port, database)
    }
}

fn url(port: u16, database: &str) -> String {
    format!("postgresql://{USER}:{PASSWORD}@127.0.0.1:{port}/{database}")
}

/// A program of the newest PostgreSQL that Debian has installed.
fn program(name: &str) -> PathBuf {
    let versions = fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
    let versions = versions.filter(|version| version.path().join("bin/postgres").exists());
    let newest = versions.max_by_key(|version| version.file_name().to_string_lossy().parse::<u32>().ok());
    newest.expect("PostgreSQL is not installed: run `cargo xtask setup`").path().join("bin").join(name)
}

fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}

fn unprivileged(program: impl AsRef<OsStr>, dir: &TempDir) -> Command {
    let mut command = Command::new("setpriv");
    if is_root() {
        command.args([&format!("--reuid={NOBODY}"), &format!("--regid={NOBODY}"), "--clear-groups"]);
    }
    // A change of the user clears the signal for the death of the parent.
    command.args(["--pdeathsig", "KILL", "--"]).arg(program).current_dir(dir.path());
    command
}

fn server_dir() -> TempDir {
    let dir = TempDir::new();
    give_to_server(dir.path());
    dir
}

/// Writes a file that only the server can read.
fn secret(dir: &TempDir, name: &str, content: impl AsRef<[u8]>) -> PathBuf {
    let path = dir.write(name, content);
    fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).expect("an own file");
    give_to_server(&path);
    path
}

fn give_to_server(path: &Path) {
    if is_root() {
        chown(path, Some(NOBODY), Some(NOBODY)).expect("an own file");
    }
}

fn wait_for_port(server: &Process, port: u16) {
    eventually(DEADLINE, "the server listens", || {
        let has_ended = server.exit_status().is_some();
        assert!(!has_ended, "the server ended (is it installed? `cargo xtask setup`):\n{}", server.log());
        TcpStream::connect((Ipv4Addr::LOCALHOST, port)).ok()
    });
}
