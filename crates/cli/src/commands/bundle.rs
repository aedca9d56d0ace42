//! `mainstay engine bundle` and `engine install --into`, which download in this process and need no
//! server.

use super::builds::{engine_specs, warn_of_vulnerabilities};
use crate::{
    args::{
        Common,
        engine::{BuildSourceArgs, Bundle, ExtensionArgs, Install},
    },
    catalogue::load_catalogue,
    exit::{Exit, Failure, Outcome},
    output::{self, note},
    progress::byte_bar,
};
use futures::future::LocalBoxFuture;
use mainstay_api_types::BuildOnHosts;
use mainstay_builds::{
    ARCH, Cache, Catalogue, Channel, Installs, Resolver, Unpacker, download, require_supported,
    unpack_to, write_bundle,
};
use mainstay_drivers::progress::Progress;
use mainstay_model::{
    Error, Time,
    amount::approximate_size,
    build::{self, Build, EngineBuild},
};
use std::{io::BufWriter, os::unix::fs::PermissionsExt, path::Path, time::Duration};
use tempfile::TempDir;

const BAR_INTERVAL: Duration = Duration::from_millis(100);

/// Runs `engine bundle`: downloads builds into one file.
pub fn bundle(common: &Common, args: Bundle) -> LocalBoxFuture<'_, Outcome> {
    Box::pin(download_to_file(common, args))
}

/// Runs `engine install --into`: downloads one build and unpacks it to `dir`.
pub fn unpack<'a>(
    common: &'a Common,
    args: &'a Install,
    dir: &'a Path,
) -> LocalBoxFuture<'a, Outcome> {
    Box::pin(download_to_dir(common, args, dir))
}

async fn download_to_file(common: &Common, args: Bundle) -> Outcome {
    let catalogue = load_catalogue(&args.source)?;
    let builds = choose_builds(&catalogue, &args.engines, &args.with, &args.arch).await?;
    let file = std::path::absolute(&args.file).map_err(Error::from)?;
    if file.is_dir() {
        return Err(Failure::usage(format!(
            "{} is a directory; name a file, such as engines.tar",
            file.display()
        )));
    }
    if file.exists() && !common.yes {
        return Err(Failure::new(
            Exit::Conflict,
            format!("{} exists; to replace it, repeat the command with --yes", file.display()),
        ));
    }
    let mut builds = if args.update { find_newest(&catalogue, builds).await? } else { builds };
    if !common.dry_run {
        let (scratch, cache) = fetch(&catalogue, &mut builds, &file).await?;
        let partial = scratch.path().join("bundle");
        let write = || {
            write_bundle(&builds, &cache, BufWriter::new(std::fs::File::create(&partial)?))?;
            std::fs::File::open(&partial)?.sync_all()?;
            Ok(std::fs::rename(&partial, &file)?)
        };
        write().map_err(|e: Error| e.context(file.display()))?;
        note(format!(
            "next, on the other machine: mainstay engine install --from {}",
            args.file.display()
        ));
    }
    show(common, &catalogue, &builds)
}

async fn download_to_dir(common: &Common, args: &Install, dir: &Path) -> Outcome {
    let catalogue = load_catalogue(&BuildSourceArgs::from_environment().map_err(Failure::usage)?)?;
    let mut builds = choose_builds(&catalogue, &args.engines, &args.with, ARCH).await?;
    let dir = std::path::absolute(dir).map_err(Error::from)?;
    let [build] = builds.as_slice() else { return Err(Failure::usage("--into takes one engine")) };
    if dir.symlink_metadata().is_ok()
        && !std::fs::read_dir(&dir).is_ok_and(|mut entries| entries.next().is_none())
    {
        return Err(Failure::usage(format!(
            "{} exists and is not an empty directory",
            dir.display()
        )));
    }
    require_supported(build, &dir)?;
    if !common.dry_run {
        let (scratch, cache) = fetch(&catalogue, &mut builds, &dir).await?;
        let driver = mainstay_runtimes::all().into_iter().next();
        let runtime =
            driver.map(|driver| (driver.open)(scratch.path().join("instances"))).transpose()?;
        let unpacker = Unpacker { archive: None, runtime: runtime.as_deref() };
        tokio::task::block_in_place(|| {
            unpack_to(&builds[0], unpacker, &cache, &dir, &Progress::default())
        })?;
        note(format!(
            "to use it: mainstay up --engine-dir {}; the directory must not be moved",
            dir.display()
        ));
    }
    show(common, &catalogue, &builds)
}

fn now() -> Time {
    Time::from_micros(jiff::Timestamp::now().as_microsecond())
}

