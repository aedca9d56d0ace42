//! restic's cryptography: AES-256-CTR with Poly1305-AES under the repository's master key, and
//! SHA-256 for the IDs of objects and blobs. As in restic, `seal` encrypts and authenticates, and
//! `open` verifies and decrypts.

use aes256ctr_poly1305aes::{Aes256CtrPoly1305Aes, Key, Nonce, Tag, aead::AeadInPlace};
use aws_lc_rs::digest::{Context, Digest, SHA256, digest};
use mainstay_model::{Error, Result};
use rand::Rng;
use rustic_core::{Id, repofile::MasterKey};
use std::{
    cell::RefCell,
    io::{self, Read, Write},
    ops::Range,
    thread::LocalKey,
};
use zstd::bulk::{Compressor, Decompressor};

/// The bytes that sealing adds: the nonce before the ciphertext, and the tag after it.
pub const SEAL_OVERHEAD_BYTES: usize = 32;
pub const NONCE_BYTES: usize = 16;
pub const ZSTD_LEVEL: i32 = 1;

/// The layout of restic's 64-byte key: the AES key, and the two halves of the Poly1305-AES key.
const ENCRYPTION_KEY: Range<usize> = 0..32;
const MAC_KEY_K: Range<usize> = 32..48;
const MAC_KEY_R: Range<usize> = 48..64;
/// The first byte of an object whose JSON is compressed with zstd.
const COMPRESSED_FORMAT: u8 = 2;

/// The hash of a blob's content.
pub type BlobId = [u8; 32];

thread_local! {
    // Setting these up takes about as long as their work on a small blob.
    static COMPRESSOR: RefCell<Compressor<'static>> = RefCell::default();
    static DECOMPRESSOR: RefCell<Decompressor<'static>> = RefCell::default();
    // These buffers are reused. Fresh memory costs a page fault for every 4 KiB, a fifth of the
    // time of a backup with large chunks.
    static SEALED_BUFFER: RefCell<Vec<u8>> = RefCell::default();
    static PLAIN_BUFFER: RefCell<Vec<u8>> = RefCell::default();
}

/// Calls `work` with `size` bytes of a reusable buffer.
fn with_buffer<T>(
    buffer: &'static LocalKey<RefCell<Vec<u8>>>,
    size: usize,
    work: impl FnOnce(&mut [u8]) -> T,
) -> T {
    buffer.with_borrow_mut(|buffer| {
        if buffer.len() < size {
            *buffer = vec![0; size.next_power_of_two()];
        }
        work(&mut buffer[..size])
    })
}

#[derive(Clone)]
pub struct Cipher {
    key: Key,
    master: MasterKey,
}

/// Uses a key derived from a password, in restic's layout.
impl From<[u8; 64]> for Cipher {
    fn from(key: [u8; 64]) -> Self {
        let mut master = MasterKey::new();
        master.encrypt = key[ENCRYPTION_KEY].to_vec();
        master.mac.k = key[MAC_KEY_K].to_vec();
        master.mac.r = key[MAC_KEY_R].to_vec();
        Cipher::new(master)
    }
}

impl Cipher {
    pub fn new(master: MasterKey) -> Self {
        let mut key = Key::default();
        key[ENCRYPTION_KEY].copy_from_slice(&master.encrypt);
        key[MAC_KEY_K].copy_from_slice(&master.mac.k);
        key[MAC_KEY_R].copy_from_slice(&master.mac.r);
        Cipher { key, master }
    }

    pub fn master(&self) -> MasterKey {
        self.master.clone()
    }

    pub fn open(&self, sealed: &[u8]) -> Result<Vec<u8>> {
        let mut bytes = sealed.to_vec();
        Ok(self.open_in_place(&mut bytes)?.to_vec())
    }

