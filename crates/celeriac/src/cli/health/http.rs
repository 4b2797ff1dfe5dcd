//! The HTTP endpoint. Each connection gets one answer.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use celeriac_worker::Probe;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use super::checks::Checks;

/// One more connection closes the oldest one, so that idle clients cannot lock a probe out.
const MAX_CONNECTIONS: usize = 64;
/// How long a client may take to ask and to read the answer.
const TIMEOUT: Duration = Duration::from_secs(10);
const MAX_REQUEST: usize = 16 * 1024;
const MAX_HEADERS: usize = 100;
/// The pause after a connection could not be accepted, usually for a lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

const OK: &str = "200 OK";
const PLAIN: &str = "text/plain; charset=utf-8";
const PROMETHEUS: &str = "text/plain; version=0.0.4; charset=utf-8";

enum Route {
    Probe(Probe),
    Metrics,
    /// With the status of the answer.
    Refused(&'static str),
}

/// Answers requests. Never returns.
pub(super) async fn serve(listener: TcpListener, checks: Arc<Checks>) {
    let mut connections = VecDeque::<JoinHandle<_>>::new();
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            sleep(ACCEPT_PAUSE).await;
            continue;
        };
        connections.retain(|connection| !connection.is_finished());
        if connections.len() >= MAX_CONNECTIONS
            && let Some(oldest) = connections.pop_front()
        {
            oldest.abort();
        }
        connections.push_back(tokio::spawn(timeout(TIMEOUT, answer(stream, checks.clone()))));
        // A request that has arrived is answered before a burst of connections can displace it.
        tokio::task::yield_now().await;
    }
}

async fn answer(mut stream: TcpStream, checks: Arc<Checks>) -> io::Result<()> {
    let mut request = Vec::with_capacity(MAX_REQUEST);
    let route = loop {
        if stream.read_buf(&mut request).await? == 0 {
            return Ok(());
        }
        if let Some(route) = route(&request) {
            break route;
        }
    };
    let (status, content_type, body) = match route {
        Route::Probe(probe) => match checks.check(probe) {
            Ok(()) => (OK, PLAIN, "ok\n".to_owned()),
            Err(reason) => ("503 Service Unavailable", PLAIN, reason + "\n"),
        },
        Route::Metrics => (OK, PROMETHEUS, checks.metrics().await),
        Route::Refused(status) => (status, PLAIN, "GET /livez, /readyz, /startupz or /metrics\n".to_owned()),
    };
    let length = body.len();
    let body = if request.starts_with(b"HEAD ") { "" } else { &body };
    let response = format!(
        "HTTP/1.1 {status}\r\nContent-Type: {content_type}\r\nContent-Length: {length}\r\n\
         Allow: GET, HEAD\r\nCache-Control: no-store\r\nConnection: close\r\n\r\n{body}"
    );
    stream.write_all(response.as_bytes()).await?;
    stream.shutdown().await?;
    // Closing a socket with unread input resets the connection, and the client may lose the answer.
    tokio::io::copy(&mut stream.take(MAX_REQUEST as u64), &mut tokio::io::sink()).await.map(drop)
}

/// Reads a request. `None` while it is incomplete.
fn route(bytes: &[u8]) -> Option<Route> {
    let mut headers = [httparse::EMPTY_HEADER; MAX_HEADERS];
    let mut request = httparse::Request::new(&mut headers);
    Some(match request.parse(bytes).map(|status| status.is_complete()) {
        Ok(false) if bytes.len() < MAX_REQUEST => return None,
        Ok(false) | Err(httparse::Error::TooManyHeaders) => {
            Route::Refused("431 Request Header Fields Too Large")
        }
        Err(_) => Route::Refused("400 Bad Request"),
        Ok(true) if !matches!(request.method, Some("GET" | "HEAD")) => {
            Route::Refused("405 Method Not Allowed")
        }
        Ok(true) => match request.path.and_then(|target| target.split('?').next()) {
            Some("/livez") => Route::Probe(Probe::Live),
            Some("/readyz") => Route::Probe(Probe::Ready),
            Some("/startupz") => Route::Probe(Probe::Startup),
            Some("/metrics") => Route::Metrics,
            _ => Route::Refused("404 Not Found"),
        },
    })
}
