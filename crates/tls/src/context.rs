//! Loads the files and settings of a connection into OpenSSL.

use std::fmt::Display;
use std::io;
use std::path::Path;

use openssl::error::ErrorStack;
use openssl::pkey::{PKey, Private};
use openssl::ssl::{SslContext, SslContextBuilder, SslMethod, SslMode, SslOptions, SslVerifyMode};
use openssl::x509::verify::X509VerifyParam;
use openssl::x509::{X509, X509PurposeId};

use crate::Tls;

/// Forward secrecy and authenticated encryption.
const CIPHERS: &str = "ECDHE+AESGCM:ECDHE+CHACHA20:DHE+AESGCM:DHE+CHACHA20:!aNULL:!aDSS:!PSK";
/// OpenSSL's security level as Python sets it: RSA keys of at least 2048 bits, no SHA-1. `@SECLEVEL` in `ssl_ciphers`
/// overrides it.
const SECURITY_LEVEL: u32 = 2;

impl Tls {
    /// Reads the files that the parameters name, to find mistakes before the first connection.
    ///
    /// # Errors
    /// When a file cannot be read or is invalid, the key is not that of the certificate, or no cipher is left.
    pub fn check(&self) -> io::Result<()> {
        self.context().map(drop)
    }

    /// Builds the context on a blocking thread. Parsing the system's certificate authorities takes tens of
    /// milliseconds, which the runtime's other connections should not wait for.
    pub(crate) async fn load(&self) -> io::Result<SslContext> {
        let tls = self.clone();
        tokio::task::spawn_blocking(move || tls.context()).await?
    }

    fn context(&self) -> io::Result<SslContext> {
        let mut ssl = self.protocol()?;
        if self.verifies {
            self.trust(&mut ssl)?;
        }
        let identity = self.certfile.as_deref().map(|certfile| self.identity(certfile)).transpose()?;
        if let Some((chain, key)) = &identity {
            present(&mut ssl, chain, key).map_err(|error| invalid("ssl_certfile and its key", error))?;
        }
        Ok(ssl.build())
    }

    fn protocol(&self) -> io::Result<SslContextBuilder> {
        let mut ssl = SslContext::builder(SslMethod::tls_client())?;
        // A server that dies sends no `close_notify`. The protocols notice a truncated message themselves.
        ssl.set_options(SslOptions::NO_COMPRESSION | SslOptions::IGNORE_UNEXPECTED_EOF);
        // An asynchronous writer may repeat a write from a buffer that has grown.
        ssl.set_mode(SslMode::ACCEPT_MOVING_WRITE_BUFFER | SslMode::ENABLE_PARTIAL_WRITE);
        ssl.set_min_proto_version(Some(self.min_version))?;
        ssl.set_max_proto_version(self.max_version)?;
        ssl.set_security_level(SECURITY_LEVEL);
        let ciphers = self.ciphers.as_deref().unwrap_or(CIPHERS);
        ssl.set_cipher_list(ciphers).map_err(|error| invalid("ssl_ciphers", error))?;
        Ok(ssl)
    }

    /// Has the server's certificate verified against the given authorities, or the system's if none is given.
    fn trust(&self, ssl: &mut SslContextBuilder) -> io::Result<()> {
        for file in &self.ca_certs {
            let loaded = ssl.load_verify_locations(Some(Path::new(file)), None);
            loaded.map_err(|error| invalid(format!("ssl_ca_certs {file}"), error))?;
        }
        for folder in &self.ca_paths {
            let loaded = ssl.load_verify_locations(None, Some(Path::new(folder)));
            loaded.map_err(|error| invalid(format!("ssl_ca_path {folder}"), error))?;
        }
        let authorities = match &self.ca_data {
            Some(pem) => certificates("ssl_ca_data", pem.as_bytes())?,
            None if self.ca_certs.is_empty() && self.ca_paths.is_empty() => system_authorities(),
            None => Vec::new(),
        };
        for authority in authorities {
            ssl.cert_store_mut().add_cert(authority)?;
        }
        let mut rules = X509VerifyParam::new()?;
        rules.set_flags(self.verify_flags)?;
        rules.set_purpose(X509PurposeId::SSL_SERVER)?;
        // Certificates must meet the level that results from the ciphers. Only a built context tells that level.
        rules.set_auth_level(self.protocol()?.build().security_level().cast_signed());
        ssl.cert_store_mut().set_param(&rules)?;
        ssl.set_verify(SslVerifyMode::PEER);
        Ok(())
    }

    /// Reads the client's certificate chain and its private key, which is in the same file unless `keyfile` is set.
    fn identity(&self, certfile: &str) -> io::Result<(Vec<X509>, PKey<Private>)> {
        let read = |what: &str, file| std::fs::read(file).map_err(|error| invalid(what, error));
        let what = format!("ssl_certfile {certfile}");
        let pem = read(&what, certfile)?;
        let chain = certificates(&what, &pem)?;
        let (what, pem) = match &self.keyfile {
            Some(keyfile) => {
                let what = format!("ssl_keyfile {keyfile}");
                let pem = read(&what, keyfile)?;
                (what, pem)
            }
            None => (what, pem),
        };
        // Always with a password, or OpenSSL would ask for one at the terminal.
        let password = self.password.as_deref().unwrap_or_default();
        let key = PKey::private_key_from_pem_passphrase(&pem, password.as_bytes());
        let no_key =
            |error| invalid(format!("{what} contains no private key, or ssl_password is wrong"), error);
        Ok((chain, key.map_err(no_key)?))
    }
}

/// Has the client present this chain, which starts with its own certificate.
fn present(ssl: &mut SslContextBuilder, chain: &[X509], key: &PKey<Private>) -> Result<(), ErrorStack> {
    let Some((own, issuers)) = chain.split_first() else { return Ok(()) };
    ssl.set_certificate(own)?;
    issuers.iter().try_for_each(|issuer| ssl.add_extra_chain_cert(issuer.clone()))?;
    ssl.set_private_key(key)?;
    ssl.check_private_key()
}

/// The system's certificate authorities, or those of `SSL_CERT_FILE` and `SSL_CERT_DIR`. Another crate finds them,
/// because a vendored OpenSSL does not know where the system keeps them.
fn system_authorities() -> Vec<X509> {
    let found = rustls_native_certs::load_native_certs().certs;
    found.iter().filter_map(|der| X509::from_der(der).ok()).collect()
}

fn certificates(what: &str, pem: &[u8]) -> io::Result<Vec<X509>> {
    let found = X509::stack_from_pem(pem).map_err(|error| invalid(what, error))?;
    if found.is_empty() {
        return Err(invalid(what, "it has no certificate in PEM format"));
    }
    Ok(found)
}

fn invalid(what: impl Display, error: impl Display) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, format!("{what}: {error}"))
}
