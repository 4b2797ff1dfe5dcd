//! `probe`: asks a worker for its health, without an app and without a broker.

use std::io::{self, Read};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, ValueEnum};
use rustix::fs::OFlags;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::liveness_file::{self, ALIVE, READY, STARTING};
use super::options::{Options, address, positive_seconds};
use crate::cli::error::Error;

const DEFAULT_ADDRESS: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 9808);
/// The most bytes that are read of an answer or a file.
const MAX_ANSWER: u64 = 4096;

#[derive(Debug, Args)]
#[command(args_override_self = true)]
pub(in crate::cli) struct Probe {
    /// What to check: live, ready or startup.
    #[arg(hide_possible_values = true)]
    check: Check,
    /// Ask this endpoint. By default CELERIAC_HTTP, else the file CELERIAC_LIVENESS_FILE, else 127.0.0.1:9808.
    #[arg(long, value_name = "IP:PORT", value_parser = address)]
    http: Option<SocketAddr>,
    /// Read this file instead.
    #[arg(long, value_name = "FILE", conflicts_with = "http")]
    liveness_file: Option<PathBuf>,
    /// Seconds to wait for the endpoint.
    #[arg(short, long, default_value = "5", value_name = "SECONDS", value_parser = positive_seconds)]
    timeout: Duration,
    /// Seconds after which the file is out of date.
    #[arg(long, default_value = "10", value_name = "SECONDS", value_parser = positive_seconds)]
    max_age: Duration,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Check {
    Live,
    Ready,
    Startup,
}

impl Probe {
    /// Succeeds if the worker passes the check.
    pub(in crate::cli) async fn run(&self) -> Result<(), Error> {
        let (http, file) = match (self.http, self.liveness_file.clone()) {
            (None, None) => {
                let environment = Options::read(|_| None)?;
                (environment.http, environment.file.map(PathBuf::from))
            }
            given => given,
        };
        if let (None, Some(path)) = (http, file) {
            return self.read(&path).map_err(|error| Error::file(&path, error));
        }
        let address = reachable(http.unwrap_or(DEFAULT_ADDRESS));
        let answer = tokio::time::timeout(self.timeout, self.ask(address)).await;
        let silent = |_| Err(io::Error::other(format!("no answer within {} s", self.timeout.as_secs_f64())));
        answer.unwrap_or_else(silent).map_err(|error| Error::Probe { address, error })
    }

    async fn ask(&self, address: SocketAddr) -> io::Result<()> {
        let path = match self.check {
            Check::Live => "/livez",
            Check::Ready => "/readyz",
            Check::Startup => "/startupz",
        };
        let request = format!("GET {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n");
        let mut stream = TcpStream::connect(address).await?;
        stream.write_all(request.as_bytes()).await?;
        let mut answer = Vec::new();
        stream.take(MAX_ANSWER).read_to_end(&mut answer).await?;
        let mut headers = [httparse::EMPTY_HEADER; 32];
        let mut response = httparse::Response::new(&mut headers);
        let body = match response.parse(&answer) {
            Ok(httparse::Status::Complete(head)) => answer.get(head..),
            _ => None,
        };
        match (response.code, body) {
            (Some(200), Some(b"ok\n")) => Ok(()),
            (Some(503), Some(reason)) => {
                Err(io::Error::other(reason.trim_ascii().escape_ascii().to_string()))
            }
            _ => Err(io::Error::other("the response is not from a celeriac worker; check the address")),
        }
    }

    /// Checks the liveness file, which the worker rewrites every second with its state: starting, alive or ready.
    fn read(&self, path: &Path) -> io::Result<()> {
        let file = liveness_file::open(path, OFlags::RDONLY)?;
        let age = file.metadata()?.modified()?.elapsed().unwrap_or_default();
        if age > self.max_age {
            return Err(io::Error::other(format!("last written {} s ago", age.as_secs())));
        }
        match (self.check, &*io::read_to_string(file.take(MAX_ANSWER))?) {
            (Check::Live, _) | (Check::Startup, ALIVE) | (_, READY) => Ok(()),
            (_, STARTING) => Err(io::Error::other("starting")),
            _ => Err(io::Error::other("not consuming")),
        }
    }
}

/// A worker that listens on all interfaces is asked on the loopback interface.
fn reachable(mut address: SocketAddr) -> SocketAddr {
    match address.ip() {
        IpAddr::V4(Ipv4Addr::UNSPECIFIED) => address.set_ip(Ipv4Addr::LOCALHOST.into()),
        IpAddr::V6(Ipv6Addr::UNSPECIFIED) => address.set_ip(Ipv6Addr::LOCALHOST.into()),
        _ => {}
    }
    address
}
