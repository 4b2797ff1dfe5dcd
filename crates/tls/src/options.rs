//! The parameters of a URL. They have redis-py's names (`redis/connection.py`, `SSLConnection`).

use std::fmt;

use openssl::ssl::SslVersion;
use openssl::x509::verify::X509VerifyFlags;

/// The names of Python's `ssl.TLSVersion`, and their numbers.
const VERSIONS: [(&str, &str, SslVersion); 4] = [
    ("TLSv1", "769", SslVersion::TLS1),
    ("TLSv1_1", "770", SslVersion::TLS1_1),
    ("TLSv1_2", "771", SslVersion::TLS1_2),
    ("TLSv1_3", "772", SslVersion::TLS1_3),
];

/// How a client connects by TLS. Files are read for each connection, so they may be renewed in between.
#[derive(Clone)]
pub struct Tls {
    /// Whether the server's certificate must come from a trusted authority.
    pub(crate) verifies: bool,
    pub(crate) checks_host: bool,
    /// Replaces the host as the name that is sent to the server, and that its certificate must have.
    pub(crate) server_hostname: Option<String>,
    pub(crate) ca_certs: Vec<String>,
    pub(crate) ca_paths: Vec<String>,
    pub(crate) ca_data: Option<String>,
    pub(crate) verify_flags: X509VerifyFlags,
    pub(crate) certfile: Option<String>,
    pub(crate) keyfile: Option<String>,
    pub(crate) password: Option<String>,
    pub(crate) ciphers: Option<String>,
    pub(crate) min_version: SslVersion,
    pub(crate) max_version: Option<SslVersion>,
}

impl Tls {
    /// Reads the parameters whose names start with `prefix` and `ssl_`; `docs/guides/tls.md` lists them. Without any, the
    /// server needs a certificate for its host name from an authority of the system. No file is opened.
    ///
    /// # Errors
    /// A description of the first invalid parameter.
    pub fn read(query: &[(String, String)], prefix: &str) -> Result<Self, String> {
        let prefix = format!("{prefix}ssl_");
        let given = || {
            let given = query.iter().filter(|(_, value)| !value.is_empty());
            given.filter_map(|(name, value)| Some((name.strip_prefix(&prefix)?, value)))
        };
        // The bindings of OpenSSL panic at a NUL character.
        if let Some((name, _)) = given().find(|(_, value)| value.contains('\0')) {
            return Err(format!("{prefix}{name} has a NUL character"));
        }
        // An empty value often comes from an unset shell variable. It must not silently select the system's
        // authorities.
        for name in ["ca_certs", "ca_path", "ca_data"].map(|name| format!("{prefix}{name}")) {
            if query.iter().any(|(given, value)| *given == name && value.is_empty()) {
                return Err(format!("{name} is empty"));
            }
        }
        let all = |wanted: &'static str| {
            given().filter(move |(name, _)| *name == wanted).map(|(_, value)| value.clone())
        };
        let first = |name| all(name).next();
        let wrong = |name, expected, value: &str| format!("{prefix}{name} must be {expected}, not {value:?}");
        let version = |name| {
            let version = |text: String| {
                let found = VERSIONS.iter().find(|(name, number, _)| text == *name || text == *number);
                found.map(|found| found.2).ok_or_else(|| wrong(name, "TLSv1 to TLSv1_3", &text))
            };
            first(name).map(version).transpose()
        };
        let verifies = match first("cert_reqs").as_deref() {
            // For a client, optional means required.
            None | Some("required" | "CERT_REQUIRED" | "optional" | "CERT_OPTIONAL") => true,
            Some("none" | "CERT_NONE") => false,
            Some(other) => return Err(wrong("cert_reqs", "required or none", other)),
        };
        let verify_flags = match first("verify_flags") {
            // Any certificate that is named as an authority is trusted, a root or not.
            None => X509VerifyFlags::TRUSTED_FIRST | X509VerifyFlags::PARTIAL_CHAIN,
            Some(text) => X509VerifyFlags::from_bits_retain(
                text.parse().map_err(|_| wrong("verify_flags", "a number", &text))?,
            ),
        };
        if first("keyfile").is_some() && first("certfile").is_none() {
            return Err(format!("{prefix}keyfile needs {prefix}certfile"));
        }
        Ok(Tls {
            verifies,
            checks_host: verifies
                && !first("check_hostname").is_some_and(|text| text.eq_ignore_ascii_case("false")),
            server_hostname: first("server_hostname"),
            ca_certs: all("ca_certs").collect(),
            ca_paths: all("ca_path").collect(),
            ca_data: first("ca_data"),
            verify_flags,
            certfile: first("certfile"),
            keyfile: first("keyfile"),
            password: first("password"),
            ciphers: first("ciphers"),
            min_version: version("min_version")?.unwrap_or(SslVersion::TLS1_2),
            max_version: version("max_version")?,
        })
    }
}

/// Hides the password of the key.
impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut tls = f.debug_struct("Tls");
        tls.field("verifies", &self.verifies).field("checks_host", &self.checks_host).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(name: &str, value: &str) -> Result<Tls, String> {
        Tls::read(&[(name.to_owned(), value.to_owned())], "")
    }

    #[test]
    fn invalid_parameters_are_named() {
        for (name, value) in [
            ("ssl_cert_reqs", "maybe"),
            ("ssl_min_version", "1"),
            ("ssl_verify_flags", "strict"),
            ("ssl_keyfile", "/key.pem"),
            ("ssl_ca_certs", "a\0b"),
            ("ssl_ca_certs", ""),
        ] {
            assert!(read(name, value).unwrap_err().contains(name), "{name}");
        }
    }

    #[test]
    fn the_password_is_not_shown() {
        assert!(!format!("{:?}", read("ssl_password", "s3cret").unwrap()).contains("s3cret"));
    }
}
