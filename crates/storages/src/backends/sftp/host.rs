//! Pins an SFTP server's host key. Providers often publish only a fingerprint; then the server's
//! keys are tried until one matches, and that key is pinned.

use crate::backends::outgoing;
use mainstay_logins::ssh::{self, NotConnected};
use mainstay_model::{Error, ErrorCode, Result};
use russh::keys::PublicKey;

const FINGERPRINT: &str = "SHA256:";

pub fn is_fingerprint(text: &str) -> bool {
    text.starts_with(FINGERPRINT)
}

/// The key of the host that `text` pins, which is a key or a fingerprint.
pub async fn pinned(name: Option<&str>, host: &str, port: u16, text: &str) -> Result<PublicKey> {
    if !is_fingerprint(text) {
        return PublicKey::from_openssh(text)
            .map_err(|e| Error::invalid("host_key", format!("not a valid public key: {e}")));
    }
    let wanted = text.trim_end_matches('=');
    let found = ssh::connect(&outgoing::resolve(host, port).await?, Some(wanted), None, None).await;
    found.map(|(_, key)| key).map_err(|e| not_connected(name, host, wanted, e))
}

pub fn not_connected(name: Option<&str>, host: &str, wanted: &str, e: NotConnected) -> Error {
    match e {
        NotConnected::OtherKeys(shown) => stranger(name, host, &shown.join(" and "), wanted),
        NotConnected::Failed(e) => transient(e),
    }
}

fn stranger(name: Option<&str>, host: &str, shown: &str, wanted: &str) -> Error {
    let head = name.map(|name| format!("storage {name}: ")).unwrap_or_default();
    let shown = if shown.is_empty() { "no key of a known type" } else { shown };
    let message = format!(
        "{head}{host} has a different host key than expected: {shown}, not {wanted}. If the host key was changed on purpose, enter the new \
         one; otherwise this may be a man-in-the-middle attack"
    );
    Error::forbidden(message).with_code(ErrorCode::HostKeyChanged)
}

pub fn transient(e: impl std::fmt::Display) -> Error {
    Error::unavailable(ErrorCode::StorageUnreachable, e.to_string())
}
