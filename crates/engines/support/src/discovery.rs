//! Finds installed engines, and compares their versions.

use crate::host_files;
use mainstay_drivers::{
    Result,
    engine::{InstalledEngine, Node},
    runtime::{Runtime, ToolCommand},
};
use mainstay_model::{Error, ErrorCode, backup::BackupMetadata};
use nix::unistd::User;
use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

/// Numbers of a version, so that `9.6 < 15.2 < 15.18` sorts as people mean it.
pub fn version_key(version: &str) -> Vec<u32> {
    version
        .split('.')
        .map(|part| {
            part.chars().take_while(char::is_ascii_digit).collect::<String>().parse().unwrap_or(0)
        })
        .collect()
}

/// Where packages may be: the system, and the folders into which one was unpacked.
pub fn roots(extra: &[PathBuf]) -> impl Iterator<Item = &Path> {
    std::iter::once(Path::new("/")).chain(extra.iter().map(PathBuf::as_path))
}

/// Equal versions stay in their order, as they may be different builds.
pub fn newest_first(mut found: Vec<InstalledEngine>) -> Vec<InstalledEngine> {
    found.sort_by_key(|installed| std::cmp::Reverse(version_key(&installed.version)));
    found.dedup();
    found
}

/// Every `program` in `usr/bin`, `usr/local/bin` or `opt/<program>/bin`, whose version `read` finds
/// in what it prints with `args`.
pub async fn programs(
    runtime: &dyn Runtime,
    extra: &[PathBuf],
    (program, args): (&str, &[&str]),
    read: fn(&str) -> Option<String>,
) -> Vec<InstalledEngine> {
    let mut found = vec![];
    let user = os_user(program).or_else(|| os_user("nobody"));
    let own = format!("opt/{program}/bin");
    let places: Vec<_> = roots(extra)
        .flat_map(|root| ["usr/bin", "usr/local/bin", &own].map(|place| root.join(place)))
        .collect();
    for bin_dir in places {
        if host_files::is_file(bin_dir.join(program)) {
            let asked = runtime.exec(ToolCommand::new(bin_dir.join(program), args)).await;
            let version = asked.ok().and_then(|out| read(&String::from_utf8_lossy(&out.stdout)));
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

/// The version in the name of a file in `dir` that is called `<prefix><version>.jar`.
pub fn jar_version(dir: &Path, prefix: &str) -> Option<String> {
    host_files::read_dir(dir).ok()?.flatten().find_map(|jar| {
        let version =
            jar.file_name().to_str()?.strip_prefix(prefix)?.strip_suffix(".jar")?.to_string();
        version.starts_with(|c: char| c.is_ascii_digit()).then_some(version)
    })
}

/// A file's format grows with the server's version: an older server cannot read a newer one's.
pub fn not_newer(node: &Node, facts: &BackupMetadata) -> Result<()> {
    let theirs = version_key(&facts.engine_version);
    let ours = version_key(&node.installed.version);
    let major_minor = |v: &[u32]| [v.first().copied().unwrap_or(0), v.get(1).copied().unwrap_or(0)];
    if major_minor(&theirs) <= major_minor(&ours) {
        return Ok(());
    }
    let sentence = format!(
        "the backup was made by {} {}, but {} is installed",
        facts.engine, facts.engine_version, node.installed.version
    );
    Err(Error::failed(
        ErrorCode::VersionTooOld,
        format!("{sentence}; install {} or later", facts.engine_version),
    ))
}

/// The name, if this host has such a user.
pub fn os_user(name: &str) -> Option<String> {
    User::from_name(name).ok()?.map(|user| user.name)
}

/// Where the shared libraries of an unpacked package lie (`<root>/usr/lib/<triplet>`), as
/// `LD_LIBRARY_PATH` wants it.
pub fn library_path(root: &Path) -> Option<String> {
    let lib = root.join("usr/lib");
    let mut dirs: Vec<PathBuf> = host_files::read_dir(&lib)
        .ok()?
        .flatten()
        .map(|e| e.path())
        .filter(|p| host_files::is_dir(p))
        .collect();
    dirs.retain(|p| p.file_name().is_some_and(|n| n.to_string_lossy().contains("-linux-")));
    dirs.sort();
    (!dirs.is_empty())
        .then(|| dirs.iter().map(|p| p.to_string_lossy()).collect::<Vec<_>>().join(":"))
}

/// What the programs below `root` need to find their libraries.
pub fn package_environment(root: &Path) -> BTreeMap<String, String> {
    library_path(root)
        .filter(|_| root != Path::new("/"))
        .map(|path| ("LD_LIBRARY_PATH".to_string(), path))
        .into_iter()
        .collect()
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
