//! Repeats a client's SCRAM login without its password (RFC 5802).
//!
//! A client's proof is its key, masked with a signature by the stored key of the server's verifier.
//! So the login that was seen and the stored key together give the client's key, and neither alone
//! does. The key exists only during a move.

use super::messages::{NodeExchange, UNTAGGED, message};
use aws_lc_rs::hmac;
use base64::{Engine as _, prelude::BASE64_STANDARD};
use mainstay_drivers::sessions::{LOGIN_REFUSED, PinReason};
use mainstay_model::route::PasswordVerifiers;
use sha2::{Digest, Sha256};

/// `rolpassword` is `SCRAM-SHA-256$iterations:salt$stored key:server key`.
pub(super) const STORED_KEYS: &str = "
SELECT rolname::text, split_part(split_part(rolpassword, '$', 3), ':', 1) FROM pg_authid
 WHERE rolcanlogin AND NOT rolsuper AND NOT rolreplication AND rolpassword LIKE 'SCRAM-SHA-256$%'";

const SASL_CONTINUE: [u8; 4] = 11_u32.to_be_bytes();

#[derive(Default)]
pub(super) struct Login {
    /// Without its length.
    pub(super) startup: Vec<u8>,
    /// The client's first message without its header, the server's first, and the client's last.
    exchange: Vec<String>,
    client_key: Option<Vec<u8>>,
}

impl Login {
    pub(super) fn client_said(&mut self, body: &[u8]) {
        // The first follows the mechanism's name, a length, and two fields on channel binding.
        let bare = || {
            body.splitn(2, |byte| *byte == 0)
                .nth(1)?
                .get(4..)?
                .splitn(3, |byte| *byte == b',')
                .nth(2)
        };
        match self.exchange.len() {
            0 => self.note(bare().unwrap_or_default()),
            2 => self.note(body),
            _ => {}
        }
    }

    pub(super) fn node_said(&mut self, body: &[u8]) {
        if let (1, Some(first)) = (self.exchange.len(), body.strip_prefix(&SASL_CONTINUE)) {
            self.note(first);
        }
    }

    fn note(&mut self, said: &[u8]) {
        self.exchange.push(String::from_utf8_lossy(said).into());
    }

    fn user(&self) -> Option<&str> {
        let fields: Vec<_> = self.startup.get(4..)?.split(|byte| *byte == 0).collect();
        str::from_utf8(fields.chunks_exact(2).rfind(|pair| pair[0] == b"user")?[1]).ok()
    }

    /// Fails if the password was set since the login.
    pub(super) fn recover_key(&mut self, verifiers: &PasswordVerifiers) -> Result<(), PinReason> {
        let recover = || {
            let stored = BASE64_STANDARD.decode(verifiers.get(self.user()?)?.reveal()).ok()?;
            let all = self.exchange.join(",");
            let (signed, proof) = all.rsplit_once(",p=")?;
            let key = masked(&BASE64_STANDARD.decode(proof).ok()?, &stored, signed);
            (Sha256::digest(&key)[..] == stored[..]).then_some(key)
        };
        self.client_key = Some(recover().ok_or(LOGIN_REFUSED)?);
        Ok(())
    }

    /// Returns the key with which queries of the new session are cancelled.
    pub(super) async fn repeat(
        &mut self,
        node: &mut NodeExchange<'_>,
    ) -> Result<Vec<u8>, PinReason> {
        let key = self.client_key.take().ok_or(LOGIN_REFUSED)?;
        let first = format!("n=,r={}", BASE64_STANDARD.encode(rand::random::<[u8; 18]>()));
        node.say(&message(UNTAGGED, &[&self.startup])).await?;
        request(node).await?;
        node.say(&message(
            b'p',
            &[
                b"SCRAM-SHA-256\0",
                &(first.len() as u32 + 3).to_be_bytes(),
                b"n,,",
                first.as_bytes(),
            ],
        ))
        .await?;
        let answer = String::from_utf8_lossy(
            request(node).await?.strip_prefix(&SASL_CONTINUE).ok_or(LOGIN_REFUSED)?,
        )
        .into_owned();
        let last = format!("c=biws,{}", answer.split(',').next().unwrap_or_default());
        let proof = masked(&key, &Sha256::digest(&key), &format!("{first},{answer},{last}"));
        let last = format!("{last},p={}", BASE64_STANDARD.encode(proof));
        node.say(&message(b'p', &[last.as_bytes()])).await?;
        self.exchange = vec![first, answer, last];
        let mut cancel_key = vec![];
        loop {
            match node.hear().await? {
                (b'R', _) => {}
                (b'K', body) => cancel_key = body,
                (b'Z', _) => return Ok(cancel_key),
                _ => return Err(LOGIN_REFUSED),
            }
        }
    }
}

async fn request(node: &mut NodeExchange<'_>) -> Result<Vec<u8>, PinReason> {
    let (tag, body) = node.hear().await?;
    (tag == b'R').then_some(body).ok_or(LOGIN_REFUSED)
}

/// Makes a proof of a key, and a key of a proof.
fn masked(bytes: &[u8], stored_key: &[u8], signed: &str) -> Vec<u8> {
    let signature = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, stored_key), signed.as_bytes());
    bytes.iter().zip(signature.as_ref()).map(|(a, b)| a ^ b).collect()
}
