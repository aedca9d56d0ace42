//! Searches the package channel for builds that are in no catalogue: updates of known builds, and
//! the build that a backup lists.

use crate::{
    catalogue::{ARCH, Catalogue},
    conda,
    download::ChannelClient,
    installs::Installs,
    repodata::Repodata,
    solve::{self, unsupported_error},
};
use mainstay_drivers::progress::Progress;
use mainstay_model::{
    Error, ErrorCode, Result,
    build::Build,
    build_search::{BuildSearch, SearchOutcome},
};
use std::{sync::Arc, time::Duration};

const INDEX_TIMEOUT: Duration = Duration::from_secs(1800);
const MAX_LISTED_PACKAGES: usize = 500;

/// The channel of a catalogue. Its files pass through the cache of `installs`, and nothing stays
/// there.
pub struct Channel<'a> {
    catalogue: &'a Catalogue,
    installs: &'a Installs,
    source: ChannelClient<'a>,
}

impl<'a> Channel<'a> {
    pub fn new(
        catalogue: &'a Catalogue,
        installs: &'a Installs,
        progress: &'a Progress,
    ) -> Result<Channel<'a>> {
        Ok(Channel {
            catalogue,
            installs,
            source: ChannelClient::new(catalogue.mirror.as_ref(), progress)?,
        })
    }

    /// Searches for an update of each build. All must be for one architecture. With
    /// `checks_packages`, a build counts as found only after its new packages were downloaded and
    /// checked.
    pub async fn search(
        &self,
        builds: &[Build],
        checks_packages: bool,
    ) -> Result<Vec<BuildSearch>> {
        let repodata =
            match builds.iter().find(|build| self.catalogue.recipes.base_for(build).is_some()) {
                Some(build) => Some(Arc::new(self.download_index(&build.arch).await?)),
                None => None,
            };
        let mut searches = vec![];
        for old in builds {
            self.source.require_not_cancelled()?;
            self.source.progress.start_phase(&format!("searching for updates of {}", old.label()));
            let recipes = self.catalogue.recipes.clone();
            let current = old.clone();
            let repodata = repodata.clone();
            let solving = run_blocking(move || match (recipes.base_for(&current), repodata) {
                (Some(base), Some(repodata)) => solve::find_newest_build(&base, &repodata),
                _ => Ok((SearchOutcome::NotFromChannel, None)),
            });
            let (outcome, held_back) = solving.await.map_err(|e| self.channel_error(e))?;
            let mut search =
                BuildSearch { label: old.to_engine_build(false, 0).label(), outcome, held_back };
            if let Some(new) = search.newer_build().filter(|_| checks_packages).cloned() {
                match self.verify_new_packages(&new, old).await {
                    Ok(()) => {}
                    Err(e) if e.code == ErrorCode::Cancelled => return Err(e),
                    Err(e) => search.outcome = SearchOutcome::Failed { why: e.message },
                }
            }
            searches.push(search);
        }
        Ok(searches)
    }

    /// Returns the build with this ID, made of the packages at `paths`. Both come from a backup and
    /// are not trusted: the checksums come from the channel, and all else from a recipe.
    pub async fn resolve(&self, id: &str, paths: &[String]) -> Result<Build> {
        let recipes = self.catalogue.recipes.clone();
        let is_candidate = |build: &&Build| {
            build.arch == ARCH
                && paths.len() <= MAX_LISTED_PACKAGES
                && recipes
                    .base_for(build)
                    .is_some_and(|base| solve::is_plausible_update(&base, paths))
        };
        // Of the builds that fit, the one with the most extensions is the base.
        let Some(base_build) = self
            .catalogue
            .builds
            .iter()
            .filter(is_candidate)
            .max_by_key(|build| build.extensions.len())
            .cloned()
        else {
            return Err(unsupported_error(
                "its packages are not an update of any build that this version of Mainstay has for this processor",
            ));
        };
        let repodata = self.download_index(ARCH).await?;
        let paths = paths.to_vec();
        let solving = run_blocking(move || {
            let base = recipes
                .base_for(&base_build)
                .ok_or_else(|| Error::internal("the build has no recipe"))?;
            solve::build_from_listed_packages(&base, &paths, &repodata)
        });
        match solving.await? {
            build if build.id == id => Ok(build),
            _ => Err(Error::integrity(
                "the channel lists other checksums for its packages than they had when the backup was made",
            )),
        }
    }

    async fn download_index(&self, arch: &str) -> Result<Repodata> {
        self.source.progress.start_phase("downloading the channel's index");
        let download = tokio::time::timeout(
            INDEX_TIMEOUT,
            Repodata::download(&self.source, arch, self.installs),
        )
        .await;
        let timed_out =
            || Error::failed(ErrorCode::DownloadFailed, "the download took more than 30 minutes");
        download.unwrap_or_else(|_| Err(timed_out())).map_err(|e| self.channel_error(e))
    }

    /// Makes a channel error permanent, so that an operation ends instead of waiting for the
    /// channel.
    fn channel_error(&self, e: Error) -> Error {
        let e = match e.code {
            ErrorCode::DownloadFailed => Error::failed(ErrorCode::DownloadFailed, e.message),
            ErrorCode::Integrity => e,
            _ => return e,
        };
        e.context(format!("cannot read the channel at {}", self.source.origin())).with_hint(
            "check the network and the proxy variables of Mainstay, and its --engine-mirror",
        )
    }

    /// Downloads the packages that `old` does not have, and fails for a wrong checksum or an
    /// install script. The files are not kept.
    async fn verify_new_packages(&self, new: &Build, old: &Build) -> Result<()> {
        for package in new.files.iter().filter(|package| !old.files.contains(package)) {
            self.installs.require_space(&package.path, package.size)?;
            let file = self.source.receive(package, &self.installs.cache).await?;
            let wrong_checksum = || {
                Error::integrity(format!(
                    "{} does not have the checksum that the channel lists",
                    package.path
                ))
            };
            let file = file.into_file(&package.sha256).ok_or_else(wrong_checksum)?;
            if run_blocking(move || conda::has_install_script(file))
                .await
                .map_err(|e| e.context(&package.path))?
            {
                return Err(unsupported_error(format!(
                    "{} has an install script, which Mainstay does not run",
                    package.path
                )));
            }
        }
        Ok(())
    }
}

async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    tokio::task::spawn_blocking(work).await.map_err(Error::internal)?
}