    pub fn open_in_place<'a>(&self, sealed: &'a mut [u8]) -> Result<&'a [u8]> {
        let undecryptable =
            || Error::integrity("it cannot be decrypted, because its content was changed");
        let length = sealed.len().checked_sub(SEAL_OVERHEAD_BYTES).ok_or_else(undecryptable)?;
        let (nonce, rest) = sealed.split_at_mut(NONCE_BYTES);
        let (text, tag) = rest.split_at_mut(length);
        let opened = Aes256CtrPoly1305Aes::new(&self.key).decrypt_in_place_detached(
            Nonce::from_slice(nonce),
            &[],
            text,
            Tag::from_slice(tag),
        );
        opened.map(|()| &*text).map_err(|_| undecryptable())
    }

    pub fn seal(&self, plain: &[u8]) -> Result<Vec<u8>> {
        let mut bytes = Vec::with_capacity(plain.len() + SEAL_OVERHEAD_BYTES);
        bytes.extend_from_slice(&[0; NONCE_BYTES]);
        bytes.extend_from_slice(plain);
        self.seal_in_place(bytes)
    }

    /// Seals `bytes`, which must begin with [`NONCE_BYTES`] of space for the nonce.
    pub fn seal_in_place(&self, mut bytes: Vec<u8>) -> Result<Vec<u8>> {
        let (nonce, text) = bytes.split_at_mut(NONCE_BYTES);
        rand::rng().fill_bytes(nonce);
        let tag = Aes256CtrPoly1305Aes::new(&self.key).encrypt_in_place_detached(
            Nonce::from_slice(nonce),
            &[],
            text,
        );
        bytes.extend_from_slice(&tag.map_err(Error::internal)?);
        Ok(bytes)
    }

    /// Opens a blob into `plain`, which must have its size, and compares its hash with `id`.
    pub fn open_blob(
        &self,
        sealed: &[u8],
        is_compressed: bool,
        id: &BlobId,
        plain: &mut [u8],
    ) -> Result<()> {
        self.unpack(sealed, is_compressed, plain)?;
        if hash(plain) == *id {
            Ok(())
        } else {
            Err(Error::integrity("its content does not match its hash"))
        }
    }

    /// Decrypts and decompresses a blob. The caller must still compare it with its hash.
    pub fn unpack(&self, sealed: &[u8], is_compressed: bool, plain: &mut [u8]) -> Result<()> {
        let size = plain.len();
        let length = with_buffer(&SEALED_BUFFER, sealed.len(), |copy| {
            copy.copy_from_slice(sealed);
            self.open_in_place(copy).map(|mut text| match is_compressed {
                true => DECOMPRESSOR
                    .with_borrow_mut(|decompressor| decompressor.decompress_to_buffer(text, plain)),
                false => text.read(plain),
            })
        })?;
        match length {
            Ok(length) if length == size => Ok(()),
            Ok(length) => Err(Error::integrity(format!("it has {length} bytes instead of {size}"))),
            Err(e) => {
                Err(Error::integrity(format!("it cannot be decompressed to {size} bytes: {e}")))
            }
        }
    }

    /// Compresses and seals a blob. The result is opened again, as faulty memory would otherwise go
    /// unnoticed until a restore.
    pub fn seal_blob(&self, plain: &[u8]) -> Result<Vec<u8>> {
        let sealed = with_buffer(
            &SEALED_BUFFER,
            zstd::zstd_safe::compress_bound(plain.len()),
            |compressed| {
                let length = COMPRESSOR.with_borrow_mut(|compressor| {
                    compressor.set_compression_level(ZSTD_LEVEL)?;
                    compressor.compress_to_buffer(plain, compressed)
                });
                self.seal(&compressed[..length.map_err(Error::internal)?])
            },
        )?;
        match with_buffer(&PLAIN_BUFFER, plain.len(), |reopened| {
            self.unpack(&sealed, true, reopened).is_ok() && reopened == plain
        }) {
            true => Ok(sealed),
            false => Err(Error::integrity(
                "data changed while it was compressed and encrypted; check the memory of this host",
            )),
        }
    }

    /// Opens and decompresses an object that is not a pack, such as an index or snapshot file.
    pub fn open_object(&self, sealed: &[u8]) -> Result<Vec<u8>> {
        let bytes = self.open(sealed)?;
        match bytes.first() {
            Some(b'{' | b'[') => Ok(bytes),
            Some(&COMPRESSED_FORMAT) => zstd::decode_all(&bytes[1..])
                .map_err(|e| Error::integrity(format!("it cannot be decompressed: {e}"))),
            _ => Err(Error::integrity("its format is unknown")),
        }
    }

    pub fn seal_object(&self, plain: &[u8]) -> Result<Vec<u8>> {
        let mut bytes = vec![COMPRESSED_FORMAT];
        zstd::stream::copy_encode(plain, &mut bytes, ZSTD_LEVEL).map_err(Error::internal)?;
        self.seal(&bytes)
    }

    /// Returns a short name for a password, which reveals nothing without the master key.
    pub fn fingerprint(&self, password: &str) -> String {
        hex::encode(
            &hash(&[b"mainstay key fingerprint 1", &self.key[..], password.as_bytes()].concat())
                [..12],
        )
    }
}

