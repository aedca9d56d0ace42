//! Installs, verifies and removes builds of engines. The first host downloads their packages, and
//! the other hosts get them from it.
//!
//! A build is a release of an engine or a library that Mainstay unpacks into its own directory,
//! independently of the machine's package manager. The channel is the server that has the packages
//! of builds, and the catalogue is the list of builds that comes with Mainstay.
//!
//! A recipe names packages in signed APT repositories. An unresolved build stands for the newest
//! packages of a recipe, which are not chosen yet.

use crate::{
    agent::{Agent, CallContext},
    backup::pipe::CHUNK_BYTES,
    host::files::blocking,
    peers::{remote_storage::next_chunk, storage_proxy::blocking_sender},
    text::clean,
};
use mainstay_builds::{ARCH, Unpacker, require_supported};
use mainstay_drivers::{
    engine::EngineInfo, install::VendorArchive, progress::Progress, runtime::ToolCommand,
};
use mainstay_model::{
    Error, ErrorCode, ErrorKind, Result,
    build::{self, Build, EngineBuild},
};
use mainstay_rpc::verbs::{
    CheckEngine, Done, ImportUpload, InstallBuild, ListBuilds, ListMissingBuilds, RemoveBuild,
    StoreUpload, VerifyBuild,
    peers::{ProvideBuild, SendPackage},
};
use std::{io::Read, time::Duration};

/// One lock for all builds, as they share packages.
pub(crate) const BUILDS_LOCK_KEY: &str = "builds";

/// What to do with a build that is installed already.
#[derive(Clone, Copy, PartialEq, Eq)]
enum IfInstalled {
    Keep,
    /// Installs the build again if its files have changed.
    Repair,
}

/// Calls the first host for a build, and shows that call's progress as this one's.
async fn request_build(
    first_host: &mainstay_rpc::AgentClient,
    request: &ProvideBuild,
    progress: &Progress,
) -> Result<Build> {
    // The call belongs to no operation, and so has no generation.
    let operation = "";
    let generation = 0;
    first_host.perform(operation, generation, request, |sample| progress.mirror(&sample)).await
}

impl Agent {
    /// Lists the builds for this architecture: the catalogue in its order, then those found in the
    /// channel, then those that were uploaded or came from another catalogue.
    fn known_builds(&self) -> Vec<Build> {
        let mut known = self.config.catalogue.builds.clone();
        let from_backups = self.builds_from_backups.lock().clone();
        for build in self
            .installs
            .cache
            .channel_builds()
            .into_iter()
            .chain(self.installs.cache.entries())
            .chain(from_backups)
        {
            if known.iter().all(|listed| listed.id != build.id) {
                known.push(build);
            }
        }
        known.retain(|build| build.arch == ARCH);
        self.config.catalogue.update_unresolved(&mut known);
        known
    }

    pub(crate) fn installed_builds(&self) -> Vec<Build> {
        self.known_builds()
            .into_iter()
            .filter(|build| !build.is_unresolved() && self.installs.is_installed(build))
            .collect()
    }

    /// Describes the builds that users can choose on this host.
    pub(crate) fn build_entries(&self) -> Vec<EngineBuild> {
        let known = self.known_builds();
        let needs_no_download = |build: &&Build| {
            !build.is_unresolved()
                && (self.installs.is_installed(build)
                    || self.installs.cache.missing(build).is_empty())
        };
        let recipe = |build: &Build| build.apt.as_ref().map(|source| source.recipe.clone());
        let resolved: Vec<String> =
            known.iter().filter(needs_no_download).filter_map(recipe).collect();
        // An unresolved build is offered only until this host has a build of its recipe.
        let is_offered = |build: &&Build| {
            !build.is_unresolved() || recipe(build).is_none_or(|id| !resolved.contains(&id))
        };
        known.iter().filter(is_offered).map(|build| self.build_entry(build, &known)).collect()
    }

