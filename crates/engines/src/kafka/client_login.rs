//! Logs in as an application does: with SCRAM-SHA-512, at the port for clients.

use super::wire::{Connection, check_error, check_error_code, str_bytes};
use aws_lc_rs::{digest, hmac, pbkdf2};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use kafka_protocol::messages::{SaslAuthenticateRequest, SaslHandshakeRequest};
use mainstay_drivers::{Result, engine::Node};
use mainstay_model::Error;
use std::{num::NonZeroU32, time::Duration};
use tokio::{net::TcpStream, time::timeout};

const ACTION: &str = "checking the login of clients";
const LOGIN_TIMEOUT: Duration = Duration::from_secs(10);
/// The most SCRAM iterations that Kafka accepts for a stored password.
const MAX_ITERATIONS: u32 = 16_384;

/// The algorithms of a SCRAM mechanism.
#[derive(Clone, Copy)]
pub(super) enum Scram {
    Sha256,
    Sha512,
}

/// Whether the broker accepts the cluster's user and password. Kafka locks nobody out after failed
/// logins.
pub(super) async fn is_accepted(node: &Node) -> Result<bool> {
    let timed_out = |_| Err(Error::timed_out(format!("{} did not answer a login", node.plan.name)));
    timeout(LOGIN_TIMEOUT, log_in(node)).await.unwrap_or_else(timed_out)
}

async fn log_in(node: &Node) -> Result<bool> {
    let login = &node.plan.accounts.user;
    let stream = TcpStream::connect((node.plan.address, node.plan.port)).await?;
    let mut connection = Connection::new(stream, node.plan.name.clone());
    let handshake = SaslHandshakeRequest::default().with_mechanism(str_bytes("SCRAM-SHA-512"));
    check_error_code(ACTION, connection.send(&handshake).await?.error_code)?;
    authenticate_with_scram(&mut connection, Scram::Sha512, &login.user, login.password.reveal())
        .await
}

/// Runs the SCRAM exchange, and returns whether the broker accepts the login. The handshake must
/// have chosen the mechanism.
pub(super) async fn authenticate_with_scram(
    connection: &mut Connection,
    hash: Scram,
    user: &str,
    password: &str,
) -> Result<bool> {
    let user = user.replace('=', "=3D").replace(',', "=2C");
    let client_first = format!("n={user},r={}", hex::encode(rand::random::<[u8; 16]>()));
    let Some(challenge) = authenticate(connection, format!("n,,{client_first}")).await? else {
        return Ok(false);
    };
    let client_final = final_message(hash, &client_first, &challenge, password)
        .ok_or_else(|| Error::internal("the broker's SCRAM challenge is not readable"))?;
    Ok(authenticate(connection, client_final).await?.is_some())
}

/// Sends a SASL message. Returns the broker's next message, or `None` if it refuses the login.
pub(super) async fn authenticate(
    connection: &mut Connection,
    message: String,
) -> Result<Option<String>> {
    const SASL_AUTHENTICATION_FAILED: i16 = 58;
    let request = SaslAuthenticateRequest::default().with_auth_bytes(message.into());
    let response = connection.send(&request).await?;
    if response.error_code == SASL_AUTHENTICATION_FAILED {
        return Ok(None);
    }
    check_error(ACTION, response.error_code, response.error_message.as_deref())?;
    Ok(Some(String::from_utf8_lossy(&response.auth_bytes).into_owned()))
}

/// Builds the client's final message of RFC 5802, with its proof of the password.
fn final_message(
    hash: Scram,
    client_first: &str,
    challenge: &str,
    password: &str,
) -> Option<String> {
    let (derivation, mac) = match hash {
        Scram::Sha256 => (pbkdf2::PBKDF2_HMAC_SHA256, hmac::HMAC_SHA256),
        Scram::Sha512 => (pbkdf2::PBKDF2_HMAC_SHA512, hmac::HMAC_SHA512),
    };
    let field = |name: &str| challenge.split(',').find_map(|field| field.strip_prefix(name));
    let salt = BASE64_STANDARD.decode(field("s=")?).ok()?;
    let iterations =
        field("i=")?.parse::<NonZeroU32>().ok().filter(|n| n.get() <= MAX_ITERATIONS)?;
    let mut salted = vec![0u8; mac.digest_algorithm().output_len()];
    pbkdf2::derive(derivation, iterations, &salt, password.as_bytes(), &mut salted);
    let client_key = hmac::sign(&hmac::Key::new(mac, &salted), b"Client Key");
    let stored_key = digest::digest(mac.digest_algorithm(), client_key.as_ref());
    let without_proof = format!("c=biws,r={}", field("r=")?);
    let auth_message = format!("{client_first},{challenge},{without_proof}");
    let signature = hmac::sign(&hmac::Key::new(mac, stored_key.as_ref()), auth_message.as_bytes());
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
        let respond =
            |challenge: &str| final_message(Scram::Sha512, "n=app,r=abc", challenge, "pencil");
        assert_eq!(
            respond("r=abcdef,s=c2FsdA==,i=4096"),
            Some(format!("c=biws,r=abcdef,p={PROOF}"))
        );
        assert_eq!(respond("r=abcdef,s=c2FsdA==,i=4000000000"), None);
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