pub fn hash(bytes: &[u8]) -> BlobId {
    to_id(&digest(&SHA256, bytes))
}

fn to_id(digest: &Digest) -> BlobId {
    let mut id = BlobId::default();
    id.copy_from_slice(digest.as_ref());
    id
}

pub fn object_id(bytes: &[u8]) -> Id {
    Id::new(hash(bytes))
}

/// Returns the 32 bytes of an ID.
pub fn blob_id(id: &Id) -> BlobId {
    hex::FromHex::from_hex(&*id.to_hex()).unwrap_or_default()
}

/// Hashes and counts what is read from a stream or written to it.
pub struct HashingStream<T> {
    stream: T,
    context: Context,
    length: u64,
}

impl<T> HashingStream<T> {
    pub fn new(stream: T) -> HashingStream<T> {
        HashingStream { stream, context: Context::new(&SHA256), length: 0 }
    }

    pub fn len(&self) -> u64 {
        self.length
    }

    pub fn finish(self) -> (T, BlobId) {
        (self.stream, to_id(&self.context.finish()))
    }

    fn update(&mut self, bytes: &[u8]) -> usize {
        self.context.update(bytes);
        self.length += bytes.len() as u64;
        bytes.len()
    }
}

impl<T: Read> Read for HashingStream<T> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.stream.read(buffer).map(|read| self.update(&buffer[..read]))
    }
}

impl<T: Write> Write for HashingStream<T> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.stream.write(bytes).map(|written| self.update(&bytes[..written]))
    }

    fn flush(&mut self) -> io::Result<()> {
        self.stream.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_sealed_opens_and_a_changed_byte_does_not() {
        let cipher = Cipher::new(MasterKey::new());
        let plain = vec![7; 100_000];
        let mut sealed = cipher.seal_blob(&plain).unwrap();
        let mut opened = vec![0; 100_000];
        cipher.open_blob(&sealed, true, &hash(&plain), &mut opened).unwrap();
        assert_eq!(opened, plain);
        assert!(cipher.open_blob(&sealed, true, &hash(b"other"), &mut opened).is_err());
        cipher.open_blob(&cipher.seal(&plain).unwrap(), false, &hash(&plain), &mut opened).unwrap();
        assert_eq!(cipher.open_object(&cipher.seal_object(b"{}").unwrap()).unwrap(), b"{}");
        sealed[20] ^= 1;
        assert!(cipher.open(&sealed).is_err());
        assert!(cipher.open(&[0; 5]).is_err());
    }

    #[test]
    fn a_fingerprint_depends_on_the_repository() {
        let a = Cipher::new(MasterKey::new());
        let b = Cipher::new(MasterKey::new());
        assert_eq!(a.fingerprint("x"), a.fingerprint("x"));
        assert_ne!(a.fingerprint("x"), a.fingerprint("y"));
        assert_ne!(a.fingerprint("x"), b.fingerprint("x"));
    }
}
