//! Finds Java for the engines that do not bundle it.

use mainstay_engine_support::{host_files, package_roots, version_key};
use std::path::{Path, PathBuf};

const MIN_MAJOR_VERSION: u32 = 17;

/// Lists the directories with a recent enough `java`, the system's directory first.
pub(crate) fn bin_dirs(extra: &[PathBuf]) -> Vec<PathBuf> {
    let is_usable = |dir: &PathBuf| {
        host_files::is_file(dir.join("java"))
            && major_version(&dir.join("java")).is_none_or(|major| major >= MIN_MAJOR_VERSION)
    };
    package_roots(extra).map(|root| root.join("usr/bin")).filter(is_usable).collect()
}

/// Returns the name of Java's build if Java still has to be installed.
pub(crate) fn missing_builds(extra: &[PathBuf]) -> Vec<&'static str> {
    if bin_dirs(extra).is_empty() { vec!["java"] } else { vec![] }
}

/// Reads the major version from the installation's `release` file. Java 8 is 1.8 there.
fn major_version(java: &Path) -> Option<u32> {
    let release = host_files::read_to_string(
        host_files::canonicalize(java).ok()?.ancestors().nth(2)?.join("release"),
    )
    .ok()?;
    let version = release.lines().find_map(|line| line.strip_prefix("JAVA_VERSION="))?;
    version_key(version.trim_matches('"')).first().copied()
}

#[cfg(test)]
mod tests {
    #[test]
    fn an_old_java_is_passed_over() {
        for (version, is_usable) in
            [("1.8.0_412", false), ("11.0.23", false), ("21.0.10-internal", true)]
        {
            let root = tempfile::tempdir().unwrap();
            let bin_dir = root.path().join("usr/bin");
            std::fs::create_dir_all(&bin_dir).unwrap();
            std::fs::write(bin_dir.join("java"), "").unwrap();
            std::fs::write(
                root.path().join("usr/release"),
                format!("IMPLEMENTOR=\"x\"\nJAVA_VERSION=\"{version}\"\n"),
            )
            .unwrap();
            assert_eq!(
                super::bin_dirs(&[root.path().into()]).contains(&bin_dir),
                is_usable,
                "{version}"
            );
        }
    }
}
