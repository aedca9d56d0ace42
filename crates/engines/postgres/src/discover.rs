//! Finds the PostgreSQL versions on this machine: packages in Debian's layout, whether installed or
//! only unpacked, and Mainstay's builds.

use crate::edition::{is_build, library_path};
use mainstay_drivers::{
    engine::InstalledEngine,
    runtime::{Runtime, ToolCommand},
};
use mainstay_engine_support::{
    host_files, newest_first, os_user, package_environment, package_roots, version_key,
};
use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

const OLDEST_MAJOR: u32 = 15;

/// Lists the installed versions, newest first. With an `extension`, it lists only those that have
/// it.
pub(super) async fn discover(
    runtime: &dyn Runtime,
    extra: &[PathBuf],
    extension: Option<&str>,
) -> Vec<InstalledEngine> {
    let mut found = vec![];
    for root in package_roots(extra) {
        let env = package_environment(root);
        for bin_dir in bin_dirs(root)
            .into_iter()
            .filter(|dir| extension.is_none_or(|name| host_files::is_file(library_path(dir, name))))
        {
            let Some(version) = read_version(runtime, &bin_dir, &env).await else { continue };
            found.push(InstalledEngine {
                version,
                bin_dir,
                user: os_user("postgres").or_else(|| os_user("nobody")),
                env: env.clone(),
            });
        }
    }
    found.retain(|installed| {
        version_key(&installed.version).first().is_some_and(|major| *major >= OLDEST_MAJOR)
    });
    newest_first(found)
}

/// Whether the machine has a supported version, judging by directory names alone.
pub fn is_installed(extra: &[PathBuf]) -> bool {
    let major = |bin_dir: &Path| bin_dir.parent()?.file_name()?.to_str()?.parse::<u32>().ok();
    package_roots(extra)
        .flat_map(bin_dirs)
        .any(|dir| is_build(&dir) || major(&dir) >= Some(OLDEST_MAJOR))
}

fn bin_dirs(root: &Path) -> Vec<PathBuf> {
    let packages = host_files::read_dir(root.join("usr/lib/postgresql"))
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.path().join("bin"));
    let build = Some(root.join("usr/bin")).filter(|dir| is_build(dir));
    let mut dirs: Vec<_> =
        packages.chain(build).filter(|bin| host_files::is_file(bin.join("postgres"))).collect();
    dirs.sort();
    dirs
}

/// Runs `postgres --version`, as the name of the directory may be wrong.
async fn read_version(
    runtime: &dyn Runtime,
    bin_dir: &Path,
    env: &BTreeMap<String, String>,
) -> Option<String> {
    let command = ToolCommand {
        env: env.clone(),
        ..ToolCommand::new(bin_dir.join("postgres"), ["--version"])
    };
    let out = runtime.exec(command).await.ok().filter(|out| out.status == 0)?;
    parse_version(&String::from_utf8_lossy(&out.stdout))
}

/// Extracts `15.18` from `postgres (PostgreSQL) 15.18 (Debian 15.18-0+deb12u1)`.
fn parse_version(text: &str) -> Option<String> {
    let word = text.split("(PostgreSQL)").nth(1)?.split_whitespace().next()?;
    word.starts_with(|c: char| c.is_ascii_digit()).then(|| word.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_server_names_its_version() {
        assert_eq!(
            parse_version("postgres (PostgreSQL) 15.18 (Debian 15.18-0+deb12u1)\n").as_deref(),
            Some("15.18")
        );
        assert_eq!(parse_version("postgres (PostgreSQL) 17.2\n").as_deref(), Some("17.2"));
        assert_eq!(parse_version("bash: no such file"), None);
    }
}
