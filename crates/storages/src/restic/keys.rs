//! A repository's key files: one for each password, all holding the same master key. So keys are
//! added and removed without touching data.
//!
//! A key file's user name has a fingerprint of its password, keyed with the master key. Without it,
//! finding a password's file would cost a key derivation for each pair of file and password.
//!
//! The library's key derivation is sized for passwords that people choose: half a second and 128
//! MiB each time. Mainstay generates its passwords and they cannot be guessed, so these key files
//! use cheap parameters.

use super::{
    backend::{Backend, from_rustic, repository_options},
    checked_read::read_object,
    crypto::{Cipher, object_id},
    object_lock,
    repo::Repo,
};
use crate::backends::Objects;
use mainstay_drivers::storage::RepositoryKeys;
use mainstay_model::{Error, ErrorCode, ErrorKind, Result, Secret};
use rand::Rng;
use rustic_core::{
    Credentials, FileType, Id, Repository,
    repofile::{KeyFile, MasterKey},
};
use scrypt::Params;
use std::collections::HashMap;

const USERNAME_PREFIX: &str = "mainstay-";
/// The cost of the key derivation, as a power of two. It is low on purpose.
const SCRYPT_LOG_N: u8 = 10;

/// Writes a key file with which the password opens the master key.
pub fn write(objects: &dyn Objects, cipher: &Cipher, password: &Secret) -> Result<Id> {
    let mut salt = vec![0; 64];
    rand::rng().fill_bytes(&mut salt);
    let params = Params::new(SCRYPT_LOG_N, Params::RECOMMENDED_R, Params::RECOMMENDED_P)
        .map_err(Error::internal)?;
    let mut derived = [0; 64];
    scrypt::scrypt(password.reveal().as_bytes(), &salt, &params, &mut derived)
        .map_err(Error::internal)?;
    let file = KeyFile {
        hostname: Some("mainstay".into()),
        username: Some(format!("{USERNAME_PREFIX}{}", cipher.fingerprint(password.reveal()))),
        created: Some(jiff::Zoned::now()),
        kdf: "scrypt".into(),
        n: 1 << SCRYPT_LOG_N,
        r: Params::RECOMMENDED_R,
        p: Params::RECOMMENDED_P,
        data: Cipher::from(derived)
            .seal(&serde_json::to_vec(&cipher.master()).map_err(Error::internal)?)?,
        salt,
    };
    let bytes = serde_json::to_vec(&file).map_err(Error::internal)?;
    let id = object_id(&bytes);
    objects.write(FileType::Key, &id, &[bytes.into()])?;
    Ok(id)
}

/// What happens to the key files of all other passwords.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum OtherKeys {
    Keep,
    Remove,
}

/// Adds a key file for each of `keys` that has none. It then deletes the damaged key files or, with
/// [`OtherKeys::Remove`], all other key files.
pub fn add_missing(repo: &Repo, keys: &RepositoryKeys, other_keys: OtherKeys) -> Result<()> {
    let _guard = repo.state.keys_lock.lock();
    let existing = key_files_by_fingerprint(repo)?;
    let mut wanted = Vec::new();
    for secret in std::iter::once(&keys.own).chain(&keys.recovery) {
        let fingerprint = repo.cipher.fingerprint(secret.reveal());
        wanted.push(match existing.get(&fingerprint) {
            Some(id) => *id,
            None => repo.retry_without_reserve(|| add_and_verify(repo, secret))?,
        });
    }
    // A new key file gets an object lock. A failure is only logged, as the key works without the
    // lock, and the next prune sets the lock too.
    if wanted.iter().any(|id| !existing.values().any(|known| known == id))
        && let Err(e) = object_lock::lock_keys(repo)
    {
        tracing::warn!("a new key file will be locked later: {e}");
    }
    if other_keys == OtherKeys::Keep {
        // `rustic_core` opens no repository with a damaged key file. All keys have a good one by
        // now.
        for id in damaged_files(repo.objects.as_ref())? {
            tracing::warn!(
                "replacing the damaged key file {}",
                repo.objects.name(FileType::Key, &id)
            );
            let _ = repo.objects.remove(FileType::Key, &id);
        }
        return Ok(());
    }
    let files = repo.objects.list(FileType::Key)?;
    files
        .iter()
        .filter(|file| !wanted.contains(&file.id))
        .try_for_each(|file| repo.objects.remove(FileType::Key, &file.id))
}

