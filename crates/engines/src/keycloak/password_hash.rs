//! Checks a password against a hash in Keycloak's database. Keycloak replaces Mainstay's hash with
//! one of the realm's own algorithm at the first login, so all of its algorithms are needed.

use argon2::{Algorithm, Argon2, Params, Version};
use aws_lc_rs::pbkdf2;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::Value;
use std::num::NonZeroU32;

/// These limits keep a realm's administrators, who choose the cost of a hash, from overloading the
/// agent.
const MAX_PBKDF2_ROUNDS: u32 = 5_000_000;
const MAX_ARGON2_ROUNDS: u32 = 100;
const MAX_ARGON2_KIB: u32 = 256 << 10;
const MAX_HASH_BYTES: usize = 128;

/// Whether `password` has the hash in a credential's columns `secret_data` and `credential_data`.
/// Returns `None` if the algorithm is unknown or too costly.
pub(super) fn matches(password: &str, secret_data: &str, credential_data: &str) -> Option<bool> {
    let secret: Value = serde_json::from_str(secret_data).ok()?;
    let method: Value = serde_json::from_str(credential_data).ok()?;
    let salt = STANDARD.decode(secret["salt"].as_str()?).ok()?;
    let stored = STANDARD.decode(secret["value"].as_str()?).ok()?;
    if !(1..=MAX_HASH_BYTES).contains(&stored.len()) {
        return None;
    }
    let rounds = u32::try_from(method["hashIterations"].as_u64()?).ok()?;
    let mut hash = vec![0; stored.len()];
    let algorithm = match method["algorithm"].as_str()? {
        "argon2" => {
            let hasher = argon2_hasher(rounds, &method["additionalParameters"])?;
            hasher.hash_password_into(password.as_bytes(), &salt, &mut hash).ok()?;
            return Some(hash == stored);
        }
        "pbkdf2" => pbkdf2::PBKDF2_HMAC_SHA1,
        "pbkdf2-sha256" => pbkdf2::PBKDF2_HMAC_SHA256,
        "pbkdf2-sha512" => pbkdf2::PBKDF2_HMAC_SHA512,
        _ => return None,
    };
    let rounds = NonZeroU32::new(rounds).filter(|rounds| rounds.get() <= MAX_PBKDF2_ROUNDS)?;
    pbkdf2::derive(algorithm, rounds, &salt, password.as_bytes(), &mut hash);
    Some(hash == stored)
}

/// Builds the hasher. Each value in `parameters` is a list with one string.
fn argon2_hasher(rounds: u32, parameters: &Value) -> Option<Argon2<'static>> {
    let algorithm = match parameters["type"][0].as_str()? {
        "id" => Algorithm::Argon2id,
        "i" => Algorithm::Argon2i,
        "d" => Algorithm::Argon2d,
        _ => return None,
    };
    let version = match parameters["version"][0].as_str()? {
        "1.3" => Version::V0x13,
        "1.0" => Version::V0x10,
        _ => return None,
    };
    let memory: u32 = parameters["memory"][0].as_str()?.parse().ok()?;
    let lanes: u8 = parameters["parallelism"][0].as_str()?.parse().ok()?;
    if rounds > MAX_ARGON2_ROUNDS || memory > MAX_ARGON2_KIB {
        return None;
    }
    let params = Params::new(memory, rounds, lanes.into(), None).ok()?;
    Some(Argon2::new(algorithm, version, params))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn secret(salt: &str, hash: &str) -> String {
        let value = STANDARD.encode(hex::decode(hash).unwrap());
        json!({ "salt": STANDARD.encode(salt), "value": value }).to_string()
    }

    fn argon2_method(memory: &str) -> String {
        let parameters =
            json!({ "type": ["id"], "version": ["1.3"], "memory": [memory], "parallelism": ["1"] });
        json!({ "algorithm": "argon2", "hashIterations": 2, "additionalParameters": parameters })
            .to_string()
    }

    /// The hashes are test vectors of RFC 6070 and of Argon2's reference implementation.
    #[test]
    fn only_the_right_password_matches() {
        for (secret, method) in [
            (
                secret("salt", "ea6c014dc72d6f8ccd1ed92ace1d41f0d8de8957"),
                json!({ "algorithm": "pbkdf2", "hashIterations": 2 }).to_string(),
            ),
            (
                secret(
                    "somesalt",
                    "9dfeb910e80bad0311fee20f9c0e2b12c17987b4cac90c2ef54d5b3021c68bfe",
                ),
                argon2_method("256"),
            ),
        ] {
            assert_eq!(matches("password", &secret, &method), Some(true), "{method}");
            assert_eq!(matches("another", &secret, &method), Some(false), "{method}");
        }
    }

    #[test]
    fn an_unknown_or_costly_hash_gives_no_answer() {
        let secret = secret("somesalt", "00112233");
        let unknown = json!({ "algorithm": "bcrypt", "hashIterations": 2 }).to_string();
        for method in [unknown, argon2_method("4000000000"), "no JSON".into()] {
            assert_eq!(matches("password", &secret, &method), None, "{method}");
        }
    }
}
