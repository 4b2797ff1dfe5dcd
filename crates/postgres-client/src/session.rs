//! One connection to the server: finds a host that suits, negotiates TLS, logs in, and drives the socket in a task of its own.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use celeriac_broker::dial::{Dialer, TcpOptions};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{UnixStream, lookup_host};
use tokio::sync::{broadcast, oneshot, watch};
use tokio::time::timeout;
use tokio_postgres::{AsyncMessage, CancelToken, Client, Config};

use crate::address::Address;
use crate::encryption::Attempt;
use crate::fault::Fault;
use crate::hosts::{Endpoint, Server};
use crate::passwords;
use crate::schema::ON_PRIMARY;
use crate::stream::{Binding, Progress};
use crate::turns::Turns;

/// The message `SSLRequest`: its length, and the code 1234 5679.
const TLS_REQUEST: [u8; 8] = [0, 0, 0, 8, 4, 210, 22, 47];
/// How long a dropped session may take to close its connection in order.
const LINGER: Duration = Duration::from_secs(1);
/// The time for cancelling its statement after that.
const CANCEL_TIMEOUT: Duration = Duration::from_secs(10);
/// The time for finding out whether a server is back.
const REACH_TIMEOUT: Duration = Duration::from_secs(1);
/// How many notifications wait for a slow reader.
const NOTIFICATIONS: usize = 128;

/// Dropping it cancels its statement and closes the connection, which rolls back its transaction.
pub struct Session {
    pub client: Client,
    /// When the server has last sent or accepted bytes.
    pub progress: Progress,
    /// The payloads of notifications.
    pub notifications: broadcast::Sender<String>,
    /// Why the connection has ended.
    pub end: watch::Receiver<Option<String>>,
    /// The id of the server's process. It is `None` behind a pooler.
    pub process: Option<i32>,
    /// Behind a pooler, each call waits for the answer to the last one (`turns.rs`).
    takes_turns: Arc<AtomicBool>,
    /// Dropping it tells the task that drives the socket to close the connection.
    _in_use: oneshot::Sender<()>,
}

impl Session {
    /// Connects to the first server that meets `target_session_attrs`, and on whose session `prepare` succeeds.
    ///
    /// # Errors
    /// Why none does. It is [`Fault::Refused`] if all have refused.
    pub async fn connect<T, F>(address: &Address, prepare: impl Fn(Session) -> F) -> Result<T, Fault>
    where
        F: Future<Output = Result<T, Fault>>,
    {
        let (mut reasons, mut have_refused) = (Vec::new(), true);
        for (server, condition) in address.hosts.candidates() {
            let fault = match Self::connect_to_name(address, server, condition, &prepare).await {
                Ok(prepared) => return Ok(prepared),
                Err(fault) => fault,
            };
            have_refused &= matches!(fault, Fault::Refused(_) | Fault::NotAdmitted(_));
            reasons.push(match address.hosts.endpoints.len() {
                1 => fault.to_string(),
                _ => format!("{}: {fault}", server.endpoint),
            });
        }
        Err(if have_refused { Fault::Refused } else { Fault::Unavailable }(reasons.join("; ")))
    }

    /// Whether one of the servers accepts a connection. It does not log in.
    pub async fn is_reachable(address: &Address) -> bool {
        for endpoint in &address.hosts.endpoints {
            let is_open = match endpoint {
                Endpoint::Socket(path) => UnixStream::connect(path).await.is_ok(),
                Endpoint::Tcp(host, port) => {
                    Dialer::new(REACH_TIMEOUT, TcpOptions::default()).connect(host, *port).await.is_ok()
                }
            };
            if is_open {
                return true;
            }
        }
        false
    }

    /// Connects to one host. Its name may resolve to a primary and its standbys. So if the server that answers first is
    /// unsuitable, each of the name's addresses is tried.
    async fn connect_to_name<T, F>(
        address: &Address,
        server: Server<'_>,
        condition: Option<&str>,
        prepare: &impl Fn(Session) -> F,
    ) -> Result<T, Fault>
    where
        F: Future<Output = Result<T, Fault>>,
    {
        let examine = |session: Session| async move {
            dialer(address).step(async { prepare(session.examine(condition).await?).await }).await
        };
        let outcome = examine(open(address, server).await?).await;
        let (Err(Fault::Unavailable(_)), Endpoint::Tcp(host, port)) = (&outcome, server.endpoint) else {
            return outcome;
        };
        let all = Vec::from_iter(lookup_host((&**host, *port)).await?);
        for one in all.iter().filter(|_| all.len() > 1) {
            let endpoint = &Endpoint::Tcp(one.ip().to_string(), *port);
            if let Ok(session) = open(address, Server { endpoint, ..server }).await
                && let Ok(prepared) = examine(session).await
            {
                return Ok(prepared);
            }
        }
        outcome
    }

    /// Finds out whether a pooler is in between, and whether the server meets a condition.
    async fn examine(mut self, condition: Option<&str>) -> Result<Self, Fault> {
        // `ON_PRIMARY` is an SQL comment that keeps Pgpool-II from sending the query to a standby.
        let sql = format!("{ON_PRIMARY}SELECT pg_backend_pid(), {}", condition.unwrap_or("true"));
        let row = self.client.query_typed_one(&sql, &[]).await?;
        if !row.try_get::<_, bool>(1)? {
            return Err(Fault::Unavailable("it does not meet target_session_attrs".to_owned()));
        }
        let process: i32 = row.try_get(0)?;
        self.process = self.named_process().await.filter(|named| *named == process);
        self.takes_turns.store(self.process.is_none(), Ordering::Relaxed);
        Ok(self)
    }

