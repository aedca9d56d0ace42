//! Additional keys of a repository. Borg allows one passphrase per repository, so each additional
//! key gets a small key repository next to it, `<repository>.key-<hash>`, which opens with that key
//! and holds the passphrase. A recovery key and stock Borg are enough to restore.
//!
//! `borg serve` cannot list repositories, so the main repository records each key as an archive
//! named `key-<hash>`. Removing a key deletes that archive and the key repository. Anyone who has
//! read the passphrase still knows it, as with the master key of any repository.

use super::{
    archives::BorgArchive,
    error_output::{
        WRONG_KEY, is_append_only as is_append_only_error, pipe_error, require_success,
    },
    maintenance,
    pipe::{self, Writer},
    process::SHORT_TIMEOUT,
    read::cancel_on_drop,
    repo::Repo,
    run_directory::run_dir_error,
};
use crate::pool::PoolLane;
use mainstay_drivers::storage::RepositoryKeys;
use mainstay_model::{Error, ErrorKind, Result, Secret};
use sha2::{Digest, Sha256};
use std::io::Write;

const KEY_PREFIX: &str = "key-";
/// The only archive in a key repository, and the only file in that archive.
const PASSPHRASE_ARCHIVE: &str = "key";
pub const PASSPHRASE_FILE: &str = "passphrase";
const EXPORT_FILE: &str = "key-export";

impl Repo {
    /// Returns `key-<hash>`. The hash reveals nothing, because keys are long and random.
    fn key_name(&self, key: &Secret) -> String {
        let hash = Sha256::new()
            .chain_update("borg key\0")
            .chain_update(self.cluster.as_str())
            .chain_update(key.reveal())
            .finalize();
        format!("{KEY_PREFIX}{}", hex::encode(&hash[..10]))
    }

    /// Returns the key repository that `key` opens.
    fn key_repo(&self, key: &Secret) -> Repo {
        Repo {
            url: format!("{}.{}", self.url, self.key_name(key)),
            passphrase: key.clone(),
            ..self.clone()
        }
    }

    /// Returns the `<repository>::<archive>` from which the owner of `key` can extract the
    /// passphrase.
    pub fn passphrase_archive(&self, key: &Secret) -> String {
        self.key_repo(key).archive_url(PASSPHRASE_ARCHIVE)
    }

    /// Reads the passphrase from the key repository. Returns `NotFound` if the key has none.
    async fn read_passphrase(&self, key: &Secret) -> Result<Secret> {
        let key_repo = self.key_repo(key);
        let output = key_repo
            .run(
                &["extract", "--stdout"],
                &[key_repo.archive_url(PASSPHRASE_ARCHIVE), PASSPHRASE_FILE.into()],
                SHORT_TIMEOUT,
            )
            .await?;
        let text = String::from_utf8(output.stdout)
            .map_err(|_| Error::integrity(format!("{} has no passphrase", key_repo.url)))?;
        Ok(Secret::new(text.trim_end_matches('\n')))
    }

    /// Returns this repository with the passphrase that an additional key leads to.
    pub async fn open_with_key(&self, key: &Secret) -> Result<Repo> {
        let wrong_key = || {
            Error::forbidden(format!(
                "the Borg repository at {} cannot be opened with this key",
                self.url
            ))
            .with_code(WRONG_KEY)
        };
        let passphrase = self
            .read_passphrase(key)
            .await
            .map_err(|e| if e.kind == ErrorKind::NotFound { wrong_key() } else { e })?;
        Ok(Repo { passphrase, ..self.clone() })
    }

    /// Returns the output of `borg key export`. It is encrypted with the passphrase, and replaces
    /// the repository's own copy of the key if that is lost.
    pub async fn export_key(&self) -> Result<Secret> {
        let run_dir = self.new_run_directory().await?;
        let args = ["key", "export"]
            .map(String::from)
            .into_iter()
            .chain([self.url.clone(), format!("../{EXPORT_FILE}")]);
        let output =
            self.borg.exec(self.invocation(&run_dir, args.collect(), SHORT_TIMEOUT)).await?;
        require_success("key export", &self.url, &output)?;
        run_dir.read(EXPORT_FILE).map(Secret::new)
    }

