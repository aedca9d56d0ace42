//! Files that bring builds to a machine without internet: bundles, and the archives of engines'
//! makers.
//!
//! A bundle is a tar file. The entries of its builds, which describe them in JSON, come first. Each
//! package and signed index follows under its SHA-256.

use crate::{
    apt::{repositories::Repositories, verify::verify_signed},
    cache::{Cache, for_each_chunk},
    entry::{self, ARCH},
    tree::{damaged_archive_error, decompressed, relative_path},
};
use mainstay_drivers::engine::EngineInfo;
use mainstay_model::{
    Error, ErrorCode, Result,
    build::{Build, Package},
    error::sanitize,
};
use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{Read, Write},
    path::Path,
};

pub const BUILD_LIST_FILE: &str = "builds.json";
const MAX_BUILD_LIST_BYTES: u64 = 16 << 20;

/// Writes a bundle of these builds. The cache must have all their packages.
pub fn write_bundle(builds: &[Build], cache: &Cache, writer: impl Write) -> Result<()> {
    let mut tar = tar::Builder::new(writer);
    let mut append = |name: &str, size: u64, content: &mut dyn Read| {
        let mut header = tar::Header::new_gnu();
        header.set_size(size);
        header.set_mode(0o644);
        tar.append_data(&mut header, name, content)
    };
    let entries = build_list(builds)?;
    append(BUILD_LIST_FILE, entries.len() as u64, &mut &entries[..])?;
    for (sha256, package) in packages(builds) {
        append(sha256, package.size, &mut cache.open(sha256)?)?;
    }
    Ok(tar.into_inner()?.flush()?)
}

/// Returns the content of [`BUILD_LIST_FILE`].
pub fn build_list(builds: &[Build]) -> Result<Vec<u8>> {
    serde_json::to_vec_pretty(builds).map_err(Error::internal)
}

fn packages(builds: &[Build]) -> BTreeMap<&str, &Package> {
    builds
        .iter()
        .flat_map(Build::bundled_files)
        .map(|package| (package.sha256.as_str(), package))
        .collect()
}

/// Imports the builds of a bundle or an archive into the cache. The first real entry tells which of
/// the two the file is. An archive is moved into the cache.
pub fn import(
    file: &Path,
    engines: &[EngineInfo],
    repositories: &Repositories,
    cache: &Cache,
) -> Result<Vec<Build>> {
    let mut tar = tar::Archive::new(decompressed(File::open(file)?)?);
    let mut entries = tar.entries().map_err(damaged_archive_error)?;
    let builds = loop {
        let first = entries
            .next()
            .and_then(|entry| entry.ok())
            .ok_or_else(|| unknown_format_error(engines))?;
        let path = relative_path(&first.path().map_err(damaged_archive_error)?)?;
        match path.iter().next().and_then(|top| top.to_str()) {
            // These entries are metadata of tar or of macOS, and are skipped.
            None | Some("pax_global_header") => {}
            Some(top) if top.starts_with("._") => {}
            Some(BUILD_LIST_FILE) => {
                let mut json = vec![];
                first
                    .take(MAX_BUILD_LIST_BYTES)
                    .read_to_end(&mut json)
                    .map_err(damaged_archive_error)?;
                break import_packages(entry::read(&json)?, entries, repositories, cache)?;
            }
            Some(folder) => break vec![import_archive(file, folder, engines, cache)?],
        }
    };
    builds.iter().try_for_each(|build| cache.save_entry(build)).map(|()| builds)
}