/// Returns the key files whose content does not match their name.
pub fn damaged_files(objects: &dyn Objects) -> Result<Vec<Id>> {
    let mut damaged = Vec::new();
    for object in objects.list(FileType::Key)? {
        match read_object(objects, FileType::Key, &object.id) {
            Err(e) if e.kind == ErrorKind::Integrity => damaged.push(object.id),
            read => drop(read?),
        }
    }
    Ok(damaged)
}

/// Returns the master key from any good key file that one of the passwords opens.
pub fn find_master_key(objects: &dyn Objects, keys: &RepositoryKeys) -> Result<Option<MasterKey>> {
    let unlock = |file: &KeyFile, password: &Secret| {
        let params =
            Params::new(u8::try_from(file.n.checked_ilog2()?).ok()?, file.r, file.p).ok()?;
        let mut derived = [0; 64];
        scrypt::scrypt(password.reveal().as_bytes(), &file.salt, &params, &mut derived).ok()?;
        serde_json::from_slice(&Cipher::from(derived).open(&file.data).ok()?).ok()
    };
    for object in objects.list(FileType::Key)? {
        let file = match read_object(objects, FileType::Key, &object.id) {
            Err(e) if e.kind == ErrorKind::Integrity => None,
            bytes => serde_json::from_slice::<KeyFile>(&bytes?).ok(),
        };
        let master = file.and_then(|file| {
            std::iter::once(&keys.own)
                .chain(&keys.recovery)
                .find_map(|password| unlock(&file, password))
        });
        if master.is_some() {
            return Ok(master);
        }
    }
    Ok(None)
}

/// Opens the repository again with the password, from the key files that the storage has now.
pub fn try_password(repo: &Repo, secret: &Secret) -> Result<()> {
    let action = "opening the repository with a recovery key";
    let backends = Backend::backends(&repo.objects);
    let open = || {
        Repository::new(&repository_options(), &backends)?
            .open(&Credentials::password(secret.reveal()))
    };
    let opened = open().map_err(|e| match e.is_incorrect_password() {
        true => Error::forbidden("the repository cannot be opened with this key")
            .with_code(ErrorCode::WrongKey),
        false => from_rustic(action, e),
    })?;
    // Fingerprints of the same text are equal only under the same master key.
    match Cipher::new(opened.key()).fingerprint("") == repo.cipher.fingerprint("") {
        true => Ok(()),
        false => Err(Error::integrity("a key file has the master key of another repository")),
    }
}

/// Returns the key files by fingerprint. A damaged file counts as absent.
fn key_files_by_fingerprint(repo: &Repo) -> Result<HashMap<String, Id>> {
    let mut existing = HashMap::new();
    for object in repo.objects.list(FileType::Key)? {
        let Ok(file) = read_key_file(repo, &object.id) else { continue };
        match file.username.as_deref().and_then(|name| name.strip_prefix(USERNAME_PREFIX)) {
            Some(fingerprint) => existing.insert(fingerprint.to_owned(), object.id),
            // A file without a fingerprint is recognised only if it has opened the repository.
            None if repo.opening_key_file == Some(object.id) => {
                existing.insert(repo.opening_fingerprint.clone(), object.id)
            }
            None => None,
        };
    }
    Ok(existing)
}

fn read_key_file(repo: &Repo, id: &Id) -> Result<KeyFile> {
    let bytes = read_object(repo.objects.as_ref(), FileType::Key, id)?;
    serde_json::from_slice(&bytes)
        .map_err(|e| Error::integrity(format!("a key file is not readable: {e}")))
}

/// Writes a key file, and opens it once to prove that the password works.
fn add_and_verify(repo: &Repo, password: &Secret) -> Result<Id> {
    let id = write(repo.objects.as_ref(), &repo.cipher, password)?;
    read_key_file(repo, &id)?
        .key_from_password(&password.reveal())
        .map_err(|e| from_rustic("adding a key to the repository", e))?;
    Ok(id)
}
