//! Connects to machines over SSH.

mod remote;

use async_trait::async_trait;
use mainstay_drivers::{
    egress::EgressPolicy,
    ssh::{RemoteMachine, SshClient, SshCredential, SshPublicKey},
};
use mainstay_logins::ssh::{self, ConnectError};
use mainstay_model::{Error, ErrorCode, Result, Secret, fleet::SshLogin};
use remote::unreachable_error;
use russh::keys::{Algorithm, PrivateKey, known_hosts, ssh_key::LineEnding};
use std::{net::SocketAddr, time::Duration};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);
const KEEPALIVE: Duration = Duration::from_secs(15);

/// Returns the host's fingerprint from this user's `~/.ssh/known_hosts`.
pub fn known_fingerprint(login: &SshLogin) -> Option<String> {
    known_hosts::known_host_keys(&login.host, login.port)
        .ok()?
        .last()
        .map(|(_, key)| ssh::fingerprint(key))
}

pub struct OpenSsh;

#[async_trait]
impl SshClient for OpenSsh {
    fn generate_key(&self) -> Result<Secret> {
        let key =
            PrivateKey::random(&mut rand::rng(), Algorithm::Ed25519).map_err(Error::internal)?;
        Ok(Secret::new(key.to_openssh(LineEnding::LF).map_err(Error::internal)?.as_str()))
    }

    fn public_key(&self, private: &Secret) -> Result<SshPublicKey> {
        let key = ssh::parse_private_key(private.reveal())?;
        let line = key.public_key().to_openssh().map_err(Error::internal)?;
        Ok(SshPublicKey {
            line: format!("{} mainstay", line.trim()),
            fingerprint: ssh::fingerprint(key.public_key()),
        })
    }

    async fn connect(
        &self,
        login: &SshLogin,
        credential: &SshCredential,
        own_addresses: Vec<SocketAddr>,
    ) -> Result<Box<dyn RemoteMachine>> {
        let addresses =
            EgressPolicy::new(own_addresses).resolve("ssh", &login.host, login.port).await?;
        let timed_out = |_| {
            unreachable_error(login, format!("no answer within {} s", CONNECT_TIMEOUT.as_secs()))
        };
        tokio::time::timeout(CONNECT_TIMEOUT, sign_in(login, credential, addresses))
            .await
            .map_err(timed_out)?
    }
}

async fn sign_in(
    login: &SshLogin,
    credential: &SshCredential,
    addresses: Vec<SocketAddr>,
) -> Result<Box<dyn RemoteMachine>> {
    // Prefer IPv4, which hosts use between each other where they can.
    let peer = addresses
        .into_iter()
        .min_by_key(SocketAddr::is_ipv6)
        .ok_or_else(|| unreachable_error(login, "it has no address"))?;
    let (mut connection, _) =
        ssh::connect(&[peer], login.fingerprint.as_deref(), None, Some(KEEPALIVE)).await.map_err(
            |e| match e {
                ConnectError::HostKeyMismatch(shown) => host_key_mismatch(login, shown),
                ConnectError::Failed(e) => unreachable_error(login, e),
            },
        )?;
    let (is_accepted, credential_kind) = match credential {
        SshCredential::Key(key) => (
            ssh::authenticate_with_key(
                &mut connection,
                &login.user,
                ssh::parse_private_key(key.reveal())?,
            )
            .await,
            "key",
        ),
        SshCredential::Password(password) => (
            ssh::authenticate_with_password(&mut connection, &login.user, password.reveal()).await,
            "password",
        ),
    };
    if !is_accepted.map_err(|e| unreachable_error(login, e))? {
        return Err(Error::conflict(
            ErrorCode::SshRefused,
            format!("{login} does not accept the {credential_kind}"),
        ));
    }
    Ok(Box::new(remote::Machine::new(connection, login.clone(), peer)?))
}

/// The error for a host key that is not trusted: no fingerprint was given, or another one. `shown`
/// has the fingerprints that the server presented. The first is offered to the user as a choice.
fn host_key_mismatch(login: &SshLogin, mut shown: Vec<String>) -> Error {
    shown.truncate(1);
    let host = &login.host;
    let actual = shown.first().map_or("of an unknown type", String::as_str);
    let compare =
        "compare it with `ssh-keygen -lf /etc/ssh/ssh_host_ed25519_key.pub` on that machine";
    let refusal = match &login.fingerprint {
        None => Error::conflict(
            ErrorCode::HostKeyUnknown,
            format!("the host key of {host} is {actual}; {compare}"),
        ),
        Some(wanted) => Error::conflict(
            ErrorCode::HostKeyChanged,
            format!(
                "the host key of {host} is {actual}, not {wanted}. This may be a man-in-the-middle attack; {compare}"
            ),
        ),
    };
    Error { choices: shown, ..refusal }
}
