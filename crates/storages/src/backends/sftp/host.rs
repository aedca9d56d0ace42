//! Pins an SFTP server's host key. Providers often publish only a fingerprint; then the server's
//! keys are tried until one matches, and that key is pinned.

use crate::backends::outgoing;
use mainstay_logins::ssh::{self, ConnectError};
use mainstay_model::{Error, ErrorCode, Result};
use russh::keys::PublicKey;

const FINGERPRINT_PREFIX: &str = "SHA256:";

pub fn is_fingerprint(text: &str) -> bool {
    text.starts_with(FINGERPRINT_PREFIX)
}

/// Returns the host key for `pin`, which is a public key or a fingerprint. For a fingerprint, it
/// connects to the host to fetch the key.
pub async fn pinned_key(
    storage: Option<&str>,
    host: &str,
    port: u16,
    pin: &str,
) -> Result<PublicKey> {
    if !is_fingerprint(pin) {
        return PublicKey::from_openssh(pin)
            .map_err(|e| Error::invalid("host_key", format!("not a valid public key: {e}")));
    }
    let expected = pin.trim_end_matches('=');
    let found =
        ssh::connect(&outgoing::resolve(host, port).await?, Some(expected), None, None).await;
    found.map(|(_, key)| key).map_err(|e| connect_error(storage, host, expected, e))
}

pub fn connect_error(storage: Option<&str>, host: &str, expected: &str, e: ConnectError) -> Error {
    match e {
        ConnectError::HostKeyMismatch(offered) => {
            host_key_error(storage, host, &offered.join(" and "), expected)
        }
        ConnectError::Failed(e) => unreachable_error(e),
    }
}

fn host_key_error(storage: Option<&str>, host: &str, offered: &str, expected: &str) -> Error {
    let context = storage.map(|storage| format!("storage {storage}: ")).unwrap_or_default();
    let offered = if offered.is_empty() { "no key of a known type" } else { offered };
    let message = format!(
        "{context}{host} has a different host key than expected: {offered}, not {expected}. If the host key was changed on purpose, enter the new \
         one; otherwise this may be a man-in-the-middle attack"
    );
    Error::forbidden(message).with_code(ErrorCode::HostKeyChanged)
}

pub fn unreachable_error(e: impl std::fmt::Display) -> Error {
    Error::unavailable(ErrorCode::StorageUnreachable, e.to_string())
}