    fn build_entry(&self, build: &Build, known: &[Build]) -> EngineBuild {
        self.config.catalogue.entry(
            build,
            known,
            self.installs.is_installed(build),
            self.installs.cache.missing_bytes(build),
        )
    }

    pub(crate) fn find_build(&self, id: &str) -> Result<Build> {
        self.known_builds().into_iter().find(|build| build.id == id).ok_or_else(|| {
            let hint = "install it with `mainstay engine install --from FILE`, or use the version of Mainstay that lists it";
            Error::not_found("build", id).with_hint(hint)
        })
    }

    /// Returns how to install a build that is a vendor's `.tar.gz`, or `None` for one that consists
    /// of packages.
    fn vendor_archive(&self, build: &Build) -> Result<Option<VendorArchive>> {
        match build.is_archive {
            true => self
                .engine(&build.name)?
                .info()
                .archive
                .map(Some)
                .ok_or_else(|| Error::not_found("archive of", &build.name)),
            false => Ok(None),
        }
    }

    pub(crate) async fn list_builds(
        &self,
        _: ListBuilds,
        _: &CallContext,
    ) -> Result<Vec<EngineBuild>> {
        Ok(self.build_entries())
    }

    /// Returns the names of the builds, such as Java, that must be installed before this one.
    pub(crate) async fn list_missing_builds(
        &self,
        verb: ListMissingBuilds,
        _: &CallContext,
    ) -> Result<Vec<String>> {
        let archive =
            self.vendor_archive(&self.look_up_build(&verb.id, &Progress::default()).await?)?;
        Ok(archive
            .map_or(vec![], |archive| (archive.missing_builds)(&self.engine_dirs()))
            .into_iter()
            .map(String::from)
            .collect())
    }

    /// Fails unless this version of the engine is installed, or its missing builds can be installed
    /// on this host.
    pub(crate) async fn check_engine(
        &self,
        verb: CheckEngine,
        context: &CallContext,
    ) -> Result<Done> {
        let missing = self.missing_builds(&verb.version);
        for id in &missing {
            require_supported(
                &self.look_up_build(id, &context.progress).await?,
                self.installs.dir(),
            )?;
        }
        if missing.is_empty() {
            self.installed_engine(self.engine(&verb.engine)?.as_ref(), &verb.version).await?;
        }
        Ok(Done {})
    }

