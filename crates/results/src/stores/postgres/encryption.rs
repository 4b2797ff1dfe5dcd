//! libpq's `sslmode` and the files that go with it.

use std::collections::HashMap;
use std::path::Path;

use celeriac_tls::Tls;

/// Whether one attempt to connect asks for TLS.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Attempt {
    Plain,
    IfOffered,
    Required,
}

pub(super) struct Encryption {
    pub(super) first: Attempt,
    /// What is tried when `pg_hba.conf` has refused the first attempt.
    pub(super) second: Option<Attempt>,
    pub(super) tls: Tls,
}

impl Encryption {
    /// Reads libpq's parameters. Files that they do not name are looked for in `home`, as by libpq.
    pub(super) fn read(given: &HashMap<String, String>, home: Option<&str>) -> Result<Self, String> {
        let file = |parameter: &str, usual: &str| {
            let usual = home.map(|home| format!("{home}/.postgresql/{usual}"));
            given.get(parameter).cloned().or(usual.filter(|path| Path::new(path).exists()))
        };
        let authorities = file("sslrootcert", "root.crt");
        let trusts_system = authorities.as_deref() == Some("system");
        let default = if trusts_system { "verify-full" } else { "prefer" };
        let mode = given.get("sslmode").map_or(default, String::as_str);
        let (first, second) = match mode {
            "disable" => (Attempt::Plain, None),
            "allow" => (Attempt::Plain, Some(Attempt::Required)),
            "prefer" => (Attempt::IfOffered, Some(Attempt::Plain)),
            "require" | "verify-ca" | "verify-full" => (Attempt::Required, None),
            _ => {
                let modes = "disable, allow, prefer, require, verify-ca or verify-full";
                return Err(format!("sslmode must be {modes}, not {mode:?}"));
            }
        };
        // Anybody can get a certificate for some name from a public authority.
        if trusts_system && mode != "verify-full" {
            return Err("sslrootcert=system needs sslmode=verify-full".to_owned());
        }
        if authorities.is_none() && mode == "verify-ca" {
            return Err("sslmode=verify-ca needs sslrootcert".to_owned());
        }
        let verifies = authorities.is_some() || mode == "verify-full";
        let certificate = file("sslcert", "postgresql.crt");
        let parameters = [
            ("ssl_cert_reqs", (!verifies).then(|| "none".to_owned())),
            ("ssl_check_hostname", Some((mode == "verify-full").to_string())),
            ("ssl_ca_certs", authorities.filter(|_| !trusts_system)),
            ("ssl_keyfile", file("sslkey", "postgresql.key").filter(|_| certificate.is_some())),
            ("ssl_certfile", certificate),
            ("ssl_password", given.get("sslpassword").cloned()),
        ];
        let parameters = parameters.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?)));
        Ok(Encryption { first, second, tls: Tls::read(&parameters.collect::<Vec<_>>(), "")? })
    }
}
