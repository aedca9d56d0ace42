//! SSH connections to a server whose host key is known by its fingerprint.

use mainstay_model::{Error, Result};
use parking_lot::Mutex;
use russh::{
    client::{
        self, AuthResult, Config, Handler, KeyboardInteractiveAuthResponse as InteractiveReply,
    },
    keys::{
        Algorithm, HashAlg, PrivateKey, PrivateKeyWithHashAlg, PublicKey, PublicKeyOrCertificate,
        decode_secret_key,
    },
};
use std::{net::SocketAddr, sync::Arc, time::Duration};
use tokio::net::TcpStream;

/// The most replies that are read in a keyboard-interactive login.
const MAX_INTERACTIVE_ROUNDS: usize = 3;

/// An SSH connection, which closes when it is dropped.
pub type Connection = client::Handle<HostKeyVerifier>;

pub enum ConnectError {
    /// The fingerprints of the keys that the server has instead.
    HostKeyMismatch(Vec<String>),
    Failed(russh::Error),
}

pub fn fingerprint(key: &PublicKey) -> String {
    key.fingerprint(HashAlg::Sha256).to_string()
}

/// Connects, trying one host key algorithm after the other (`preferred` before the rest) until a
/// key has the `wanted` fingerprint. Without a fingerprint, it only fetches one key and fails.
pub async fn connect(
    addresses: &[SocketAddr],
    wanted: Option<&str>,
    preferred: Option<Algorithm>,
    keepalive_interval: Option<Duration>,
) -> Result<(Connection, PublicKey), ConnectError> {
    let mut algorithms = Config::default().preferred.key.to_vec();
    let mut other_fingerprints = vec![];
    algorithms.sort_by_key(|algorithm| {
        !preferred.as_ref().is_some_and(|preferred| is_same_algorithm(algorithm, preferred))
    });
    while !algorithms.is_empty() && (wanted.is_some() || other_fingerprints.is_empty()) {
        let mut config = Config::default();
        config.keepalive_interval = keepalive_interval;
        config.preferred.key = algorithms.clone().into();
        let stream = TcpStream::connect(addresses)
            .await
            .and_then(|stream| stream.set_nodelay(true).map(|()| stream));
        let presented = Arc::new(Mutex::new(None));
        let handler =
            HostKeyVerifier { wanted: wanted.map(String::from), presented: presented.clone() };
        let connected = client::connect_stream(
            Arc::new(config),
            stream.map_err(|e| ConnectError::Failed(e.into()))?,
            handler,
        )
        .await;
        let presented = presented.lock().take();
        // A server presents one key for each connection. After a wrong key, the next attempt leaves
        // out its algorithm, until the server has no other one.
        match (connected, presented) {
            (_, Some(key)) if wanted != Some(&fingerprint(&key)) => {
                algorithms.retain(|algorithm| !is_same_algorithm(algorithm, &key.algorithm()));
                other_fingerprints.push(fingerprint(&key));
            }
            (Ok(connection), Some(key)) => return Ok((connection, key)),
            (Ok(_) | Err(russh::Error::NoCommonAlgo { .. }), _) => break,
            (Err(e), _) => return Err(ConnectError::Failed(e)),
        }
    }
    Err(ConnectError::HostKeyMismatch(other_fingerprints))
}

/// All RSA algorithms count as one, because they use the same host key.
fn is_same_algorithm(algorithm: &Algorithm, other: &Algorithm) -> bool {
    algorithm == other || [algorithm, other].iter().all(|k| matches!(k, Algorithm::Rsa { .. }))
}

/// Accepts only the wanted host key, and records the key that the server presented.
pub struct HostKeyVerifier {
    wanted: Option<String>,
    presented: Arc<Mutex<Option<PublicKey>>>,
}

impl Handler for HostKeyVerifier {
    type Error = russh::Error;

    async fn check_server_key(
        &mut self,
        presented: &PublicKeyOrCertificate,
    ) -> Result<bool, russh::Error> {
        let PublicKeyOrCertificate::PublicKey { key, .. } = presented else { return Ok(false) };
        *self.presented.lock() = Some(key.clone());
        Ok(self.wanted == Some(fingerprint(key)))
    }
}

pub fn parse_private_key(text: &str) -> Result<PrivateKey> {
    if PublicKey::from_openssh(text.trim()).is_ok() {
        return Err(Error::invalid(
            "ssh_key",
            "this is a public key; give the private key, which is the file without .pub",
        ));
    }
    decode_secret_key(text, None).map_err(|_| {
        Error::invalid("ssh_key", "the private key is not readable; it must be in OpenSSH or PEM format, without a passphrase")
    })
}

/// Logs in with the key. Returns whether the server accepted it.
pub async fn authenticate_with_key(
    ssh: &mut Connection,
    user: &str,
    key: PrivateKey,
) -> Result<bool, russh::Error> {
    let hash = if key.algorithm().is_rsa() {
        ssh.best_supported_rsa_hash().await?.flatten()
    } else {
        None
    };
    Ok(matches!(
        ssh.authenticate_publickey(user, PrivateKeyWithHashAlg::new(Arc::new(key), hash)).await?,
        AuthResult::Success
    ))
}

/// Whether the server accepts the password. Some servers take it only by keyboard-interactive
/// authentication.
pub async fn authenticate_with_password(
    ssh: &mut Connection,
    user: &str,
    password: &str,
) -> Result<bool, russh::Error> {
    if matches!(ssh.authenticate_password(user, password).await?, AuthResult::Success) {
        return Ok(true);
    }
    let mut answer = ssh.authenticate_keyboard_interactive_start(user, None).await?;
    for _ in 0..MAX_INTERACTIVE_ROUNDS {
        answer = match answer {
            InteractiveReply::Success => return Ok(true),
            InteractiveReply::Failure { .. } => return Ok(false),
            InteractiveReply::InfoRequest { prompts, .. } => {
                ssh.authenticate_keyboard_interactive_respond(
                    prompts.iter().map(|_| password.to_owned()).collect(),
                )
                .await?
            }
        };
    }
    Ok(false)
}
