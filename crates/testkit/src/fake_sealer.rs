//! Fake encryption of secrets by hex encoding. A value opens only with the owner and kind that it
//! was sealed for.

use mainstay_model::{Error, Result, SecretCipher};

pub struct FakeSealer;

fn place(owner: &str, kind: &str) -> String {
    format!("{owner}/{kind}/")
}

impl SecretCipher for FakeSealer {
    fn encrypt(&self, owner: &str, kind: &str, plain: &[u8]) -> Result<String> {
        Ok(format!("{}{}", place(owner, kind), hex::encode(plain)))
    }

    fn decrypt(&self, owner: &str, kind: &str, sealed: &str) -> Result<Vec<u8>> {
        let closed = || Error::integrity(format!("the {kind} of {owner} does not open"));
        hex::decode(sealed.strip_prefix(&place(owner, kind)).ok_or_else(closed)?)
            .map_err(|_| closed())
    }
}
