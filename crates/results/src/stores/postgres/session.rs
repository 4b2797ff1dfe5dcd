//! One connection to the server.

use std::pin::pin;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpStream, UnixStream};
use tokio::sync::oneshot;
use tokio::time::timeout;
use tokio_postgres::{CancelToken, Client, NoTls};

use super::address::{Address, Endpoint};
use super::encryption::Attempt;
use super::fault::Fault;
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

impl Session {
    /// The caller sets the time limit.
    pub(super) async fn connect(address: &Address) -> Result<Self, Fault> {
        let (client, in_use) =
            match (attempt(address, address.encryption.first).await, address.encryption.second) {
                (Err(first @ Fault::NotAdmitted(_)), Some(second)) => {
                    attempt(address, second).await.or(Err(first))?
                }
                (connected, _) => connected?,
            };
        let tables = Tables::find(&client, &address.layout).await?;
        Ok(Session { client, tables, _in_use: in_use })
    }
}

async fn attempt(address: &Address, attempt: Attempt) -> Result<(Client, oneshot::Sender<()>), Fault> {
    let (host, port) = match &address.endpoint {
        // libpq ignores `sslmode` here too.
        Endpoint::Socket(path) => return log_in(address, UnixStream::connect(path).await?).await,
        Endpoint::Tcp(host, port) => (host.as_str(), *port),
    };
    let mut socket = TcpStream::connect((host, port)).await?;
    socket.set_nodelay(true)?;
    if attempt != Attempt::Plain {
        socket.write_all(&TLS_REQUEST).await?;
        // A single byte, so that nothing that was sent before the handshake passes for encrypted.
        match socket.read_u8().await? {
            b'S' => return log_in(address, address.encryption.tls.connect(host, socket).await?).await,
            b'N' if attempt == Attempt::IfOffered => {}
            _ => return Err(Fault::Unavailable("the server does not offer TLS".to_owned())),
        }
    }
    log_in(address, socket).await
}

async fn log_in(
    address: &Address,
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
) -> Result<(Client, oneshot::Sender<()>), Fault> {
    let (client, connection) = address.login.connect_raw(stream, NoTls).await?;
    let (in_use, dropped) = oneshot::channel();
    let (token, endpoint) = (client.cancel_token(), address.endpoint.clone());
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
        Endpoint::Socket(path) => token.cancel_query_raw(UnixStream::connect(path).await?, NoTls).await?,
        Endpoint::Tcp(host, port) => {
            token.cancel_query_raw(TcpStream::connect((host.as_str(), *port)).await?, NoTls).await?;
        }
    }
    Ok(())
}
