//! A handshake by OpenSSL.

use std::io;
use std::net::IpAddr;
use std::pin::Pin;

use openssl::hash::MessageDigest;
use openssl::nid::Nid;
use openssl::ssl::{self, ErrorCode, Ssl};
use openssl::x509::{X509, X509VerifyResult};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_openssl::SslStream;

use crate::{Tls, host};

impl Tls {
    /// Encrypts a socket that is connected to `host`. The caller sets the time limit. It also returns the hash of the server's
    /// certificate, to which a login can be bound (RFC 5929, `tls-server-end-point`).
    ///
    /// # Errors
    /// [`InvalidData`](io::ErrorKind::InvalidData) when a side refuses the other, which it would do again.
    /// Otherwise the errors of the socket, and those of [`check`](Self::check).
    pub async fn connect<S: AsyncRead + AsyncWrite + Send + Unpin>(
        &self,
        host: &str,
        socket: S,
    ) -> io::Result<(impl AsyncRead + AsyncWrite + Send + Unpin + use<S>, Option<Vec<u8>>)> {
        let name = self.server_hostname.as_deref().unwrap_or(host);
        let mut ssl = Ssl::new(&*self.load().await?)?;
        // Server name indication allows no IP address, and the bindings panic at a NUL character.
        if name.parse::<IpAddr>().is_err() && !name.contains('\0') {
            ssl.set_hostname(name)?;
        }
        let mut stream = SslStream::new(ssl, socket)?;
        if let Err(error) = Pin::new(&mut stream).connect().await {
            return Err(match stream.ssl().verify_result() {
                reason if self.verifies && reason != X509VerifyResult::OK => refused(host::refusal(reason)),
                _ => failed(error),
            });
        }
        if self.verifies {
            // An anonymous cipher gets through the handshake without a certificate.
            let chain = stream.ssl().verified_chain();
            let chain = chain.ok_or_else(|| refused("the server has no certificate".to_owned()))?;
            if self.checks_host {
                host::check(chain, name).map_err(refused)?;
            }
        }
        let hash = stream.ssl().peer_certificate().as_ref().and_then(end_point);
        Ok((stream, hash))
    }
}

/// The hash of a certificate by the digest of its signature. RFC 5929 replaces MD5 and SHA-1 by SHA-256.
fn end_point(certificate: &X509) -> Option<Vec<u8>> {
    let own = certificate.signature_algorithm().object().nid().signature_algorithms()?.digest;
    let digest = if [Nid::MD5, Nid::SHA1].contains(&own) { Nid::SHA256 } else { own };
    Some(certificate.digest(MessageDigest::from_nid(digest)?).ok()?.to_vec())
}

/// Converts the error of a handshake: a refusal by the protocol, an error of the socket, or an early end of the stream.
fn failed(error: ssl::Error) -> io::Error {
    if error.code() == ErrorCode::SSL {
        return refused(format!("the TLS handshake failed: {error}"));
    }
    let hung_up = |_| {
        io::Error::new(
            io::ErrorKind::UnexpectedEof,
            "the server closed the connection during the TLS handshake",
        )
    };
    error.into_io_error().unwrap_or_else(hung_up)
}

fn refused(reason: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason)
}
