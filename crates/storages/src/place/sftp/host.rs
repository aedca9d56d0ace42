//! Which host is spoken to: the one that shows the pinned key. Providers often tell only a key's fingerprint; then
//! the host is asked for its keys until one has it, and that one is pinned.

use super::link::transient;
use crate::place::outgoing;
use mainstay_model::{Error, ErrorCode, Result};
use russh::{
    client::{self, Handler},
    keys::{Algorithm, HashAlg, PublicKey, PublicKeyOrCertificate},
};
use std::sync::{Arc, Mutex, PoisonError};
use tokio::net::TcpStream;

const FINGERPRINT: &str = "SHA256:";

pub fn is_fingerprint(text: &str) -> bool {
    text.starts_with(FINGERPRINT)
}

pub async fn connect(host: &str, port: u16) -> Result<TcpStream> {
    let found = outgoing::resolve(host, port).await?;
    let stream = TcpStream::connect(found.as_slice()).await.map_err(transient)?;
    stream.set_nodelay(true).map_err(transient)?;
    Ok(stream)
}

/// The key of the host that `text` pins, which is a key or a fingerprint.
pub async fn pinned(name: Option<&str>, host: &str, port: u16, text: &str) -> Result<PublicKey> {
    if !is_fingerprint(text) {
        return PublicKey::from_openssh(text).map_err(|e| Error::invalid("host_key", format!("not a valid public key: {e}")));
    }
    let (wanted, mut shown) = (text.trim_end_matches('='), Vec::new());
    let mut kinds = client::Config::default().preferred.key.to_vec();
    while !kinds.is_empty() {
        let Some(key) = shown_by(host, port, &kinds).await? else { break };
        let fingerprint = key.fingerprint(HashAlg::Sha256).to_string();
        if fingerprint == wanted {
            return Ok(key);
        }
        kinds.retain(|kind| !is_kind(kind, &key.algorithm()));
        shown.push(fingerprint);
    }
    Err(stranger(name, host, &shown.join(" and "), wanted))
}

pub fn is_kind(kind: &Algorithm, other: &Algorithm) -> bool {
    kind == other || [kind, other].iter().all(|k| matches!(k, Algorithm::Rsa { .. }))
}

pub fn stranger(name: Option<&str>, host: &str, shown: &str, wanted: &str) -> Error {
    let (head, name) = (name.map(|name| format!("storage {name}: ")).unwrap_or_default(), name.unwrap_or("NAME"));
    let shown = if shown.is_empty() { "no key of a known type" } else { shown };
    let message = format!(
        "{head}{host} has a different host key than expected: {shown}, not {wanted}. If the host key was changed on purpose, set the new \
         one with `mainstay storage set {name} --host-key KEY`; otherwise this may be a man-in-the-middle attack"
    );
    Error::forbidden(message).with_code(ErrorCode::HostKeyChanged)
}

/// The key the host shows when it is asked for one of these kinds; `None` where it has none of them.
async fn shown_by(host: &str, port: u16, kinds: &[Algorithm]) -> Result<Option<PublicKey>> {
    let shown = Arc::new(Mutex::new(None));
    let mut config = client::Config::default();
    config.preferred.key = kinds.to_vec().into();
    // Only reads the host key, without signing in.
    let asked = client::connect_stream(Arc::new(config), connect(host, port).await?, Looking(shown.clone())).await;
    let key = shown.lock().unwrap_or_else(PoisonError::into_inner).take();
    match asked {
        _ if key.is_some() => Ok(key),
        Err(russh::Error::NoCommonAlgo { .. }) | Ok(_) => Ok(None),
        Err(e) => Err(transient(e)),
    }
}

struct Looking(Arc<Mutex<Option<PublicKey>>>);

impl Handler for Looking {
    type Error = russh::Error;

    async fn check_server_key(&mut self, shown: &PublicKeyOrCertificate) -> Result<bool, russh::Error> {
        if let PublicKeyOrCertificate::PublicKey { key, .. } = shown {
            *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(key.clone());
        }
        Ok(false)
    }
}