    /// Lists the builds that `version` names and this host lacks, with dependencies before the
    /// engine.
    fn missing_builds<'a>(&self, version: &'a str) -> Vec<&'a str> {
        let mut ids = build::build_ids(version);
        if !ids.is_empty() {
            let installed = self.installed_builds();
            ids.retain(|id| installed.iter().all(|build| build.id != *id));
        }
        ids.into_iter().rev().collect()
    }

    /// Installs the builds that a node of this version needs and this host lacks. A failure says
    /// nothing about the node's data.
    pub(crate) async fn ensure_builds(&self, version: &str, progress: &Progress) -> Result<()> {
        for id in self.missing_builds(version) {
            self.ensure_build(id, IfInstalled::Keep, progress).await.map_err(|e| match e.code {
                ErrorCode::Cancelled | ErrorCode::NoSpace | ErrorCode::AgentUnreachable => e,
                _ => Error::conflict(ErrorCode::EngineNotInstalled, e.message),
            })?;
        }
        Ok(())
    }

    pub(crate) async fn install_build(
        &self,
        verb: InstallBuild,
        context: &CallContext,
    ) -> Result<u64> {
        self.ensure_build(&verb.id, IfInstalled::Repair, &context.progress).await
    }

    /// Installs the build if it is missing. Returns the number of changed files that were repaired.
    async fn ensure_build(
        &self,
        id: &str,
        if_installed: IfInstalled,
        progress: &Progress,
    ) -> Result<u64> {
        progress.start_phase("waiting for another install");
        let _lock = self.locks.acquire(BUILDS_LOCK_KEY, progress).await?;
        progress.start_phase("checking the engine");
        let build = self.look_up_build(id, progress).await?;
        let installs = self.installs.clone();
        let owned_build = build.clone();
        let is_installed = self.installs.is_installed(&build);
        let changed_files = if is_installed && if_installed == IfInstalled::Repair {
            blocking(move || installs.differences(&owned_build)).await?.len()
        } else {
            0
        };
        if is_installed && changed_files == 0 {
            return Ok(0);
        }
        let installed = self.install(&build, progress).await;
        self.engine_cache.invalidate();
        // The files of a failed install are deleted. An archive that can never work is also deleted
        // from the cache.
        if let Err(e) = &installed
            && !self.installs.is_installed(&build)
        {
            if e.code == ErrorCode::BuildDoesNotRun {
                self.config.catalogue.record_failure(&build, e);
            }
            let is_unusable = build.is_archive
                && (e.kind == ErrorKind::Invalid || e.code == ErrorCode::BuildDoesNotRun);
            let installs = self.installs.clone();
            blocking(move || {
                installs.discard(&build)?;
                if is_unusable { installs.cache.remove_build(&build) } else { Ok(()) }
            })
            .await?;
        }
        installed.map(|()| changed_files as u64)
    }

    /// Fetches and unpacks the build's packages, and marks the build as installed once it has
    /// proved to run. The caller holds the lock of the builds.
    async fn install(&self, build: &Build, progress: &Progress) -> Result<()> {
        if build.is_unresolved() {
            let message = format!("the packages of {} are not chosen yet", build.label());
            let hint = format!("run `mainstay engine install {}`", build.id);
            return Err(Error::conflict(ErrorCode::EngineNotInstalled, message).with_hint(hint));
        }
        let archive = self.vendor_archive(build)?;
        let dirs = self.engine_dirs();
        if let Some(missing @ [_, ..]) =
            archive.map(|archive| (archive.missing_builds)(&dirs)).as_deref()
        {
            let message = format!("{} needs {} on this host", build.label(), missing.join(" and "));
            let hint = format!("run `mainstay engine install {} --host HOST`", missing.join(" "));
            return Err(Error::conflict(ErrorCode::EngineNotInstalled, message).with_hint(hint));
        }
        let installs = self.installs.clone();
        let owned_build = build.clone();
        blocking(move || {
            installs
                .cache
                .drop_damaged(&owned_build)
                .and_then(|()| installs.prepare_install(&owned_build))
        })
        .await?;
        self.fetch_packages(build, progress).await?;
        let installs = self.installs.clone();
        let owned_build = build.clone();
        let unpack_progress = progress.clone();
        let runtime = self.config.runtime.clone();
        blocking(move || {
            let unpacker = Unpacker { archive: archive.as_ref(), runtime: Some(runtime.as_ref()) };
            installs.unpack(&owned_build, unpacker, &unpack_progress)
        })
        .await?;
        let home = self.installs.home(build);
        if let Some(prepare) =
            archive.and_then(|archive| (archive.prepare)(&home.join(archive.home), &dirs))
        {
            progress.start_phase(&format!("preparing {}", build.label()));
            self.run_build_tool(build, prepare).await?;
        }
        progress.start_phase(&format!("checking {}", build.label()));
        self.require_build_runs(build).await?;
        let installs = self.installs.clone();
        let owned_build = build.clone();
        blocking(move || installs.mark_installed(&owned_build)).await
    }

    /// Runs the build's check program with the rights of an engine, and checks that the engine
    /// discovers the build.
    async fn require_build_runs(&self, build: &Build) -> Result<()> {
        if let [program, args @ ..] = build.check.as_slice() {
            let user = self.config.engine_user.clone().or(Some("nobody".into()));
            if let Some(owner) = crate::host::owner::Owner::for_user(user.as_deref())? {
                owner.require_access(self.installs.dir())?;
            }
            let command = ToolCommand::new(self.installs.home(build).join(program), args);
            let env = [("PATH".to_string(), "/usr/bin:/bin".to_string())].into();
            self.run_build_tool(
                build,
                ToolCommand {
                    user,
                    env,
                    sandbox: self.sandbox(),
                    timeout: Duration::from_secs(60),
                    ..command
                },
            )
            .await?;
        }
        // A library has no engine that could discover it.
        let Ok(engine) = self.engine(&build.name) else { return Ok(()) };
        let mut builds = self.installed_builds();
        builds.push(build.clone());
        if self
            .discover_versions(engine.as_ref(), &builds)
            .await
            .iter()
            .any(|found| build::build_ids(&found.version).contains(&build.id.as_str()))
        {
            return Ok(());
        }
        let message = format!(
            "{} is too old, or is not a complete release; {}",
            build.label(),
            engine.info().install_hint
        );
        Err(Error::conflict(ErrorCode::BuildDoesNotRun, message))
    }

    /// Runs a program of the build. Any failure is reported as a build that does not run on this
    /// host.
    async fn run_build_tool(&self, build: &Build, command: ToolCommand) -> Result<()> {
        let program =
            command.program.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let reason = match self.config.runtime.exec(command).await {
            Ok(output) if output.status == 0 => return Ok(()),
            Ok(output) => {
                let printed =
                    format!("{}\n{}", String::from_utf8_lossy(&output.stdout), output.stderr);
                format!(
                    "{program} ended with {}: {}",
                    output.status,
                    printed.trim().lines().last().unwrap_or_default()
                )
            }
            Err(e) => e.message,
        };
        let message = format!("{} does not run on this host ({})", build.label(), clean(&reason));
        let hint = format!(
            "it must be a release for Linux on {ARCH}, and the libraries that it names must be installed"
        );
        Err(Error::conflict(ErrorCode::BuildDoesNotRun, message).with_hint(hint))
    }

    /// Finds a build, and asks the first host for one that is unknown here.
    async fn look_up_build(&self, id: &str, progress: &Progress) -> Result<Build> {
        match (self.find_build(id), self.first_host.get()) {
            (Err(_), Some(first_host)) => {
                let request = ProvideBuild { id: id.into(), install: false, unpacks_debs: true };
                request_build(first_host, &request, progress).await
            }
            (known, _) => known,
        }
    }

    /// Puts the build's missing packages into the cache, from the channel or from the first host.
    pub(crate) async fn fetch_packages(&self, build: &Build, progress: &Progress) -> Result<()> {
        let cache = &self.installs.cache;
        let Some(first_host) = self.first_host.get() else {
            return mainstay_builds::download(build, cache, &self.config.catalogue, progress).await;
        };
        if cache.missing(build).is_empty() {
            return Ok(());
        }
        let request = ProvideBuild { id: build.id.clone(), install: true, unpacks_debs: true };
        request_build(first_host, &request, progress).await?;
        progress.start_phase(&format!("copying {} from the first host", build.label()));
        progress.set_total(cache.missing_bytes(build));
        for package in cache.missing(build) {
            let mut chunks =
                first_host.call_streaming(&SendPackage { sha256: package.sha256.clone() }).await?;
            let mut file = cache.begin()?;
            while let Some(chunk) = next_chunk(&mut chunks, progress).await? {
                file.write(&chunk)?;
                progress.add(chunk.len() as u64);
            }
            file.finish(package)?;
        }
        Ok(())
    }

    /// Returns a build's description to another host. With `verb.install`, this host first makes
    /// sure that it has all packages, so that it can send them.
    pub(crate) async fn provide_build(
        &self,
        verb: ProvideBuild,
        context: &CallContext,
    ) -> Result<Build> {
        let build = self.find_build(&verb.id)?;
        if verb.install {
            self.ensure_build(&verb.id, IfInstalled::Keep, &context.progress).await?;
            // Packages may have been lost since the install.
            let _lock = self.locks.acquire(BUILDS_LOCK_KEY, &context.progress).await?;
            let cache = self.installs.cache.clone();
            let owned_build = build.clone();
            blocking(move || cache.drop_damaged(&owned_build)).await?;
            self.fetch_packages(&build, &context.progress).await?;
        }
        Ok(build)
    }

    /// Streams a package from the cache to another host.
    pub(crate) async fn send_package(
        &self,
        verb: SendPackage,
        context: &CallContext,
    ) -> Result<Done> {
        let mut file = self.installs.cache.open(&verb.sha256)?;
        let send = blocking_sender(&context.streams);
        blocking(move || {
            loop {
                let mut chunk = vec![];
                match file.by_ref().take(CHUNK_BYTES as u64).read_to_end(&mut chunk)? {
                    0 => return Ok(Done {}),
                    _ => send(chunk)?,
                }
            }
        })
        .await
    }

    /// Returns one sentence for each installed file that differs from what was unpacked.
    pub(crate) async fn verify_build(
        &self,
        verb: VerifyBuild,
        _: &CallContext,
    ) -> Result<Vec<String>> {
        let installs = self.installs.clone();
        let build = self.find_build(&verb.id)?;
        blocking(move || installs.differences(&build)).await
    }

    pub(crate) async fn remove_build(
        &self,
        verb: RemoveBuild,
        context: &CallContext,
    ) -> Result<Done> {
        let _lock = self.locks.acquire(BUILDS_LOCK_KEY, &context.progress).await?;
        let Ok(build) = self.find_build(&verb.id) else { return Ok(Done {}) };
        let node = self
            .registry
            .all()
            .into_iter()
            .find(|record| build::build_ids(&record.plan.version).contains(&build.id.as_str()));
        let etcd = self
            .runs_etcd_from(&self.installs.home(&build))
            .then(|| "failover between hosts".into());
        if let Some(user) = node.map(|record| format!("node {}", record.plan.name)).or(etcd) {
            return Err(Error::conflict(
                ErrorCode::BuildInUse,
                format!("{} cannot be removed: {user} runs with it", build.label()),
            ));
        }
        let installs = self.installs.clone();
        let removed = blocking(move || {
            installs.discard(&build).and_then(|()| installs.cache.remove_build(&build))
        })
        .await;
        self.engine_cache.invalidate();
        removed.map(|()| Done {})
    }

    /// Writes one part of an uploaded file. After an error, the whole upload is deleted.
    pub(crate) async fn store_upload(&self, verb: StoreUpload, _: &CallContext) -> Result<Done> {
        let file = self.installs.cache.upload_path(&verb.upload)?;
        let installs = self.installs.clone();
        blocking(move || {
            let space_check = installs.require_space("the upload", verb.data.len() as u64);
            let written = space_check
                .and_then(|()| crate::host::files::write_part(&file, verb.offset, &verb.data));
            written.inspect_err(|_| drop(std::fs::remove_file(&file))).map(|()| Done {})
        })
        .await
    }

    /// Moves the builds of a complete upload into the cache, and deletes the upload even if that
    /// fails.
    pub(crate) async fn import_upload(
        &self,
        verb: ImportUpload,
        context: &CallContext,
    ) -> Result<Vec<EngineBuild>> {
        let file = self.installs.cache.upload_path(&verb.upload)?;
        let cache = self.installs.cache.clone();
        if !file.exists() {
            return Err(Error::not_found("upload", &verb.upload));
        }
        let _lock = self.locks.acquire(BUILDS_LOCK_KEY, &context.progress).await?;
        let engines: Vec<EngineInfo> =
            self.config.engines.iter().map(|engine| engine.info()).collect();
        let repositories = self.config.catalogue.repositories.clone();
        let builds = blocking(move || {
            let builds = mainstay_builds::import(&file, &engines, &repositories, &cache);
            let _ = std::fs::remove_file(file);
            builds
        });
        let builds = builds.await?;
        let known = self.known_builds();
        Ok(builds.iter().map(|build| self.build_entry(build, &known)).collect())
    }
}
