//! Logs in, and agrees on the terms of a connection.

use std::io::{self, ErrorKind};
use std::time::Duration;

use celeriac_broker::Error;
use celeriac_broker::dial::Dialer;
use celeriac_protocol::{Map, Value};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use crate::wire::fields::read_table;
use crate::wire::frame::{Frame, METHOD, Reader, invalid};
use crate::wire::method::{
    CONNECTION_CLOSE, CONNECTION_OPEN, CONNECTION_START, CONNECTION_TUNE, Id, Method, ok,
};

/// The bounds of the frame size: the least that AMQP allows, and the most that this client uses.
const FRAME_SIZES: (u32, u32) = (4096, 16 << 20);

/// The extensions that py-amqp announces too (`amqp/connection.py`, `NEGOTIATE_CAPABILITIES`).
const CAPABILITIES: [&str; 3] =
    ["authentication_failure_close", "connection.blocked", "consumer_cancel_notify"];

/// What the client sends to log in. It contains a password, so it does not implement `Debug`.
pub(crate) struct Login {
    /// The mechanism of SASL, and its response.
    pub credentials: (&'static str, Vec<u8>),
    pub vhost: String,
    /// In seconds, or 0 for none. The broker may choose a shorter interval.
    pub heartbeat: u16,
    /// The URL's client properties, which replace the defaults.
    pub properties: Map,
}

/// The server's product and version, and the limits that both sides have agreed on.
pub(crate) struct Terms {
    pub product: String,
    pub version: String,
    pub heartbeat: Option<Duration>,
    pub max_channels: u16,
    pub frame_size: usize,
}

impl Terms {
    pub(crate) fn is_rabbitmq(&self) -> bool {
        self.product == "RabbitMQ"
    }
}

/// Runs the three exchanges of the handshake: start, tune and open. `unread` keeps the bytes that follow them.
pub(super) async fn run(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    unread: &mut Vec<u8>,
    Login { credentials: (mechanism, response), vhost, heartbeat, properties: own }: &Login,
    dialer: &Dialer,
) -> Result<Terms, Error> {
    let start =
        step(dialer, exchange(stream, unread, b"AMQP\0\0\x09\x01".to_vec(), CONNECTION_START)).await?;
    let mut start = Reader(&start);
    let server = start.u16().and_then(|_version| read_table(&mut start, 0)).ok_or_else(invalid)?;
    let offered = String::from_utf8_lossy(start.long().ok_or_else(invalid)?);
    if !offered.split(' ').any(|one| one == *mechanism) {
        return Err(Error::Lost(format!(
            "authentication '{mechanism}' is not supported by the server, only {offered}"
        )));
    }
    let login =
        Method::answer_to(CONNECTION_START).table(&properties(own))?.short("the mechanism", mechanism)?;
    let login = login.long(response).short("the locale", "en_US")?;

    let tune = step(dialer, exchange(stream, unread, frames([login]), CONNECTION_TUNE)).await?;
    let mut tune = Reader(&tune);
    let (Some(channels), Some(size), Some(interval)) = (tune.u16(), tune.u32(), tune.u16()) else {
        return Err(invalid());
    };
    // The broker sends 0 where it has no limit or no preference.
    let max_channels = if channels == 0 { u16::MAX } else { channels };
    let size = if size == 0 { FRAME_SIZES.1 } else { size.clamp(FRAME_SIZES.0, FRAME_SIZES.1) };
    let interval = if interval == 0 { *heartbeat } else { interval.min(*heartbeat) };
    let agreed =
        Method::answer_to(CONNECTION_TUNE).u16(max_channels).bytes(&size.to_be_bytes()).u16(interval);
    // The two zero bytes at the end are reserved fields.
    let open = Method::new("connection.open", CONNECTION_OPEN).short("the virtual host", vhost)?.u16(0);
    step(dialer, exchange(stream, unread, frames([agreed, open]), ok(CONNECTION_OPEN))).await?;

    let [product, version] = ["product", "version"]
        .map(|name| server.get(name).and_then(Value::as_str).unwrap_or_default().to_owned());
    Ok(Terms {
        product,
        version,
        heartbeat: (interval > 0).then(|| Duration::from_secs(interval.into())),
        max_channels,
        frame_size: size as usize,
    })
}

/// The client properties: the defaults, overridden by the URL's `own`, and the capabilities.
fn properties(own: &Map) -> Map {
    let mut all = Map::from_iter([
        ("product", Value::from("celeriac")),
        ("version", env!("CARGO_PKG_VERSION").into()),
        ("platform", "Rust".into()),
        ("connection_name", format!("celeriac {}", std::process::id()).into()),
    ]);
    for (name, value) in own.iter() {
        all.insert(name.to_owned(), value.clone());
    }
    all.insert("capabilities", Map::from_iter(CAPABILITIES.map(|name| (name, Value::from(true)))));
    all
}

fn frames<const N: usize>(methods: [Method; N]) -> Vec<u8> {
    let mut out = Vec::new();
    methods
        .iter()
        .for_each(|method| Frame { kind: METHOD, channel: 0, payload: &method.payload }.write(&mut out));
    out
}

/// Runs one exchange within the connection timeout.
async fn step<T>(dialer: &Dialer, exchange: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    dialer.step(async { Ok(exchange.await) }).await.map_err(explain)?
}

/// Sends bytes, and returns the arguments of the method that has to follow.
async fn exchange(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    unread: &mut Vec<u8>,
    request: Vec<u8>,
    expected: Id,
) -> Result<Vec<u8>, Error> {
    stream.write_all(&request).await.map_err(explain)?;
    stream.flush().await.map_err(explain)?;
    loop {
        let Some(frame) = Frame::read(unread)? else {
            unread.reserve(1024);
            if stream.read_buf(unread).await.map_err(explain)? == 0 {
                return Err(explain(ErrorKind::UnexpectedEof.into()));
            }
            continue;
        };
        let mut input = Reader(frame.payload);
        // A method starts with its id. A frame without one is a heartbeat, and is skipped.
        let answer = input.u16().zip(input.u16()).map(|id| match id {
            CONNECTION_CLOSE => {
                // The broker refuses the login, with a code and a text.
                Err(input.u16().and(input.short()).map_or_else(invalid, |text| Error::Lost(text.into())))
            }
            id if id == expected => Ok(input.0.to_vec()),
            _ => Err(invalid()),
        });
        unread.drain(..frame.size());
        if let Some(answer) = answer {
            return answer;
        }
    }
}

/// Some brokers refuse a login by closing the socket, as does a load balancer without a node.
fn explain(error: io::Error) -> Error {
    let advice = "(during login; check the user name, password and virtual host)";
    Error::Lost(match error.kind() {
        ErrorKind::UnexpectedEof => format!("peer shutdown {advice}"),
        ErrorKind::ConnectionReset => format!("{error} {advice}"),
        _ => error.to_string(),
    })
}
