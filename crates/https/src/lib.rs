//! The CA certificates that outgoing TLS connections trust: those of the system, or those of
//! browsers if a minimal system has none.

use reqwest::{Certificate, Client, ClientBuilder};
use std::sync::LazyLock;

/// Whether the system has CA certificates. Building a client fails if it has none.
static SYSTEM_HAS_ROOTS: LazyLock<bool> =
    LazyLock::new(|| Client::builder().no_proxy().build().is_ok());

/// The certificates to trust in place of the system's, in DER. There are none if the system has its
/// own.
pub fn fallback_roots() -> impl Iterator<Item = &'static [u8]> {
    webpki_root_certs::TLS_SERVER_ROOT_CERTS
        .iter()
        .filter(|_| !*SYSTEM_HAS_ROOTS)
        .map(|der| der.as_ref())
}

/// Makes a client trust the public CAs and the `extra` ones.
pub fn trust(
    builder: ClientBuilder,
    extra: impl IntoIterator<Item = Certificate>,
) -> ClientBuilder {
    if *SYSTEM_HAS_ROOTS {
        return builder.tls_certs_merge(extra);
    }
    builder.tls_certs_only(
        fallback_roots().filter_map(|der| Certificate::from_der(der).ok()).chain(extra),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The environment chooses the system's certificates, so the test runs itself again with an
    /// empty set.
    #[test]
    #[expect(
        clippy::disallowed_methods,
        reason = "the environment can be changed only for another process"
    )]
    fn a_system_without_certificates_gets_those_of_browsers() {
        if std::env::var_os("SSL_CERT_FILE").is_some_and(|file| file == "/dev/null") {
            assert!(Client::builder().build().is_err());
            assert!(fallback_roots().count() > 50);
            trust(Client::builder(), []).build().unwrap();
            return;
        }
        let mut again = std::process::Command::new(std::env::current_exe().unwrap());
        let output =
            again.env("SSL_CERT_FILE", "/dev/null").env_remove("SSL_CERT_DIR").output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
    }
}
