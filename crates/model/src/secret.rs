//! Secrets are never printed, and are generated from an alphabet without characters that are easy
//! to confuse. Their memory is not wiped when they are dropped.

use crate::{Error, Result, text};
use serde::{Deserialize, Serialize};

/// A secret text. `Debug` shows dots. Serialising reveals it, because the encrypted columns and the
/// calls to agents must carry it: never serialise one into a log or a reply.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Secret(String);

/// The characters of generated secrets: letters and digits without `0 O o 1 l I`. They are hard to
/// confuse, and need no quotes in any engine's configuration.
pub const ALPHABET: &[u8] = b"abcdefghijkmnpqrstuvwxyzABCDEFGHJKLMNPQRSTUVWXYZ23456789";

impl Secret {
    /// Wraps a password, key or token, so that `Debug` does not show it.
    pub fn new(text: impl Into<String>) -> Self {
        Secret(text.into())
    }
    /// The text itself. Each call site is a place a secret may leak from: keep them few.
    pub fn reveal(&self) -> &str {
        &self.0
    }
    /// Generates a secret of `len` characters from `ALPHABET`, without bias. `random` supplies one
    /// random byte per call, so that this crate needs no source of randomness.
    pub fn generate(len: usize, mut random: impl FnMut() -> u8) -> Self {
        // Bytes from `limit` on are discarded, as they would favour the first characters.
        let limit = 256 - 256 % ALPHABET.len();
        let mut pick = || loop {
            let b = random() as usize;
            if b < limit {
                return ALPHABET[b % ALPHABET.len()] as char;
            }
        };
        Secret((0..len).map(|_| pick()).collect())
    }
}

/// Encrypts secrets, so that they cannot be read from the disk without the key.
pub trait SecretCipher: Send + Sync {
    /// Encrypts `plain`, bound to `owner` and `kind`: it can only be decrypted with the same two
    /// values.
    fn encrypt(&self, owner: &str, kind: &str, plain: &[u8]) -> Result<String>;
    /// Decrypts the result of `encrypt`, given the same `owner` and `kind`.
    fn decrypt(&self, owner: &str, kind: &str, sealed: &str) -> Result<Vec<u8>>;
}

/// Extracts the recovery key from the text of a key file or a recovery kit. Removes quotes, which a
/// spreadsheet may have added.
pub fn parse_recovery_key(text: &str) -> Result<Secret> {
    let kit: Option<serde_json::Value> =
        text.trim_start().starts_with('{').then(|| serde_json::from_str(text).ok()).flatten();
    let text = kit.as_ref().and_then(|kit| kit["key"].as_str()).unwrap_or(text);
    let mut words =
        text::split_list(text).map(|word| word.trim_matches('"')).filter(|word| !word.is_empty());
    match (words.next(), words.next()) {
        (Some(key), None) => Ok(Secret::new(key)),
        (None, _) => Err(Error::invalid("key", "the recovery key is empty")),
        _ => Err(Error::invalid(
            "key",
            "this is not a recovery key; a recovery key is one word of letters and digits, as shown by `project recovery-key`",
        )),
    }
}

impl std::fmt::Debug for Secret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Secret(•••)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_does_not_print() {
        assert!(!format!("{:?}", Secret::new("hunter2")).contains("hunter2"));
    }

    #[test]
    fn a_recovery_key_is_found_in_its_file() {
        for text in
            ["abc23", " abc23\n\n", "\"abc23\"\n", "abc23;;\n", r#"{"format":"x","key":"abc23"}"#]
        {
            assert_eq!(parse_recovery_key(text).unwrap().reveal(), "abc23", "{text}");
        }
        for bad in ["", "\n", "the key: abc23", "abc\n23", "{\"format\":\"x\"} x"] {
            assert_eq!(parse_recovery_key(bad).unwrap_err().field.as_deref(), Some("key"), "{bad}");
        }
    }

    #[test]
    fn generated_secrets_use_the_clear_alphabet() {
        let mut n = 0u8;
        let s = Secret::generate(64, || {
            n = n.wrapping_add(41);
            n
        });
        assert_eq!(s.reveal().len(), 64);
        assert!(s.reveal().bytes().all(|b| ALPHABET.contains(&b)));
        assert!(!s.reveal().contains(['0', 'O', 'o', '1', 'l', 'I']));
    }
}