/// Replaces each build with its successor in the channel, if it has one.
async fn find_newest(catalogue: &Catalogue, builds: Vec<Build>) -> Outcome<Vec<Build>> {
    // An unresolved build gets the newest packages anyway.
    let (unresolved, builds): (Vec<Build>, Vec<Build>) =
        builds.into_iter().partition(Build::is_unresolved);
    let scratch = tempfile::tempdir().map_err(Error::from)?;
    let installs = Installs::open(scratch.path().into());
    let progress = Progress::default();
    note("searching the channel for newer builds");
    let checks_packages = true;
    let searches = Channel::new(catalogue, &installs, &progress)?
        .search(&builds, checks_packages, now())
        .await?;
    if let Some(failed) = searches.iter().find(|search| search.is_failed()) {
        return Err(Failure::new(Exit::Failed, failed.describe()));
    }
    searches.iter().for_each(|search| note(search.describe()));
    Ok(searches
        .iter()
        .zip(builds)
        .map(|(search, build)| search.newer_build().cloned().unwrap_or(build))
        .chain(unresolved)
        .collect())
}

/// Converts a build to the API's form, as not installed and with all its files to download.
fn to_engine_build(catalogue: &Catalogue, build: &Build) -> EngineBuild {
    catalogue.entry(build, &[], false, build.files.iter().map(|file| file.size).sum())
}

/// Returns the catalogue's best build for each engine on the command line, for this processor. A
/// source that is unreachable, out of date or not fixed is passed over.
async fn choose_builds(
    catalogue: &Catalogue,
    engines: &[Vec<String>],
    with: &ExtensionArgs,
    arch: &str,
) -> Outcome<Vec<Build>> {
    let builds = || catalogue.builds.iter().filter(|build| build.arch == arch);
    let known = || Vec::from_iter(builds().map(|build| to_engine_build(catalogue, build)));
    let scratch = tempfile::tempdir().map_err(Error::from)?;
    let installs = Installs::open(scratch.path().into());
    let progress = Progress::default();
    let mut resolver = Resolver::new(&catalogue.repositories, &installs, &progress, now());
    let mut chosen = vec![];
    for spec in engine_specs(engines, with, &known()) {
        // A probe asks the build's repositories what they offer now, which can make another build
        // the best. So the choice is repeated until the best build has been probed.
        let mut probed = vec![];
        let mut best = build::choose_build(&spec, &known())?.id;
        while let Some(build) = builds().find(|build| build.id == best && !probed.contains(&best)) {
            catalogue.probe(build, &mut resolver).await?;
            probed.push(best);
            best = build::choose_build(&spec, &known())?.id;
        }
        chosen.push(best);
    }
    let entries = known();
    warn_of_vulnerabilities(entries.iter().filter(|build| chosen.contains(&build.id)));
    Ok(builds().filter(|build| chosen.contains(&build.id)).cloned().collect())
}

/// Resolves the builds, and downloads them into a directory beside `target`, which is deleted when
/// it is dropped.
async fn fetch(
    catalogue: &Catalogue,
    builds: &mut [Build],
    target: &Path,
) -> Outcome<(TempDir, Cache)> {
    let parent = target.parent().unwrap_or(Path::new("/"));
    if !parent.is_dir() {
        return Err(Failure::usage(format!("the directory {} does not exist", parent.display())));
    }
    let scratch = tempfile::Builder::new()
        .prefix(".mainstay-")
        .permissions(PermissionsExt::from_mode(0o700))
        .tempdir_in(parent);
    let scratch = scratch.map_err(|e| {
        Failure::usage(format!("cannot write to {}: {}", parent.display(), e.kind()))
    })?;
    let installs = Installs::open(scratch.path().join("engines"));
    let cache = installs.cache.clone();
    let interrupted = || Failure::new(Exit::Interrupted, "interrupted; nothing was written");
    let resolving = Progress::default();
    let mut resolver = Resolver::new(&catalogue.repositories, &installs, &resolving, now());
    for build in builds {
        if build.is_unresolved() {
            note(format!("choosing the newest packages of {}", build.title));
            *build = tokio::select! {
                newest = resolver.newest(build) => newest?,
                _ = tokio::signal::ctrl_c() => return Err(interrupted()),
            };
            resolver.keep(build)?;
        }
        note(format!(
            "downloading {} ({})",
            to_engine_build(catalogue, build).label(),
            approximate_size(cache.missing_bytes(build))
        ));
        let progress = Progress::default();
        let bar = byte_bar(Some(cache.missing_bytes(build)));
        let update_bar = async {
            loop {
                tokio::time::sleep(BAR_INTERVAL).await;
                bar.iter().for_each(|bar| bar.set_position(progress.sample().done));
            }
        };
        tokio::select! {
            done = download(build, &cache, catalogue, &progress) => done?,
            _ = tokio::signal::ctrl_c() => return Err(interrupted()),
            () = update_bar => {}
        }
    }
    Ok((scratch, cache))
}

fn show(common: &Common, catalogue: &Catalogue, builds: &[Build]) -> Outcome {
    let rows: Vec<BuildOnHosts> = builds
        .iter()
        .map(|build| BuildOnHosts::new(to_engine_build(catalogue, build), vec![], vec![]))
        .collect();
    output::show(&rows, common.output.unwrap_or_default()).map(|()| Exit::Done)
}
