//! Finds installed engines, compares their versions, and builds the environment in which the
//! programs of an unpacked package find their libraries.

use crate::host_files;
use mainstay_drivers::{
    Result,
    engine::{InstalledEngine, Node},
    install::SELF_CONTAINED_MARKER,
    runtime::{Runtime, ToolCommand},
};
use mainstay_model::{Error, ErrorCode, backup::BackupMetadata};
use nix::unistd::User;
use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

/// Returns the numbers of a version, so that versions sort numerically: `9.6 < 15.2 < 15.18`.
pub fn version_key(version: &str) -> Vec<u32> {
    version
        .split('.')
        .map(|part| {
            part.chars().take_while(char::is_ascii_digit).collect::<String>().parse().unwrap_or(0)
        })
        .collect()
}

/// Returns the roots below which packages may be installed: `/`, and the `extra` directories with
/// unpacked packages.
pub fn package_roots(extra: &[PathBuf]) -> impl Iterator<Item = &Path> {
    std::iter::once(Path::new("/")).chain(extra.iter().map(PathBuf::as_path))
}

/// Sorts by version, newest first. Equal versions keep their order, as they may be different
/// builds.
pub fn newest_first(mut found: Vec<InstalledEngine>) -> Vec<InstalledEngine> {
    found.sort_by_key(|installed| std::cmp::Reverse(version_key(&installed.version)));
    found.dedup();
    found
}

/// Finds every `program` in `usr/bin`, `usr/local/bin` or `opt/<program>/bin`. Runs it with `args`,
/// and reads its version from the output with `parse_version`.
pub async fn discover_programs(
    runtime: &dyn Runtime,
    extra: &[PathBuf],
    (program, args): (&str, &[&str]),
    parse_version: fn(&str) -> Option<String>,
) -> Vec<InstalledEngine> {
    let mut found = vec![];
    let user = os_user(program).or_else(|| os_user("nobody"));
    let opt_dir = format!("opt/{program}/bin");
    let bin_dirs: Vec<_> = package_roots(extra)
        .flat_map(|root| ["usr/bin", "usr/local/bin", &opt_dir].map(|dir| root.join(dir)))
        .collect();
    for bin_dir in bin_dirs {
        if host_files::is_file(bin_dir.join(program)) {
            let output = runtime.exec(ToolCommand::new(bin_dir.join(program), args)).await;
            let version =
                output.ok().and_then(|out| parse_version(&String::from_utf8_lossy(&out.stdout)));
            found.extend(version.map(|version| InstalledEngine {
                version,
                bin_dir,
                user: user.clone(),
                env: BTreeMap::new(),
            }));
        }
    }
    newest_first(found)
}

/// Returns the version in the name of a file `<prefix><version>.jar` in `dir`.
pub fn jar_version(dir: &Path, prefix: &str) -> Option<String> {
    host_files::read_dir(dir).ok()?.flatten().find_map(|jar| {
        let version =
            jar.file_name().to_str()?.strip_prefix(prefix)?.strip_suffix(".jar")?.to_string();
        version.starts_with(|c: char| c.is_ascii_digit()).then_some(version)
    })
}

/// Fails if the backup is of a newer major or minor version than the node, because an older server
/// cannot read the files of a newer one.
pub fn require_backup_not_newer(node: &Node, metadata: &BackupMetadata) -> Result<()> {
    let backup_version = version_key(&metadata.engine_version);
    let installed_version = version_key(&node.installed.version);
    let major_minor = |v: &[u32]| [v.first().copied().unwrap_or(0), v.get(1).copied().unwrap_or(0)];
    if major_minor(&backup_version) <= major_minor(&installed_version) {
        return Ok(());
    }
    let message = format!(
        "the backup was made by {} {}, but {} is installed",
        metadata.engine, metadata.engine_version, node.installed.version
    );
    Err(Error::failed(
        ErrorCode::VersionTooOld,
        format!("{message}; install {} or later", metadata.engine_version),
    ))
}

/// Returns the name if this host has such a user.
pub fn os_user(name: &str) -> Option<String> {
    User::from_name(name).ok()?.map(|user| user.name)
}

/// Returns the directories with the shared libraries of an unpacked package
/// (`<root>/usr/lib/<triplet>`), as a value for `LD_LIBRARY_PATH`.
pub fn library_path(root: &Path) -> Option<String> {
    let lib = root.join("usr/lib");
    let mut dirs: Vec<PathBuf> = host_files::read_dir(&lib)
        .ok()?
        .flatten()
        .map(|entry| entry.path())
        .filter(|path| host_files::is_dir(path))
        .collect();
    dirs.retain(|path| {
        path.file_name().is_some_and(|name| name.to_string_lossy().contains("-linux-"))
    });
    dirs.sort();
    (!dirs.is_empty())
        .then(|| dirs.iter().map(|path| path.to_string_lossy()).collect::<Vec<_>>().join(":"))
}

/// Returns the environment in which the programs below `root` find their libraries. It is empty for
/// `/`, whose libraries the loader finds by itself.
pub fn package_environment(root: &Path) -> BTreeMap<String, String> {
    if root == Path::new("/") {
        return BTreeMap::new();
    }
    if is_self_contained(root) {
        return own_data_environment(root);
    }
    library_path(root).map(|path| ("LD_LIBRARY_PATH".to_string(), path)).into_iter().collect()
}

/// Whether `root` is a build of APT packages, whose programs find their own C library.
pub fn is_self_contained(root: &Path) -> bool {
    host_files::is_file(root.join(SELF_CONTAINED_MARKER))
}

/// Returns the variables with which the libraries of a self-contained build read their own data, and
/// not that of the host, which belongs to other versions.
fn own_data_environment(root: &Path) -> BTreeMap<String, String> {
    let libraries = if cfg!(target_arch = "aarch64") {
        "usr/lib/aarch64-linux-gnu"
    } else {
        "usr/lib/x86_64-linux-gnu"
    };
    let folders = [
        ("LOCPATH", "usr/lib/locale".into()),
        ("GCONV_PATH", format!("{libraries}/gconv")),
        ("OPENSSL_MODULES", format!("{libraries}/ossl-modules")),
        ("PROJ_DATA", "usr/share/proj".into()),
        ("GDAL_DATA", "usr/share/gdal".into()),
    ];
    let paths = folders.map(|(name, folder)| (name.to_string(), crate::arg(&root.join(folder))));
    paths.into_iter().chain([("OPENSSL_CONF".into(), "/dev/null".into())]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_sort_by_number() {
        let mut v = vec!["9.6.1", "15.18", "7.0.15", "15.2"];
        v.sort_by_key(|v| std::cmp::Reverse(version_key(v)));
        assert_eq!(v, ["15.18", "15.2", "9.6.1", "7.0.15"]);
    }
}