    /// Adds the keys that `archives` does not record yet. The passphrase itself needs no key
    /// repository.
    pub async fn add_keys(&self, keys: &RepositoryKeys, archives: &[BorgArchive]) -> Result<()> {
        for key in all_keys(keys).filter(|key| **key != self.passphrase) {
            let key_name = self.key_name(key);
            if archives.iter().any(|archive| archive.name == key_name) {
                continue;
            }
            self.key_repo(key).store_passphrase(&self.passphrase).await?;
            // Archive the empty working directory, as only the archive's name matters.
            self.run(
                &["create", "--files-cache=disabled"],
                &[self.archive_url(&key_name), ".".into()],
                SHORT_TIMEOUT,
            )
            .await?;
        }
        Ok(())
    }

    /// Adds these keys, and removes all others.
    pub async fn ensure_keys(&self, keys: &RepositoryKeys) -> Result<()> {
        let archives = self.list_archives().await?;
        self.add_keys(keys, &archives).await?;
        let wanted: Vec<String> = all_keys(keys).map(|key| self.key_name(key)).collect();
        let unwanted = key_names(&archives).filter(|key_name| !wanted.contains(key_name));
        let unwanted: Vec<String> = unwanted.collect();
        if !unwanted.is_empty() && maintenance::is_append_only(self).await? {
            return Err(maintenance::append_only_error(self, "recovery keys cannot be removed"));
        }
        for key_name in &unwanted {
            self.delete_key_repo(key_name).await?;
        }
        maintenance::delete_archives(self, &unwanted).await
    }

    /// Deletes all key repositories. Call it before deleting the repository, which records them.
    pub async fn delete_key_repos(&self) -> Result<()> {
        let archives = match self.list_archives().await {
            Err(e) if e.kind == ErrorKind::NotFound => return Ok(()),
            other => other?,
        };
        for key_name in key_names(&archives) {
            self.delete_key_repo(&key_name).await?;
        }
        Ok(())
    }

    async fn delete_key_repo(&self, key_name: &str) -> Result<()> {
        let url = format!("{}.{key_name}", self.url);
        match self.run(&["delete", "--force"], &[url], SHORT_TIMEOUT).await {
            Err(e) if e.kind == ErrorKind::NotFound => Ok(()),
            Err(e) if is_append_only_error(&e) => {
                Err(maintenance::append_only_error(self, "keys cannot be removed"))
            }
            result => result.map(drop),
        }
    }

    /// Stores the passphrase in this key repository, and reads it back to prove that the key works.
    async fn store_passphrase(&self, passphrase: &Secret) -> Result<()> {
        match self.list_archives().await {
            Err(e) if e.kind == ErrorKind::NotFound => self.create().await?,
            // An interrupted attempt has left the repository behind.
            found => {
                let names: Vec<String> = found?.into_iter().map(|archive| archive.name).collect();
                maintenance::delete_archives(self, &names).await?;
            }
        }
        let run_dir = self.new_run_directory().await?;
        let args = ["create", "--read-special", "--files-cache=disabled"].map(String::from);
        let fifo = run_dir.working_dir().join(PASSPHRASE_FILE);
        pipe::create(&fifo, 0o600).map_err(|e| run_dir_error("making", &fifo, &e))?;
        let (is_cancelled, _guard) = cancel_on_drop();
        let content = passphrase.clone();
        let args = args
            .into_iter()
            .chain([self.archive_url(PASSPHRASE_ARCHIVE), PASSPHRASE_FILE.into()])
            .collect();
        let write = move |session: &pipe::PipeSession| {
            let mut writer = Writer::open(&fifo, session).map_err(pipe_error)?;
            writer.write_all(format!("{}\n", content.reveal()).as_bytes()).map_err(pipe_error)
        };
        self.run_with_pipes(&run_dir, args, (PoolLane::Quick, is_cancelled), write).await?;
        let output = self
            .run(
                &["extract", "--stdout"],
                &[self.archive_url(PASSPHRASE_ARCHIVE), PASSPHRASE_FILE.into()],
                SHORT_TIMEOUT,
            )
            .await?;
        match output.stdout == format!("{}\n", passphrase.reveal()).as_bytes() {
            true => Ok(()),
            false => Err(Error::integrity(format!(
                "{} returned different data than was written; check its disk",
                self.url
            ))),
        }
    }
}

fn all_keys(keys: &RepositoryKeys) -> impl Iterator<Item = &Secret> {
    std::iter::once(&keys.own).chain(&keys.recovery)
}

fn key_names(archives: &[BorgArchive]) -> impl Iterator<Item = String> {
    archives.iter().map(|archive| archive.name.clone()).filter(|name| name.starts_with(KEY_PREFIX))
}
