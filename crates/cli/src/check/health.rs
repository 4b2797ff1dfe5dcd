//! Checks that the worker could serve `--http` and `--liveness-file`, without disturbing a worker that already does.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;

use celeriac::cli::parts::{self, HealthOptions};
use celeriac_protocol::Map;
use tokio::net::TcpSocket;

use super::app::Worker;
use super::findings::{Area, Findings};
use super::process::AppProcess;
use crate::python::parse::Given;

const SUBJECT: &str = "health checks";

/// Reads the options and tries the address. Returns the name of the liveness file.
///
/// Call it before `surroundings::adopt`: the worker reads these options before it takes over the app's environment.
pub fn examine_options(given: &Given, findings: &mut Findings) -> Option<String> {
    let mut about = findings.about(Area::App, None);
    let options = match HealthOptions::read(|name| given.health_option(name)) {
        Ok(options) => options,
        Err(error) => {
            about.error(SUBJECT, error).advise("The worker ends with this error. Correct the value.");
            return None;
        }
    };
    if let Some(address) = options.http {
        match try_address(address) {
            Ok(()) => about.ok(SUBJECT, format!("--http: {address} is free")),
            Err(error) if error.kind() == ErrorKind::AddrInUse => about.not_checked(
                SUBJECT,
                format!("--http: {address} is in use; the worker starts only if it is free by then"),
            ),
            Err(error) => about
                .error(SUBJECT, parts::Error::Listen { address, error })
                .advise("Choose an address of this host, and a port that the worker's user may open."),
        }
    }
    options.file
}

/// Checks that the liveness file can be written. The app's process tests that, since only it runs as the `--uid` user.
pub async fn examine_file(name: &str, worker: &Worker, process: &AppProcess, findings: &mut Findings) {
    let obstacle = match parts::file_name(name, &worker.settings.hostname) {
        Ok(path) => process.ask("liveness_file", Map::from_iter([("name", path.as_str().into())])).await,
        Err(reason) => Ok(Some(reason)),
    };
    let mut about = findings.about(Area::App, None);
    match obstacle {
        Ok(None) => about.ok(SUBJECT, format!("--liveness-file: {name} can be written")),
        Ok(Some(reason)) => about
            .error(SUBJECT, format!("--liveness-file: {reason}"))
            .advise("Name a regular file in a folder to which the worker's user can write."),
        Err(reason) => about.not_checked(SUBJECT, format!("--liveness-file: {reason}")),
    }
}

/// Binds the address without listening, so that it takes no health probe and keeps no starting worker from the port.
fn try_address(address: SocketAddr) -> io::Result<()> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.set_reuseaddr(true)?;
    socket.bind(address)
}
