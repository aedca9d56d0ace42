//! Downloads and verifies the indexes of repositories, and chooses a recipe's newest packages.

use super::{
    index::PackageList,
    release::Release,
    repositories::{Repositories, Repository},
    solve::choose_packages,
};
use crate::{
    channel_client::{ChannelClient, REPOSITORY_HINT, run_blocking},
    installs::Installs,
};
use mainstay_drivers::progress::Progress;
use mainstay_model::{
    Error, ErrorCode, ErrorKind, Result, Time,
    build::{Build, Package, SignedIndex},
};
use sha2::{Digest, Sha256};
use std::{
    collections::BTreeMap,
    fs::File,
    io::{Seek, SeekFrom},
    sync::Arc,
    time::Duration,
};

const MAX_RELEASE_BYTES: usize = 16 << 20;
/// The signed index has some 100 kB. A firewall that drops packets must not delay the next source
/// for long.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(20);

/// Resolves builds. Each repository is read once, and nothing stays on the disk before
/// [`Resolver::keep`].
pub struct Resolver<'a> {
    repositories: &'a Repositories,
    installs: &'a Installs,
    progress: &'a Progress,
    now: Time,
    /// By the repository's name and the architecture.
    loaded: BTreeMap<(String, String), Result<Arc<LoadedIndex>>>,
}

struct LoadedIndex {
    signed: SignedIndex,
    release: Vec<u8>,
    packages: File,
    list: PackageList,
}

