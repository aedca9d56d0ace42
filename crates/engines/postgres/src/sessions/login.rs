//! Repeats a client's SCRAM login without its password (RFC 5802).
//!
//! A client's proof is its key, masked with a signature by the stored key of the server's verifier.
//! So the login that was seen and the stored key together give the client's key, and neither alone
//! does. The key exists only during a move.
//!
//! A `PinReason` says why a session cannot move to the new primary.

use super::messages::{NodeExchange, UNTAGGED, message};
use super::tags::{backend, frontend};
use aws_lc_rs::hmac;
use base64::{Engine as _, prelude::BASE64_STANDARD};
use mainstay_drivers::sessions::{LOGIN_REFUSED, PinReason};
use mainstay_model::route::PasswordVerifiers;
use sha2::{Digest, Sha256};

/// Selects the name and the stored key of each role that a client can log in with.
/// `rolpassword` is `SCRAM-SHA-256$iterations:salt$stored key:server key`.
pub(super) const STORED_KEYS: &str = "
SELECT rolname::text, split_part(split_part(rolpassword, '$', 3), ':', 1) FROM pg_authid
 WHERE rolcanlogin AND NOT rolsuper AND NOT rolreplication AND rolpassword LIKE 'SCRAM-SHA-256$%'";

/// The code with which the body of an AuthenticationSASLContinue message begins.
const SASL_CONTINUE: [u8; 4] = 11_u32.to_be_bytes();

#[derive(Default)]
pub(super) struct Login {
    /// The body of the startup message.
    pub(super) startup: Vec<u8>,
    /// The SCRAM messages: the client's first without its header, the server's first, and the
    /// client's last.
    exchange: Vec<String>,
    client_key: Option<Vec<u8>>,
}

impl Login {
    /// Records the client's first or last SCRAM message. The number of messages in `exchange` tells
    /// which one is due.
    pub(super) fn record_client_message(&mut self, body: &[u8]) {
        // The first SCRAM message follows the mechanism's name, a length, and two fields for
        // channel binding.
        let bare = || {
            body.splitn(2, |byte| *byte == 0)
                .nth(1)?
                .get(4..)?
                .splitn(3, |byte| *byte == b',')
                .nth(2)
        };
        match self.exchange.len() {
            0 => self.record(bare().unwrap_or_default()),
            2 => self.record(body),
            _ => {}
        }
    }

    /// Records the server's first SCRAM message, if it follows the client's first.
    pub(super) fn record_server_message(&mut self, body: &[u8]) {
        if let (1, Some(first)) = (self.exchange.len(), body.strip_prefix(&SASL_CONTINUE)) {
            self.record(first);
        }
    }

    fn record(&mut self, message: &[u8]) {
        self.exchange.push(String::from_utf8_lossy(message).into());
    }

    /// Returns the user of the startup message, in which pairs of a name and a value follow the
    /// 4 bytes of the version. The last `user` counts, as it does for the server.
    fn user(&self) -> Option<&str> {
        let fields: Vec<_> = self.startup.get(4..)?.split(|byte| *byte == 0).collect();
        str::from_utf8(fields.chunks_exact(2).rfind(|pair| pair[0] == b"user")?[1]).ok()
    }

    /// Derives the client's key from its login. Fails if the password was set since then.
    pub(super) fn recover_key(&mut self, verifiers: &PasswordVerifiers) -> Result<(), PinReason> {
        let recover = || {
            let stored = BASE64_STANDARD.decode(verifiers.get(self.user()?)?.reveal()).ok()?;
            let exchange = self.exchange.join(",");
            let (signed, proof) = exchange.rsplit_once(",p=")?;
            let key = xor_with_signature(&BASE64_STANDARD.decode(proof).ok()?, &stored, signed);
            (Sha256::digest(&key)[..] == stored[..]).then_some(key)
        };
        self.client_key = Some(recover().ok_or(LOGIN_REFUSED)?);
        Ok(())
    }

    /// Logs in on a new connection. Returns the key that cancels the queries of the new session.
    pub(super) async fn repeat(
        &mut self,
        node: &mut NodeExchange<'_>,
    ) -> Result<Vec<u8>, PinReason> {
        let key = self.client_key.take().ok_or(LOGIN_REFUSED)?;
        let client_first = format!("n=,r={}", BASE64_STANDARD.encode(rand::random::<[u8; 18]>()));
        node.send(&message(UNTAGGED, &[&self.startup])).await?;
        receive_auth_request(node).await?;
        // The header `n,,` declines channel binding, and its 3 bytes count towards the length.
        node.send(&message(
            frontend::PASSWORD,
            &[
                b"SCRAM-SHA-256\0",
                &(client_first.len() as u32 + 3).to_be_bytes(),
                b"n,,",
                client_first.as_bytes(),
            ],
        ))
        .await?;
        let server_first = String::from_utf8_lossy(
            receive_auth_request(node).await?.strip_prefix(&SASL_CONTINUE).ok_or(LOGIN_REFUSED)?,
        )
        .into_owned();
        // `biws` is that header in base64. The server's first field is the nonce to repeat.
        let client_final = format!("c=biws,{}", server_first.split(',').next().unwrap_or_default());
        let proof = xor_with_signature(
            &key,
            &Sha256::digest(&key),
            &format!("{client_first},{server_first},{client_final}"),
        );
        let client_final = format!("{client_final},p={}", BASE64_STANDARD.encode(proof));
        node.send(&message(frontend::PASSWORD, &[client_final.as_bytes()])).await?;
        // The next move derives the key from this login.
        self.exchange = vec![client_first, server_first, client_final];
        let mut cancel_key = vec![];
        loop {
            match node.receive().await? {
                (backend::AUTHENTICATION, _) => {}
                (backend::BACKEND_KEY_DATA, body) => cancel_key = body,
                (backend::READY_FOR_QUERY, _) => return Ok(cancel_key),
                _ => return Err(LOGIN_REFUSED),
            }
        }
    }
}

async fn receive_auth_request(node: &mut NodeExchange<'_>) -> Result<Vec<u8>, PinReason> {
    let (tag, body) = node.receive().await?;
    (tag == backend::AUTHENTICATION).then_some(body).ok_or(LOGIN_REFUSED)
}

/// XORs `bytes` with the client signature, which turns a key into a proof, and a proof into a key.
fn xor_with_signature(bytes: &[u8], stored_key: &[u8], signed: &str) -> Vec<u8> {
    let signature = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, stored_key), signed.as_bytes());
    bytes.iter().zip(signature.as_ref()).map(|(a, b)| a ^ b).collect()
}