/// Copies the packages of the builds for this architecture from the bundle to the cache, and
/// returns these builds.
fn import_packages(
    mut builds: Vec<Build>,
    entries: tar::Entries<'_, impl Read>,
    repositories: &Repositories,
    cache: &Cache,
) -> Result<Vec<Build>> {
    let bundle_arch = builds.first().map_or("no".into(), |build| build.arch.clone());
    builds.retain(|build| build.arch == ARCH);
    if builds.is_empty() {
        return Err(Error::invalid(
            "from",
            format!("the bundle is for {bundle_arch} processors; make one with `--arch {ARCH}`"),
        ));
    }
    let mut wanted = packages(&builds);
    let scratch = cache.scratch_dir()?;
    for entry in entries {
        let entry = entry.map_err(damaged_archive_error)?;
        if let Some(package) = wanted.remove(&*String::from_utf8_lossy(&entry.path_bytes())) {
            let mut file = File::create(scratch.path().join(&package.sha256))?;
            for_each_chunk(entry, |chunk| file.write_all(chunk))?;
        }
    }
    adopt(&builds, scratch.path(), repositories, cache).map_err(|e| match e.code {
        ErrorCode::Integrity => Error::invalid(
            "from",
            format!("the bundle is damaged, incomplete or altered ({e}); get it again"),
        ),
        _ => e,
    })
}

/// Imports the build `id` from a folder of the cache that has the files of its bundle. If the build
/// is `known` to be signed, the bundle must be signed too.
pub fn import_unpacked(
    dir: &Path,
    id: &str,
    known: Option<&Build>,
    repositories: &Repositories,
    cache: &Cache,
) -> Result<()> {
    let json = fs::read(dir.join(BUILD_LIST_FILE)).unwrap_or_default();
    let builds = entry::read(&json).map_err(|e| Error::integrity(e.message))?;
    let needs_signature = known.is_some_and(|known| known.apt.is_some());
    match builds.as_slice() {
        [build] if build.id == id && (build.apt.is_some() || !needs_signature) => {
            adopt(&builds, dir, repositories, cache)?
                .iter()
                .try_for_each(|build| cache.save_entry(build))
        }
        _ => Err(Error::integrity("it has the packages of another build")),
    }
}

/// Verifies the checksums and signatures of the builds' files in `dir`, and only then moves them into
/// the cache. Returns the verified builds.
fn adopt(
    builds: &[Build],
    dir: &Path,
    repositories: &Repositories,
    cache: &Cache,
) -> Result<Vec<Build>> {
    let received = Cache::at(dir.into());
    let files = packages(builds);
    if let Some(file) = files.values().find(|file| !received.is_intact(file)) {
        let name = sanitize(&file.path);
        return Err(Error::integrity(format!("{name} is missing, or has a wrong checksum")));
    }
    let verify = |build: &Build| match build.apt {
        Some(_) => verify_signed(repositories, build, &received)
            .map_err(|e| e.context(sanitize(&build.label()))),
        None => Ok(build.clone()),
    };
    let verified = builds.iter().map(verify).collect::<Result<Vec<_>>>()?;
    for sha256 in files.keys() {
        fs::rename(dir.join(sha256), cache.dir().join(sha256))?;
    }
    Ok(verified)
}

/// Makes a build of an engine maker's archive. The name of its top `folder` tells the engine and
/// the version. The unpacked size is estimated as twice that of the file.
fn import_archive(
    file: &Path,
    folder: &str,
    engines: &[EngineInfo],
    cache: &Cache,
) -> Result<Build> {
    let recognise = |info: &EngineInfo| {
        let rest = folder.strip_prefix(info.archive?.folder)?;
        let version = rest
            .split(|c: char| !c.is_ascii_digit() && c != '.')
            .next()
            .filter(|version| version.contains('.'))?;
        Some((info.clone(), info.archive?, version.to_string()))
    };
    let (info, archive, version) =
        engines.iter().find_map(recognise).ok_or_else(|| unknown_format_error(engines))?;
    let package = cache.move_in(file, "archive")?;
    entry::validate(Build {
        id: String::new(),
        name: info.name.into(),
        title: info.title.into(),
        version,
        arch: ARCH.into(),
        extensions: vec![],
        license: String::new(),
        disk_bytes: package.size * 2,
        check: archive.check.iter().map(|word| word.to_string()).collect(),
        is_archive: true,
        apt: None,
        files: vec![package],
    })
}

fn unknown_format_error(engines: &[EngineInfo]) -> Error {
    let titles: Vec<&str> =
        engines.iter().filter(|info| info.archive.is_some()).map(|info| info.title).collect();
    let message = format!(
        "the file is neither a bundle of `mainstay engine bundle` nor the .tar.gz of a release of {}",
        titles.join(", ")
    );
    Error::invalid("from", message)
}