impl<'a> Resolver<'a> {
    pub fn new(
        repositories: &'a Repositories,
        installs: &'a Installs,
        progress: &'a Progress,
        now: Time,
    ) -> Resolver<'a> {
        Resolver { repositories, installs, progress, now, loaded: BTreeMap::new() }
    }

    /// Returns the build that the recipe of `build` gives now.
    pub async fn newest(&mut self, build: &Build) -> Result<Build> {
        let recipe = self.repositories.recipe_of(build)?;
        let mut indexes = vec![];
        for repository in self.repositories.used_by(recipe)? {
            let key = (repository.name.clone(), build.arch.clone());
            if !self.loaded.contains_key(&key) {
                let loaded = self.load(repository, &build.arch).await;
                self.loaded.insert(key.clone(), loaded.map(Arc::new));
            }
            indexes.push(self.loaded[&key].clone()?);
        }
        let lists: Vec<&PackageList> = indexes.iter().map(|index| &index.list).collect();
        let signed = indexes.iter().map(|index| index.signed.clone()).collect();
        recipe.assemble(&build.arch, choose_packages(recipe, &lists)?, signed)
    }

    /// Lists the names of the repositories that could not be read.
    pub(crate) fn failed_repositories(&self) -> impl Iterator<Item = &String> {
        self.loaded.iter().filter(|(_, index)| index.is_err()).map(|((name, _), _)| name)
    }

    /// Saves the entry and the indexes of a build that [`Resolver::newest`] has returned. They prove
    /// later where its packages come from, when the repository has other indexes.
    pub fn keep(&self, build: &Build) -> Result<()> {
        let cache = &self.installs.cache;
        let is_complete = |known: &Build| known.id == build.id && cache.has_indexes(known);
        if cache.entries().iter().any(is_complete) {
            return Ok(());
        }
        let loaded = self.loaded.values().flatten();
        for index in loaded.filter(|index| build.indexes().contains(&index.signed)) {
            cache.put(&index.signed.release, index.release.as_slice())?;
            let mut packages = &index.packages;
            packages.seek(SeekFrom::Start(0))?;
            cache.put(&index.signed.packages, packages)?;
        }
        cache.save_entry(build)
    }

    async fn load(&self, repository: &Repository, arch: &str) -> Result<LoadedIndex> {
        self.progress.start_phase(&format!("reading the repository {}", repository.name));
        let explain = |e: Error, place: String| match e.code {
            ErrorCode::Cancelled | ErrorCode::NoSpace => e,
            // An operation then ends instead of waiting for the repository.
            _ => Error { kind: if e.is_transient() { ErrorKind::Failed } else { e.kind }, ..e }
                .context(format!("cannot use the repository {}{place}", repository.name))
                .with_hint(REPOSITORY_HINT),
        };
        let urls = repository.urls().map_err(|e| explain(e, String::new()))?;
        let client = ChannelClient::at(urls, self.progress)?;
        let loaded = self.download(&client, repository, arch).await;
        loaded.map_err(|e| explain(e, format!(" at {}", client.origin())))
    }

    async fn download(
        &self,
        client: &ChannelClient<'_>,
        repository: &Repository,
        arch: &str,
    ) -> Result<LoadedIndex> {
        let folder = format!("dists/{}", repository.suite);
        let path = format!("{folder}/InRelease");
        let receiving = client.receive_small(&path, MAX_RELEASE_BYTES);
        let timed_out = |_| Error::failed(ErrorCode::DownloadFailed, "it did not answer in 20 s");
        let content =
            tokio::time::timeout(RELEASE_TIMEOUT, receiving).await.map_err(timed_out)??;
        let release = Release::verify(&content, &repository.keys, repository, arch)?;
        self.require_current(repository, &release)?;
        let mut file = self.download_list(client, &folder, &release).await?;
        file.seek(SeekFrom::Start(0))?;
        let name = repository.name.clone();
        let reader = file.try_clone()?;
        let list = run_blocking(move || PackageList::read(&name, reader)).await?;
        let sha256 = hex::encode(Sha256::digest(&content));
        let signed = SignedIndex {
            repository: repository.name.clone(),
            release: Package { path, size: content.len() as u64, sha256, deb: None },
            packages: release.packages,
        };
        Ok(LoadedIndex { signed, release: content, packages: file, list })
    }

    /// Refuses an index that could hide fixes: one that has expired, or is older than one that was
    /// seen before.
    fn require_current(&self, repository: &Repository, release: &Release) -> Result<()> {
        let valid_until = release.valid_until.filter(|_| repository.checks_expiry);
        if let Some(expiry) = valid_until.filter(|expiry| *expiry < self.now) {
            return Err(Error::integrity(format!(
                "its index expired at {expiry}, so the mirror is out of date or this machine's clock is wrong"
            )));
        }
        // The date is kept for each address, as an administrator may move to a mirror that is
        // behind. The address is hashed, as it may hold a password.
        let key = hex::encode(Sha256::digest(format!(
            "{} {}",
            repository.mirror.url(),
            repository.suite
        )));
        let mut dates = self.installs.cache.index_dates();
        match dates.insert(key, release.date) {
            Some(seen) if seen > release.date => Err(Error::integrity(format!(
                "its index is of {}, but it had one of {seen} before",
                release.date
            ))),
            Some(seen) if seen == release.date => Ok(()),
            _ => self.installs.cache.save_index_dates(&dates),
        }
    }

    /// Returns the verified list of packages, from the cache if a build has it.
    async fn download_list(
        &self,
        client: &ChannelClient<'_>,
        folder: &str,
        release: &Release,
    ) -> Result<File> {
        let Package { path, size, sha256, .. } = &release.packages;
        let cache = &self.installs.cache;
        if cache.is_intact(&release.packages) {
            return cache.open(sha256);
        }
        self.installs.create_dir()?;
        self.installs.require_space("the list of packages", size.saturating_mul(2))?;
        self.progress.set_total(*size);
        let parent = path.rsplit_once('/').map_or("", |(parent, _)| parent);
        let at =
            |path: String| Package { path: format!("{folder}/{path}"), ..release.packages.clone() };
        let mut received = None;
        if release.has_by_hash {
            received =
                client.receive(&at(format!("{parent}/by-hash/SHA256/{sha256}")), cache).await.ok();
        }
        let file = match received {
            Some(file) => file,
            None => client.receive(&at(path.clone()), cache).await?,
        };
        let wrong =
            || Error::integrity(format!("{path} does not have the checksum of the signed index"));
        file.into_file(sha256).ok_or_else(wrong)
    }
}
