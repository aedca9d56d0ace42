//! Additional keys of a repository. Borg allows one passphrase per repository, so each additional
//! key gets a small repository next to it, `<repository>.key-<mark>`, which opens with that key and
//! holds the passphrase. A recovery key and stock Borg are enough to restore.
//!
//! `borg serve` cannot list repositories, so the main repository records each key as an archive
//! named `key-<mark>`. Removing a key deletes that archive and the small repository. Anyone who has
//! read the passphrase still knows it, as with the master key of any repository.

use super::{
    archives::BorgArchive,
    child::QUICK,
    error_output::{WRONG_KEY, broken, is_append_only as says_append_only, judge},
    pipe::{self, Writer},
    read::to_its_end,
    repo::Repo,
    run_directory::trouble as io_trouble,
    upkeep,
};
use crate::pool::PoolLane;
use mainstay_drivers::storage::RepositoryKeys;
use mainstay_model::{Error, ErrorKind, Result, Secret};
use sha2::{Digest, Sha256};
use std::io::Write;

const MARK: &str = "key-";
/// The one archive beside a key, and the one file in it.
const ARCHIVE: &str = "key";
pub const FILE: &str = "passphrase";
const EXPORT: &str = "key-export";

impl Repo {
    /// Tells keys apart without telling anything about them: they are random, and as long as
    /// hashes.
    fn mark(&self, key: &Secret) -> String {
        let hash = Sha256::new()
            .chain_update("borg key\0")
            .chain_update(self.cluster.as_str())
            .chain_update(key.reveal())
            .finalize();
        format!("{MARK}{}", hex::encode(&hash[..10]))
    }

    /// The small repository that `key` opens.
    fn beside_for(&self, key: &Secret) -> Repo {
        Repo {
            url: format!("{}.{}", self.url, self.mark(key)),
            passphrase: key.clone(),
            ..self.clone()
        }
    }

    /// `<repository>::<archive>` of the passphrase for a person with `key`.
    pub fn passphrase_for(&self, key: &Secret) -> String {
        self.beside_for(key).archive(ARCHIVE)
    }

    /// `NotFound` where the key opens nothing.
    async fn passphrase_by(&self, key: &Secret) -> Result<Secret> {
        let small = self.beside_for(key);
        let out = small
            .run(&["extract", "--stdout"], &[small.archive(ARCHIVE), FILE.into()], QUICK)
            .await?;
        let text = String::from_utf8(out.stdout)
            .map_err(|_| Error::integrity(format!("{} has no passphrase", small.url)))?;
        Ok(Secret::new(text.trim_end_matches('\n')))
    }

    /// The same repository, opened by a further key.
    pub async fn opened_by(&self, key: &Secret) -> Result<Repo> {
        let none = || {
            Error::forbidden(format!(
                "the Borg repository at {} cannot be opened with this key",
                self.url
            ))
            .with_code(WRONG_KEY)
        };
        let passphrase = self
            .passphrase_by(key)
            .await
            .map_err(|e| if e.kind == ErrorKind::NotFound { none() } else { e })?;
        Ok(Repo { passphrase, ..self.clone() })
    }

    /// As Borg writes it down for people: sealed with the passphrase, and all there is to do
    /// without the repository's own copy.
    pub async fn key_export(&self) -> Result<Secret> {
        let room = self.room().await?;
        let args = ["key", "export"]
            .map(String::from)
            .into_iter()
            .chain([self.url.clone(), format!("../{EXPORT}")]);
        let out = self.borg.exec(self.call(&room, args.collect(), QUICK)).await?;
        judge("key export", &self.url, &out)?;
        room.read(EXPORT).map(Secret::new)
    }

    /// Makes these keys open it too, the passphrase itself aside.
    pub async fn add(&self, keys: &RepositoryKeys, there: &[BorgArchive]) -> Result<()> {
        for key in all(keys).filter(|key| **key != self.passphrase) {
            let mark = self.mark(key);
            if there.iter().any(|archive| archive.name == mark) {
                continue;
            }
            self.beside_for(key).hold(&self.passphrase).await?;
            // Of the empty directory it runs in: only the name matters.
            self.run(
                &["create", "--files-cache=disabled"],
                &[self.archive(&mark), ".".into()],
                QUICK,
            )
            .await?;
        }
        Ok(())
    }

    /// Takes every other key away.
    pub async fn keep_only(&self, keys: &RepositoryKeys) -> Result<()> {
        let there = self.archives().await?;
        self.add(keys, &there).await?;
        let wanted: Vec<String> = all(keys).map(|key| self.mark(key)).collect();
        let other = marks(&there).filter(|mark| !wanted.contains(mark));
        let other: Vec<String> = other.collect();
        if !other.is_empty() && upkeep::is_append_only(self).await? {
            return Err(upkeep::append_only(self, "recovery keys cannot be removed"));
        }
        for mark in &other {
            self.drop_small(mark).await?;
        }
        upkeep::drop_archives(self, &other).await
    }

    /// Before the repository itself is removed.
    pub async fn drop_keys(&self) -> Result<()> {
        let there = match self.archives().await {
            Err(e) if e.kind == ErrorKind::NotFound => return Ok(()),
            other => other?,
        };
        for mark in marks(&there) {
            self.drop_small(&mark).await?;
        }
        Ok(())
    }

    async fn drop_small(&self, mark: &str) -> Result<()> {
        let url = format!("{}.{mark}", self.url);
        match self.run(&["delete", "--force"], &[url], QUICK).await {
            Err(e) if e.kind == ErrorKind::NotFound => Ok(()),
            Err(e) if says_append_only(&e) => {
                Err(upkeep::append_only(self, "keys cannot be removed"))
            }
            done => done.map(drop),
        }
    }

    /// Writes the passphrase into a small repository and reads it again: a recovery key that was
    /// never tried is none.
    async fn hold(&self, passphrase: &Secret) -> Result<()> {
        match self.archives().await {
            Err(e) if e.kind == ErrorKind::NotFound => self.create().await?,
            // Left by an attempt that was interrupted.
            found => {
                let names: Vec<String> = found?.into_iter().map(|archive| archive.name).collect();
                upkeep::drop_archives(self, &names).await?;
            }
        }
        let room = self.room().await?;
        let args = ["create", "--read-special", "--files-cache=disabled"].map(String::from);
        let fifo = room.tree().join(FILE);
        pipe::make(&fifo, 0o600).map_err(|e| io_trouble("making", &fifo, &e))?;
        let (over, _guard) = to_its_end();
        let content = passphrase.clone();
        let args = args.into_iter().chain([self.archive(ARCHIVE), FILE.into()]).collect();
        let write = move |line: &pipe::PipeSession| {
            let mut out = Writer::open(&fifo, line).map_err(broken)?;
            out.write_all(format!("{}\n", content.reveal()).as_bytes()).map_err(broken)
        };
        self.beside(&room, args, (PoolLane::Ask, over), write).await?;
        let out = self
            .run(&["extract", "--stdout"], &[self.archive(ARCHIVE), FILE.into()], QUICK)
            .await?;
        match out.stdout == format!("{}\n", passphrase.reveal()).as_bytes() {
            true => Ok(()),
            false => Err(Error::integrity(format!(
                "{} returned different data than was written; check its disk",
                self.url
            ))),
        }
    }
}

fn all(keys: &RepositoryKeys) -> impl Iterator<Item = &Secret> {
    std::iter::once(&keys.own).chain(&keys.recovery)
}

fn marks(there: &[BorgArchive]) -> impl Iterator<Item = String> {
    there.iter().map(|archive| archive.name.clone()).filter(|name| name.starts_with(MARK))
}
