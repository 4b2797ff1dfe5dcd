//! Has OpenSSL match a certificate against a host name, with the flags that give Python's results.

use std::io;

use openssl::error::ErrorStack;
use openssl::stack::StackRef;
use openssl::x509::store::X509StoreBuilder;
use openssl::x509::verify::{X509CheckFlags, X509VerifyFlags, X509VerifyParam};
use openssl::x509::{X509, X509StoreContext, X509VerifyResult};

const REFUSED: &str = "certificate verify failed";

/// Checks that a verified chain, which starts with the server's certificate, is for this host name or IP address.
///
/// This is a step of its own because the flags depend on the certificate: in Python the common name counts only when
/// there is no DNS name, while OpenSSL 4.1 reads it either always or never. The same flag decides whether the name
/// constraints of the authorities apply to the common name, so the step needs the whole chain.
pub(crate) fn check(chain: &StackRef<X509>, host: &str) -> Result<(), String> {
    match verify(chain, host) {
        Ok(None) => Ok(()),
        Ok(Some(reason)) => Err(format!("{}, the certificate is not for {host}", refusal(reason))),
        Err(error) => Err(format!("the certificate cannot be checked for {host:?}: {error}")),
    }
}

/// Python's words for a certificate that OpenSSL has refused.
pub(crate) fn refusal(reason: X509VerifyResult) -> String {
    format!("{REFUSED}: {reason}")
}

/// Adds a remedy to the error of a handshake, if the server's certificate is its cause.
pub fn with_remedy(error: io::Error, remedy: &str) -> io::Error {
    let text = error.to_string();
    if text.starts_with(REFUSED) { io::Error::new(error.kind(), format!("{text}; {remedy}")) } else { error }
}

/// Verifies the chain once more, now with the host's name. Returns OpenSSL's reason for a refusal, or `None` for a
/// match.
fn verify(chain: &StackRef<X509>, host: &str) -> Result<Option<X509VerifyResult>, ErrorStack> {
    let (Some(certificate), Some(authority)) = (chain.get(0), chain.iter().next_back()) else {
        return Ok(Some(X509VerifyResult::APPLICATION_VERIFICATION));
    };
    let names = certificate.subject_alt_names();
    let has_dns_name = names.iter().flatten().any(|name| name.dnsname().is_some());
    let mut flags = X509CheckFlags::NO_PARTIAL_WILDCARDS;
    flags.set(X509CheckFlags::ALWAYS_CHECK_SUBJECT, !has_dns_name);
    let mut rules = X509VerifyParam::new()?;
    rules.set_hostflags(flags);
    match host.parse() {
        Ok(address) => rules.set_ip(address)?,
        // OpenSSL would skip the check of an empty name, and take a leading dot for a wildcard.
        Err(_) if host.is_empty() || host.starts_with('.') => {
            return Ok(Some(X509VerifyResult::APPLICATION_VERIFICATION));
        }
        Err(_) => rules.set_host(host)?,
    }
    // The handshake has verified all else, so these flags turn off the checks that do not concern names.
    rules.set_flags(
        X509VerifyFlags::PARTIAL_CHAIN | X509VerifyFlags::IGNORE_CRITICAL | X509VerifyFlags::NO_CHECK_TIME,
    )?;
    let mut store = X509StoreBuilder::new()?;
    store.add_cert(authority.to_owned())?;
    store.set_param(&rules)?;
    X509StoreContext::new()?.init(&store.build(), certificate, chain, |context| {
        Ok((!context.verify_cert()?).then(|| context.error()))
    })
}
