//! One connection to the server.

use std::pin::pin;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpStream, UnixStream};
use tokio::sync::oneshot;
use tokio_postgres::{Client, NoTls};

use super::address::{Address, Endpoint};
use super::encryption::Attempt;
use super::fault::Fault;
use super::tables::Tables;

/// The message `SSLRequest`: its length, and the code 1234 5679.
const TLS_REQUEST: [u8; 8] = [0, 0, 0, 8, 4, 210, 22, 47];
/// How long a connection that was dropped may take to say goodbye.
const LINGER: Duration = Duration::from_secs(1);

/// Dropping it closes the connection, and so rolls back its transaction.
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
    tokio::spawn(async move {
        let mut connection = pin!(connection);
        tokio::select! {
            _ = &mut connection => {}
            // The driver would wait forever for the answer of a server that is gone.
            _ = dropped => drop(tokio::time::timeout(LINGER, connection).await),
        }
    });
    Ok((client, in_use))
}
