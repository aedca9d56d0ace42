//! Finds the installed versions, in the usual package directories and in the same directories below
//! each folder with unpacked packages.

use crate::flavour::Flavour;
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

const BIN_DIRS: [&str; 2] = ["usr/bin", "usr/local/bin"];

pub(super) async fn discover(
    flavour: &Flavour,
    runtime: &dyn Runtime,
    extra: &[PathBuf],
) -> Vec<InstalledEngine> {
    let mut found = vec![];
    for root in package_roots(extra) {
        let env = package_environment(root);
        for bin_dir in BIN_DIRS.map(|dir| root.join(dir)) {
            let Some(version) = read_version(flavour, runtime, &bin_dir, &env).await else {
                continue;
            };
            let user = flavour.os_users.iter().find_map(|name| os_user(name));
            found.push(InstalledEngine { version, bin_dir, user, env: env.clone() });
        }
    }
    found.retain(|installed| version_key(&installed.version) >= flavour.oldest_version.to_vec());
    newest_first(found)
}

/// Runs the server with `--version`. The program's name is not enough: compatibility packages
/// install Valkey as `redis-server`.
async fn read_version(
    flavour: &Flavour,
    runtime: &dyn Runtime,
    bin_dir: &Path,
    env: &BTreeMap<String, String>,
) -> Option<String> {
    let program = bin_dir.join(format!("{}-server", flavour.name));
    if !host_files::is_file(&program) {
        return None;
    }
    let command = ToolCommand { env: env.clone(), ..ToolCommand::new(program, ["--version"]) };
    let output = runtime.exec(command).await.ok().filter(|output| output.status == 0)?;
    parse_version(flavour.title, &String::from_utf8_lossy(&output.stdout))
}

/// Returns `7.0.15` for `Redis server v=7.0.15 sha=00000000:0 …`, if the text starts with `title`.
fn parse_version(title: &str, text: &str) -> Option<String> {
    let word = text.strip_prefix(title)?.split("v=").nth(1)?.split_whitespace().next()?;
    word.starts_with(|c: char| c.is_ascii_digit()).then(|| word.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_server_names_itself_and_its_version() {
        assert_eq!(
            parse_version("Redis", "Redis server v=7.0.15 sha=0:0 malloc=x bits=64\n").as_deref(),
            Some("7.0.15")
        );
        assert_eq!(
            parse_version("Valkey", "Valkey server v=8.0.1 sha=0:0\n").as_deref(),
            Some("8.0.1")
        );
        assert_eq!(parse_version("Redis", "Valkey server v=8.0.1 sha=0:0\n"), None);
        assert_eq!(parse_version("Redis", "redis: not found"), None);
    }
}
