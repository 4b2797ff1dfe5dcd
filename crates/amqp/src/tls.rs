//! The parameters and errors of TLS.

use std::io::{self, ErrorKind};

use celeriac_broker::{BrokerUrl, Error};
use celeriac_tls::{Tls, with_remedy};

/// RabbitMQ's names of parameters, and those of [`Tls`].
const ALIASES: [(&str, &str); 4] = [
    ("cacertfile", "ssl_ca_certs"),
    ("certfile", "ssl_certfile"),
    ("keyfile", "ssl_keyfile"),
    ("server_name_indication", "ssl_server_hostname"),
];

const REMEDY: &str = "in broker_use_ssl, set ca_certs to the server's authority and server_hostname to its name, \
                      or trust any server with cert_reqs=ssl.CERT_NONE (in a Rust program's URL: ssl_ca_certs, \
                      ssl_server_hostname, ssl_cert_reqs=none)";

/// Reads the parameters of a URL. RabbitMQ's names take precedence.
pub(crate) fn read(url: &BrokerUrl) -> Result<Tls, String> {
    let mut query = Vec::new();
    let mut add = |name: &str, value: &str| query.push((name.to_owned(), value.to_owned()));
    for (alias, name) in ALIASES {
        match url.parameter(alias) {
            Some("") => return Err(format!("{alias} is empty")),
            Some(value) => add(name, value),
            None => {}
        }
    }
    match url.parameter("verify") {
        Some("verify_peer") => add("ssl_cert_reqs", "required"),
        Some("verify_none") => add("ssl_cert_reqs", "none"),
        Some(_) => return Err("verify must be verify_peer or verify_none".to_owned()),
        None => {}
    }
    query.extend(url.query.iter().cloned());
    Tls::read(&query, "")
}

pub(crate) fn is_parameter(name: &str) -> bool {
    name.starts_with("ssl_") || name == "verify" || ALIASES.iter().any(|(alias, _)| *alias == name)
}

/// Converts an error of the TLS handshake. A refused certificate gets a remedy, and a plain socket error gets its
/// context.
pub(crate) fn explain(error: io::Error) -> Error {
    let error = with_remedy(error, REMEDY);
    Error::Lost(match error.kind() {
        ErrorKind::InvalidData | ErrorKind::InvalidInput | ErrorKind::UnexpectedEof => error.to_string(),
        _ => format!("{error} (during the TLS handshake)"),
    })
}
