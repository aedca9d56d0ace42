//! Fake encryption of secrets by hex encoding. A value opens only with the owner and kind that it
//! was sealed for.

use mainstay_model::{Error, Result, SecretCipher};

pub struct FakeSealer;

fn prefix(owner: &str, kind: &str) -> String {
    format!("{owner}/{kind}/")
}

impl SecretCipher for FakeSealer {
    fn encrypt(&self, owner: &str, kind: &str, plain: &[u8]) -> Result<String> {
        Ok(format!("{}{}", prefix(owner, kind), hex::encode(plain)))
    }

    fn decrypt(&self, owner: &str, kind: &str, sealed: &str) -> Result<Vec<u8>> {
        let cannot_open = || Error::integrity(format!("the {kind} of {owner} does not open"));
        hex::decode(sealed.strip_prefix(&prefix(owner, kind)).ok_or_else(cannot_open)?)
            .map_err(|_| cannot_open())
    }
}
