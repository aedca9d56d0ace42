//! Finds the installed versions, in the usual package directories and in the same directories below
//! each folder with unpacked packages. A MariaDB without `mariadb-backup` is ignored, because it
//! can neither have replicas nor be backed up.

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

const BIN_DIRS: [&str; 4] = ["usr/sbin", "usr/local/sbin", "usr/bin", "usr/local/bin"];
const OS_USERS: [&str; 2] = ["mysql", "nobody"];

/// Describes how to recognise an installation of one vendor's server.
pub(super) struct Server {
    pub program: &'static str,
    /// Whether the installation's base directory has the tool or plugin that takes backups.
    pub has_backup: fn(&Path) -> bool,
    /// Parses the output of `--version`.
    pub version: fn(&str) -> Option<String>,
    /// The oldest supported version. Older installations are ignored.
    pub oldest: [u32; 3],
}

/// Versions before 10.11.8 are not supported, because their `mariadb-backup` blocks commits while
/// it copies the tables.
pub(super) const MARIADB: Server = Server {
    program: "mariadbd",
    has_backup: |base| host_files::is_file(base.join("bin/mariadb-backup")),
    version: parse_version,
    oldest: [10, 11, 8],
};

/// Returns the usable installations of `server`, newest first. `extra` are the folders with
/// unpacked packages.
pub(super) async fn discover(
    server: &Server,
    runtime: &dyn Runtime,
    extra: &[PathBuf],
) -> Vec<InstalledEngine> {
    let mut found = vec![];
    for root in package_roots(extra) {
        let env = package_environment(root);
        for bin_dir in BIN_DIRS.map(|dir| root.join(dir)) {
            let Some(version) = installed_version(server, runtime, &bin_dir, &env).await else {
                continue;
            };
            found.push(InstalledEngine {
                version,
                bin_dir,
                user: OS_USERS.iter().find_map(|name| os_user(name)),
                env: env.clone(),
            });
        }
    }
    found.retain(|installed| version_key(&installed.version) >= server.oldest.to_vec());
    newest_first(found)
}

/// Returns the version of the server in `bin_dir`, or `None` if there is no usable one.
async fn installed_version(
    server: &Server,
    runtime: &dyn Runtime,
    bin_dir: &Path,
    env: &BTreeMap<String, String>,
) -> Option<String> {
    let program = bin_dir.join(server.program);
    if !host_files::is_file(&program) || !(server.has_backup)(bin_dir.parent()?) {
        return None;
    }
    let command = ToolCommand {
        env: env.clone(),
        ..ToolCommand::new(program, ["--no-defaults", "--version"])
    };
    let out = runtime.exec(command).await.ok().filter(|out| out.status == 0)?;
    (server.version)(&String::from_utf8_lossy(&out.stdout))
}

/// Turns `mariadbd  Ver 11.8.9-MariaDB-0+deb13u1 from Debian for …` into `11.8.9`.
fn parse_version(text: &str) -> Option<String> {
    let (version, rest) = text.split(" Ver ").nth(1)?.trim_start().split_once('-')?;
    (rest.starts_with("MariaDB") && version.starts_with(|c: char| c.is_ascii_digit()))
        .then(|| version.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_server_names_itself_and_its_version() {
        let debian = "mariadbd  Ver 11.8.9-MariaDB-0+deb13u1 from Debian for debian-linux-gnu on x86_64 (-- text)";
        assert_eq!(parse_version(debian).as_deref(), Some("11.8.9"));
        assert_eq!(parse_version("mysqld  Ver 9.7.4-2 for Linux on x86_64 ((Debian))"), None);
        assert_eq!(parse_version("mariadbd: not found"), None);
    }
}