    /// The process id that the server has announced at login. A pooler makes one up, which differs from the real one.
    async fn named_process(&self) -> Option<i32> {
        // The driver shows the id only in a cancel request. So one is written to a buffer, where bytes 8 to 11 have it.
        let mut request = tokio::io::join(tokio::io::empty(), Vec::new());
        self.client.cancel_token().cancel_query_raw(&mut request, Binding::default()).await.ok()?;
        Some(i32::from_be_bytes(request.writer().get(8..12)?.try_into().ok()?))
    }
}

fn dialer(address: &Address) -> Dialer {
    Dialer::new(address.connect_timeout, address.tcp.clone())
}

/// Logs in at one server. `sslmode` may allow a second attempt, with or without TLS.
async fn open(address: &Address, server: Server<'_>) -> Result<Session, Fault> {
    let mut login = address.login.clone();
    if let Some(file) = address.password_file.clone() {
        let database = login.get_dbname().unwrap_or(&address.user);
        let wanted = [server.name, &server.port.to_string(), database, &address.user].map(str::to_owned);
        if let Some(password) = passwords::look_up(file, wanted).await {
            login.password(password);
        }
    }
    let attempt = |kind| attempt(address, server, &login, kind);
    match (attempt(address.encryption.first).await, address.encryption.second) {
        (Err(first @ Fault::NotAdmitted(_)), Some(second)) => attempt(second).await.or(Err(first)),
        (Err(Fault::Tls(first)), Some(second)) => attempt(second)
            .await
            .map_err(|second| Fault::Unavailable(format!("{first}; without TLS: {second}"))),
        (connected, _) => connected,
    }
}

async fn attempt(
    address: &Address,
    Server { endpoint, name, .. }: Server<'_>,
    login: &Config,
    attempt: Attempt,
) -> Result<Session, Fault> {
    let dialer = dialer(address);
    let (host, port) = match endpoint {
        // libpq ignores `sslmode` here too.
        Endpoint::Socket(path) => {
            let socket = dialer.step(UnixStream::connect(path)).await?;
            return dialer.step(log_in(address, endpoint, login, (socket, None))).await;
        }
        Endpoint::Tcp(host, port) => (host.as_str(), *port),
    };
    let mut socket = dialer.connect(host, port).await?;
    let handshake = async move {
        if attempt != Attempt::Plain {
            socket.write_all(&TLS_REQUEST).await?;
            // A single byte, so that nothing that was sent before the handshake passes for encrypted.
            match socket.read_u8().await? {
                b'S' => {
                    let encrypted = address.encryption.tls.connect(name, socket).await;
                    let encrypted = encrypted.map_err(|error| Fault::Tls(error.to_string()))?;
                    return log_in(address, endpoint, login, encrypted).await;
                }
                b'N' if attempt == Attempt::IfOffered => {}
                _ => return Err(Fault::Unavailable("the server does not offer TLS".to_owned())),
            }
        }
        log_in(address, endpoint, login, (socket, None)).await
    };
    dialer.step(handshake).await
}

/// Logs in on an open socket, and spawns the task that drives it. `certificate` is a hash for channel binding.
async fn log_in(
    address: &Address,
    endpoint: &Endpoint,
    login: &Config,
    (stream, certificate): (impl AsyncRead + AsyncWrite + Send + Unpin + 'static, Option<Vec<u8>>),
) -> Result<Session, Fault> {
    let (progress, turns) = (Progress::default(), Turns::default());
    let takes_turns = turns.is_on.clone();
    let binding =
        Binding { certificate, methods: address.methods.clone(), progress: progress.clone(), turns };
    let (client, mut connection) = login.connect_raw(stream, binding).await?;
    let ((in_use, dropped), (ended, end)) = (oneshot::channel(), watch::channel(None));
    let notifications = broadcast::Sender::new(NOTIFICATIONS);
    let (token, endpoint, notified) = (client.cancel_token(), endpoint.clone(), notifications.clone());
    let driving = async move {
        let reason = loop {
            match poll_fn(|cx| connection.poll_message(cx)).await {
                Some(Ok(AsyncMessage::Notification(one))) => _ = notified.send(one.payload().to_owned()),
                Some(Ok(_)) => {}
                Some(Err(error)) => break Fault::from(error).to_string(),
                None => break "the connection is closed".to_owned(),
            }
        };
        ended.send_replace(Some(reason));
    };
    tokio::spawn(async move {
        let mut connection = pin!(driving);
        tokio::select! {
            () = &mut connection => return,
            _ = dropped => {}
        }
        // The driver would wait forever for the answer of a server that is gone.
        if timeout(LINGER, &mut connection).await.is_err() {
            // Keep driving the connection meanwhile, since PgBouncer forwards a cancel request only while it is open.
            let _ =
                timeout(CANCEL_TIMEOUT, async { tokio::join!(cancel(&endpoint, token), connection) }).await;
        }
    });
    Ok(Session { client, progress, notifications, end, process: None, takes_turns, _in_use: in_use })
}

/// Cancels a dropped session's statement. One that waits for a lock would keep its server process, and enough of them
/// would use up the server's connections. As in libpq before 17, the request is not encrypted.
async fn cancel(endpoint: &Endpoint, token: CancelToken) -> Result<(), Fault> {
    let (dialer, binding) = (Dialer::new(CANCEL_TIMEOUT, TcpOptions::default()), Binding::default());
    let sent = match endpoint {
        Endpoint::Socket(path) => token.cancel_query_raw(UnixStream::connect(path).await?, binding).await,
        Endpoint::Tcp(host, port) => {
            token.cancel_query_raw(dialer.connect(host, *port).await?, binding).await
        }
    };
    Ok(sent?)
}
