//! Hashes passwords as `caching_sha2_password` does, so that no statement, file or log has one in
//! clear text. The algorithm is SHA-256 `crypt` (`$5$`), with 5000 rounds and a salt of 20 bytes.

use mainstay_model::Secret;
use sha2::{Digest, Sha256};

const ROUNDS: u32 = 5000;
const ALPHABET: &[u8; 64] = b"./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";

/// Returns the hash as a literal for `IDENTIFIED WITH caching_sha2_password AS`. `salt_seed`
/// identifies the account, so that no other account has the same salt.
pub(super) fn password_hash(password: &Secret, salt_seed: &str) -> String {
    let salt = hex::encode(Sha256::digest(salt_seed.as_bytes()));
    hash_literal(password.reveal().as_bytes(), &salt.as_bytes()[..20])
}

fn hash_literal(password: &[u8], salt: &[u8]) -> String {
    // The three digits are the number of rounds in thousands.
    let head = format!("$A${:03X}$", ROUNDS / 1000);
    format!(
        "0x{}",
        hex::encode_upper(
            [head.as_bytes(), salt, &crypt_base64(&sha256_crypt(password, salt))].concat()
        )
    )
}

fn sha256(parts: &[&[u8]]) -> Vec<u8> {
    Sha256::digest(parts.concat()).to_vec()
}

/// Computes the digest of SHA-256 `crypt`.
fn sha256_crypt(password: &[u8], salt: &[u8]) -> Vec<u8> {
    let repeated = |bytes: &[u8], length: usize| {
        bytes.iter().copied().cycle().take(length).collect::<Vec<u8>>()
    };
    let alternate = sha256(&[password, salt, password]);
    let mut initial = [password, salt, &repeated(&alternate, password.len())].concat();
    let mut length = password.len();
    while length > 0 {
        initial.extend_from_slice(if length & 1 == 1 { &alternate } else { password });
        length >>= 1;
    }
    let mut digest = sha256(&[&initial]);
    let password_bytes = repeated(&sha256(&[&password.repeat(password.len())]), password.len());
    let salt_bytes = repeated(&sha256(&[&salt.repeat(16 + usize::from(digest[0]))]), salt.len());
    for round in 0..ROUNDS {
        let (begin, end) =
            if round % 2 == 1 { (&password_bytes, &digest) } else { (&digest, &password_bytes) };
        let salt_part: &[u8] = if round % 3 > 0 { &salt_bytes } else { &[] };
        let password_part: &[u8] = if round % 7 > 0 { &password_bytes } else { &[] };
        digest = sha256(&[begin, salt_part, password_part, end]);
    }
    digest
}

/// Encodes a digest in the Base64 variant of `crypt`, which has its own byte order.
fn crypt_base64(bytes: &[u8]) -> Vec<u8> {
    let mut text = vec![];
    let mut indexes = [0, 10, 20];
    let mut push = |value: u32, characters: u32| {
        text.extend((0..characters).map(|n| ALPHABET[(value >> (6 * n)) as usize & 63]))
    };
    for _ in 0..10 {
        push(indexes.iter().fold(0, |all, n| (all << 8) | u32::from(bytes[*n])), 4);
        indexes = [indexes[2] + 1, indexes[0] + 1, indexes[1] + 1];
    }
    push((u32::from(bytes[31]) << 8) | u32::from(bytes[30]), 3);
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The hash is from MySQL's manual, where `SHOW CREATE USER` prints it for the password
    /// `secret`.
    #[test]
    fn passwords_are_stored_as_the_server_stores_them() {
        let stored = "0x244124303035240C7745603626313D613C4C10633E0A104B1E14135A544A7871567245614F4872344643546336546F624F6C\
                      7861326932752F45622F4F473273597557627139";
        let salt = hex::decode("0C7745603626313D613C4C10633E0A104B1E1413").unwrap();
        assert_eq!(hash_literal(b"secret", &salt), stored);
        assert_eq!(password_hash(&Secret::new("secret"), "nd_1/app").len(), stored.len());
    }
}
