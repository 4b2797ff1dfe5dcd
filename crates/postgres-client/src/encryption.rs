//! Translates libpq's `sslmode` and the files that go with it to the options of [`Tls`].
//!
//! As in libpq, the server is verified if a root certificate is found, and its name only with `verify-full`. What libpq would
//! ignore, or what has no effect here, is added to `ignored`.

use std::collections::HashMap;
use std::path::Path;

use celeriac_tls::Tls;

/// OpenSSL's flags for checking revocation lists: the defaults `TRUSTED_FIRST` and `PARTIAL_CHAIN`, plus `CRL_CHECK`
/// and `CRL_CHECK_ALL`.
const REVOCATION_FLAGS: u32 = 0x8000 | 0x8_0000 | 0x4 | 0x8;

/// Whether one attempt to connect asks for TLS.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Attempt {
    Plain,
    IfOffered,
    Required,
}

pub(crate) struct Encryption {
    pub(crate) first: Attempt,
    /// What is tried when `pg_hba.conf` has refused the first attempt, or its TLS has failed.
    pub(crate) second: Option<Attempt>,
    pub(crate) tls: Tls,
}

impl Encryption {
    /// Reads libpq's parameters. Files that they do not name are looked for in `home`, as by libpq.
    pub(crate) fn read(
        given: &HashMap<String, String>,
        home: Option<&str>,
        ignored: &mut Vec<String>,
    ) -> Result<Self, String> {
        // The file that a parameter names, or else libpq's default file if that exists.
        let file = |parameter: &str, usual: &str| {
            let usual = home.map(|home| format!("{home}/.postgresql/{usual}"));
            given.get(parameter).cloned().or(usual.filter(|path| Path::new(path).exists()))
        };
        let mut authorities = file("sslrootcert", "root.crt");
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
        let mut certificate = file("sslcert", "postgresql.crt");
        // libpq goes on without these files, unless it has to verify the server.
        let mut ignore_missing = |name: &str, path: &mut Option<String>| {
            let missing = path.take_if(|path| Path::new(path).try_exists().is_ok_and(|exists| !exists));
            ignored.extend(missing.map(|_| format!("{name}, which does not exist")));
        };
        ignore_missing("sslcert", &mut certificate);
        if !mode.starts_with("verify") {
            ignore_missing("sslrootcert", &mut authorities);
        }
        match given.get("sslcertmode").map(String::as_str) {
            None | Some("allow") => {}
            Some("disable") => certificate = None,
            Some("require") => ignored.push("sslcertmode=require, and lets the server decide".to_owned()),
            Some(other) => {
                return Err(format!("sslcertmode must be disable, allow or require, not {other:?}"));
            }
        }
        if given.get("sslsni").is_some_and(|flag| !flag.starts_with('1')) {
            ignored.push("sslsni, and sends the host's name".to_owned());
        }
        match given.get("sslnegotiation").map(String::as_str) {
            None | Some("postgres") => {}
            Some("direct") => {
                ignored.push("sslnegotiation=direct, and asks the server for TLS first".to_owned())
            }
            Some(other) => return Err(format!("sslnegotiation must be postgres or direct, not {other:?}")),
        }
        // Certificate revocation lists come as one file or as a folder. The default file applies only without a folder.
        let folder = given.get("sslcrldir").cloned();
        let list = if folder.is_some() { given.get("sslcrl").cloned() } else { file("sslcrl", "root.crl") };
        let [list, folder] = [("sslcrl", list), ("sslcrldir", folder)].map(|(name, path)| {
            // Like libpq, ignore a revocation list that cannot be used.
            let reason = match &path {
                Some(_) if authorities.is_none() || trusts_system => "needs a file in sslrootcert",
                Some(path) if !Path::new(path).exists() => "does not exist",
                _ => return path,
            };
            ignored.push(format!("{name}, which {reason}"));
            None
        });
        let checks_revocation = list.is_some() || folder.is_some();
        let version = |name: &str| match given.get(name).map(|text| text.replace('.', "_")) {
            None => Ok(None),
            Some(text) => (["TLSv1", "TLSv1_1", "TLSv1_2", "TLSv1_3"].into_iter())
                .find(|known| known.eq_ignore_ascii_case(&text))
                .map(|known| Some(known.to_owned()))
                .ok_or_else(|| format!("{name} must be one of TLSv1 to TLSv1.3")),
        };
        let verifies = authorities.is_some() || mode == "verify-full";
        let parameters = [
            ("ssl_cert_reqs", (!verifies).then(|| "none".to_owned())),
            ("ssl_check_hostname", Some((mode == "verify-full").to_string())),
            ("ssl_ca_certs", authorities.filter(|_| !trusts_system)),
            // OpenSSL loads revocation lists in the same way as authorities.
            ("ssl_ca_certs", list),
            ("ssl_ca_path", folder),
            ("ssl_verify_flags", checks_revocation.then(|| REVOCATION_FLAGS.to_string())),
            ("ssl_min_version", version("ssl_min_protocol_version")?),
            ("ssl_max_version", version("ssl_max_protocol_version")?),
            ("ssl_keyfile", file("sslkey", "postgresql.key").filter(|_| certificate.is_some())),
            ("ssl_certfile", certificate),
            ("ssl_password", given.get("sslpassword").cloned()),
        ];
        let parameters = parameters.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?)));
        Ok(Encryption { first, second, tls: Tls::read(&parameters.collect::<Vec<_>>(), "")? })
    }
}
