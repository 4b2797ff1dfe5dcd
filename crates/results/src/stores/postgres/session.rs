//! One connection to the server.

use std::pin::pin;
use std::time::Duration;

use celeriac_broker::dial::{Dialer, TcpOptions};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::sync::oneshot;
use tokio::time::timeout;
use tokio_postgres::types::Type;
use tokio_postgres::{CancelToken, Client, Config};

use super::address::Address;
use super::encryption::Attempt;
use super::fault::Fault;
use super::hosts::{Endpoint, Server};
use super::link::Binding;
use super::passwords;
use super::tables::Tables;

/// The message `SSLRequest`: its length, and the code 1234 5679.
const TLS_REQUEST: [u8; 8] = [0, 0, 0, 8, 4, 210, 22, 47];
/// How long a connection that was dropped may take to say goodbye.
const LINGER: Duration = Duration::from_secs(1);
/// The time for cancelling its statement after that.
const CANCEL_TIMEOUT: Duration = Duration::from_secs(10);

/// Dropping it cancels its statement and closes the connection, which rolls back its transaction.
pub(super) struct Session {
    pub(super) client: Client,
    /// The tables as they were when it connected.
    pub(super) tables: Tables,
    _in_use: oneshot::Sender<()>,
}

/// A client, and what closes its connection when it is dropped.
type LoggedIn = (Client, oneshot::Sender<()>);

impl Session {
    /// Connects to the first server that will do. The error says why none does.
    pub(super) async fn connect(address: &Address) -> Result<Self, String> {
        let mut reasons = Vec::new();
        for (server, condition) in address.hosts.candidates() {
            let reason = match Self::connect_to(address, server, condition).await {
                Ok(session) => return Ok(session),
                Err(fault) => fault.to_string(),
            };
            reasons.push(if address.hosts.endpoints.len() > 1 {
                format!("{}: {reason}", server.endpoint)
            } else {
                reason
            });
        }
        Err(reasons.join("; "))
    }

    async fn connect_to(
        address: &Address,
        server: Server<'_>,
        condition: Option<&str>,
    ) -> Result<Self, Fault> {
        let ((client, in_use), role) = match (open(address, server, &address.login).await, &address.role) {
            // PgBouncer refuses the option, so the role is set as by Django.
            (Err(Fault::Unavailable(reason)), Some((role, login)))
                if reason.contains("startup parameter") =>
            {
                (open(address, server, login).await?, Some(role))
            }
            (opened, _) => (opened?, None),
        };
        let preparing = async {
            if let Some(role) = role {
                client.query_typed("SELECT set_config('role', $1, false)", &[(role, Type::TEXT)]).await?;
            }
            if let Some(condition) = condition
                && client.query_typed(&format!("SELECT 1 WHERE {condition}"), &[]).await?.is_empty()
            {
                return Err(Fault::Unavailable("it does not meet target_session_attrs".to_owned()));
            }
            Tables::find(&client, &address.layout).await
        };
        let tables = dialer(address.connect_timeout).step(preparing).await?;
        Ok(Session { client, tables, _in_use: in_use })
    }
}

fn dialer(timeout: Duration) -> Dialer {
    let mut tcp = TcpOptions::default();
    // Each statement has a timeout of its own.
    tcp.user_timeout = Duration::ZERO;
    Dialer::new(timeout, tcp)
}

async fn open(address: &Address, server: Server<'_>, login: &Config) -> Result<LoggedIn, Fault> {
    let mut login = login.clone();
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
        (connected, _) => connected,
    }
}

async fn attempt(
    address: &Address,
    Server { endpoint, name, .. }: Server<'_>,
    login: &Config,
    attempt: Attempt,
) -> Result<LoggedIn, Fault> {
    let dialer = dialer(address.connect_timeout);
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
                    return log_in(
                        address,
                        endpoint,
                        login,
                        address.encryption.tls.connect_bound(name, socket).await?,
                    )
                    .await;
                }
                b'N' if attempt == Attempt::IfOffered => {}
                _ => return Err(Fault::Unavailable("the server does not offer TLS".to_owned())),
            }
        }
        log_in(address, endpoint, login, (socket, None)).await
    };
    dialer.step(handshake).await
}

async fn log_in(
    address: &Address,
    endpoint: &Endpoint,
    login: &Config,
    (stream, binding): (impl AsyncRead + AsyncWrite + Send + Unpin + 'static, Option<Vec<u8>>),
) -> Result<LoggedIn, Fault> {
    let (client, connection) = login.connect_raw(stream, Binding(binding, address.methods.clone())).await?;
    let (in_use, dropped) = oneshot::channel();
    let (token, endpoint) = (client.cancel_token(), endpoint.clone());
    tokio::spawn(async move {
        let mut connection = pin!(connection);
        tokio::select! {
            _ = &mut connection => return,
            _ = dropped => {}
        }
        // The driver would wait forever for the answer of a server that is gone.
        if timeout(LINGER, &mut connection).await.is_err() {
            // PgBouncer passes the request on only while the connection is open.
            let _ =
                timeout(CANCEL_TIMEOUT, async { tokio::join!(cancel(&endpoint, token), connection) }).await;
        }
    });
    Ok((client, in_use))
}

/// A statement that waits for a lock outlasts its connection, and enough of them leave none for the app. As in libpq
/// before 17, the request is not encrypted.
async fn cancel(endpoint: &Endpoint, token: CancelToken) -> Result<(), Fault> {
    match endpoint {
        Endpoint::Socket(path) => {
            token.cancel_query_raw(UnixStream::connect(path).await?, Binding::default()).await?
        }
        Endpoint::Tcp(host, port) => {
            token
                .cancel_query_raw(dialer(CANCEL_TIMEOUT).connect(host, *port).await?, Binding::default())
                .await?;
        }
    }
    Ok(())
}
