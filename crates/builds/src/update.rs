//! Searches the conda channel and the APT repositories for builds that are in no catalogue: updates
//! of known builds, and the build that a backup lists.

use crate::{
    apt::{
        recipe::{changed_packages, is_replaced_by},
        resolver::Resolver,
    },
    catalogue::Catalogue,
    channel_client::{ChannelClient, run_blocking},
    conda,
    entry::{ARCH, unsupported_error},
    installs::Installs,
    repodata::Repodata,
    solve,
};
use mainstay_drivers::progress::Progress;
use mainstay_model::{
    Error, ErrorCode, Result, Time,
    build::{Build, DebRelease},
    build_search::{BuildSearch, SearchOutcome},
    error::sanitize,
    text::pluralize,
};
use std::{cmp::Ordering, sync::Arc, time::Duration};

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
    /// `checks_packages`, a build of conda packages counts as found only after its new packages were
    /// downloaded and checked, and the indexes of a build of APT packages are kept.
    pub async fn search(
        &self,
        builds: &[Build],
        checks_packages: bool,
        now: Time,
    ) -> Result<Vec<BuildSearch>> {
        let repodata =
            match builds.iter().find(|build| self.catalogue.recipes.base_for(build).is_some()) {
                Some(build) => Some(self.download_index(&build.arch).await.map(Arc::new)),
                None => None,
            };
        // If some builds come from APT repositories, a failure ends only the search for its own
        // build. A conda channel that is down then does not hide the updates of the others.
        let has_repositories = builds.iter().any(|build| build.apt.is_some());
        let progress = self.source.progress;
        let mut resolver =
            Resolver::new(&self.catalogue.repositories, self.installs, progress, now);
        let mut searches = vec![];
        for old in builds {
            self.source.require_not_cancelled()?;
            progress.start_phase(&format!("searching for updates of {}", old.label()));
            let found = match &repodata {
                _ if old.apt.is_some() => {
                    search_repositories(&mut resolver, old, checks_packages).await
                }
                Some(repodata) if self.catalogue.recipes.base_for(old).is_some() => {
                    match repodata.clone() {
                        Ok(repodata) => self.search_channel(old, repodata, checks_packages).await,
                        Err(e) => Err(e),
                    }
                }
                _ => Ok((SearchOutcome::NotFromChannel, None)),
            };
            let (outcome, held_back) = match found {
                Err(e) if e.code == ErrorCode::Cancelled || !has_repositories => return Err(e),
                Err(e) => (SearchOutcome::Failed { why: e.message }, None),
                Ok(found) => found,
            };
            searches.push(BuildSearch {
                label: old.to_engine_build(false, 0).label(),
                outcome,
                held_back,
            });
        }
        Ok(searches)
    }

    async fn search_channel(
        &self,
        old: &Build,
        repodata: Arc<Repodata>,
        checks_packages: bool,
    ) -> Result<(SearchOutcome, Option<String>)> {
        let recipes = self.catalogue.recipes.clone();
        let current = old.clone();
        let solving = run_blocking(move || match recipes.base_for(&current) {
            Some(base) => solve::find_newest_build(&base, &repodata),
            None => Ok((SearchOutcome::NotFromChannel, None)),
        });
        let (outcome, held_back) = solving.await.map_err(|e| self.channel_error(e))?;
        let verified = match &outcome {
            SearchOutcome::Found { build, .. } if checks_packages => {
                self.verify_new_packages(build, old).await
            }
            _ => Ok(()),
        };
        match verified {
            Ok(()) => Ok((outcome, held_back)),
            Err(e) if e.code == ErrorCode::Cancelled => Err(e),
            Err(e) => Ok((SearchOutcome::Failed { why: e.message }, held_back)),
        }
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

/// Returns the result of the search, and a note about packages that were not taken.
async fn search_repositories(
    resolver: &mut Resolver<'_>,
    old: &Build,
    keeps_indexes: bool,
) -> Result<(SearchOutcome, Option<String>)> {
    let new = resolver.newest(old).await?;
    let describe =
        |(release, _): (&DebRelease, _)| sanitize(&format!("{} {}", release.name, release.version));
    let changes = || changed_packages(old, &new);
    if let Some(older) = changes().find(|(_, order)| *order == Some(Ordering::Less)) {
        let note = format!("its repositories have only the older {}", describe(older));
        return Ok((SearchOutcome::Current, Some(note)));
    }
    if !old.is_unresolved() && !is_replaced_by(old, &new) {
        return Ok((SearchOutcome::Current, None));
    }
    if keeps_indexes {
        resolver.keep(&new)?;
    }
    let changes = match old.is_unresolved() {
        true => vec![pluralize(new.files.len(), "package")],
        false => changes().map(describe).collect(),
    };
    Ok((SearchOutcome::Found { build: Box::new(new), changes }, None))
}
