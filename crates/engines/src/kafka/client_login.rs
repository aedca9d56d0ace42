//! Logs in as an application does: with SCRAM-SHA-512, at the port for clients.

use super::wire::{Link, check_error_code, explained, text};
use aws_lc_rs::{digest, hmac, pbkdf2};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use kafka_protocol::messages::{SaslAuthenticateRequest, SaslHandshakeRequest};
use mainstay_drivers::{Result, engine::Node};
use mainstay_model::Error;
use std::{num::NonZeroU32, time::Duration};
use tokio::{net::TcpStream, time::timeout};

const ACTION: &str = "checking the login of clients";
const LOGIN_TIMEOUT: Duration = Duration::from_secs(10);
/// Kafka stores no password with more.
const MOST_ROUNDS: u32 = 16_384;

/// The algorithms of a SCRAM mechanism.
#[derive(Clone, Copy)]
pub(super) enum Scram {
    Sha256,
    Sha512,
}

/// Whether the broker accepts the cluster's user and password. Kafka locks nobody out after failed
/// logins.
pub(super) async fn is_accepted(node: &Node) -> Result<bool> {
    let late = |_| Err(Error::timed_out(format!("{} did not answer a login", node.plan.name)));
    timeout(LOGIN_TIMEOUT, log_in(node)).await.unwrap_or_else(late)
}

async fn log_in(node: &Node) -> Result<bool> {
    let login = &node.plan.accounts.user;
    let stream = TcpStream::connect((node.plan.address, node.plan.port)).await?;
    let mut link = Link::new(stream, node.plan.name.clone());
    let handshake = SaslHandshakeRequest::default().with_mechanism(text("SCRAM-SHA-512"));
    check_error_code(ACTION, link.ask(&handshake).await?.error_code)?;
    scram(&mut link, Scram::Sha512, &login.user, login.password.reveal()).await
}

/// Whether the broker accepts the login. The handshake must have chosen the mechanism.
pub(super) async fn scram(
    link: &mut Link,
    hash: Scram,
    user: &str,
    password: &str,
) -> Result<bool> {
    let user = user.replace('=', "=3D").replace(',', "=2C");
    let first = format!("n={user},r={}", hex::encode(rand::random::<[u8; 16]>()));
    let Some(challenge) = authenticate(link, format!("n,,{first}")).await? else {
        return Ok(false);
    };
    let last = final_message(hash, &first, &challenge, password)
        .ok_or_else(|| Error::internal("the broker's SCRAM challenge is not readable"))?;
    Ok(authenticate(link, last).await?.is_some())
}

/// The broker's next message, or `None` if it refuses the login.
pub(super) async fn authenticate(link: &mut Link, message: String) -> Result<Option<String>> {
    const REFUSED: i16 = 58;
    let request = SaslAuthenticateRequest::default().with_auth_bytes(message.into());
    let answer = link.ask(&request).await?;
    if answer.error_code == REFUSED {
        return Ok(None);
    }
    explained(ACTION, answer.error_code, answer.error_message.as_deref())?;
    Ok(Some(String::from_utf8_lossy(&answer.auth_bytes).into_owned()))
}

/// The client's final message of RFC 5802, with its proof of the password.
fn final_message(hash: Scram, first: &str, challenge: &str, password: &str) -> Option<String> {
    let (derivation, mac) = match hash {
        Scram::Sha256 => (pbkdf2::PBKDF2_HMAC_SHA256, hmac::HMAC_SHA256),
        Scram::Sha512 => (pbkdf2::PBKDF2_HMAC_SHA512, hmac::HMAC_SHA512),
    };
    let field = |name: &str| challenge.split(',').find_map(|field| field.strip_prefix(name));
    let salt = BASE64_STANDARD.decode(field("s=")?).ok()?;
    let rounds = field("i=")?.parse::<NonZeroU32>().ok().filter(|n| n.get() <= MOST_ROUNDS)?;
    let mut salted = vec![0u8; mac.digest_algorithm().output_len()];
    pbkdf2::derive(derivation, rounds, &salt, password.as_bytes(), &mut salted);
    let client_key = hmac::sign(&hmac::Key::new(mac, &salted), b"Client Key");
    let stored_key = digest::digest(mac.digest_algorithm(), client_key.as_ref());
    let without_proof = format!("c=biws,r={}", field("r=")?);
    let signed = format!("{first},{challenge},{without_proof}");
    let signature = hmac::sign(&hmac::Key::new(mac, stored_key.as_ref()), signed.as_bytes());
    let proof: Vec<u8> =
        client_key.as_ref().iter().zip(signature.as_ref()).map(|(a, b)| a ^ b).collect();
    Some(format!("{without_proof},p={}", BASE64_STANDARD.encode(proof)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_proof_is_that_of_scram_sha_512() {
        const PROOF: &str = "LIs6ALg/VFx0raENKHt+INCtnm4cGBOl7JlfMvU0EfAZ\
             YKH/OzlNZvA5Cl7PJD5SfGuls5QEWax1/R7yFwWTEg==";
        let answer =
            |challenge: &str| final_message(Scram::Sha512, "n=app,r=abc", challenge, "pencil");
        assert_eq!(
            answer("r=abcdef,s=c2FsdA==,i=4096"),
            Some(format!("c=biws,r=abcdef,p={PROOF}"))
        );
        assert_eq!(answer("r=abcdef,s=c2FsdA==,i=4000000000"), None);
    }

    #[test]
    fn the_proof_is_that_of_rfc_7677() {
        const NONCE: &str = "r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";
        let challenge = format!("{NONCE},s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096");
        assert_eq!(
            final_message(Scram::Sha256, "n=user,r=rOprNGfwEbeRWgbNEkqO", &challenge, "pencil"),
            Some(format!("c=biws,{NONCE},p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ="))
        );
    }
}
