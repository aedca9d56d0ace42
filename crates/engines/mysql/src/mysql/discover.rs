//! Recognises a MySQL installation: `mysqld` together with the clone plugin.

use crate::discover::Server;
use mainstay_engine_support::{host_files, version_key};
use std::path::{Path, PathBuf};

pub(super) const MYSQL: Server = Server {
    program: "mysqld",
    has_backup: |base| plugin_dir(base).is_some(),
    version: parse_version,
    oldest: [8, 4, 0],
};

pub(super) const CLONE_PLUGIN: &str = "mysql_clone.so";

/// Finds an installation's plugin directory, in the layouts of Debian, Red Hat and mysql.com.
pub(crate) fn plugin_dir(base: &Path) -> Option<PathBuf> {
    find_dir_with(CLONE_PLUGIN, base, ["lib/mysql/plugin", "lib64/mysql/plugin", "lib/plugin"])
}

/// Finds the directory with an installation's error messages and character sets.
pub(super) fn share_dir(base: &Path) -> Option<PathBuf> {
    find_dir_with("charsets", base, ["share/mysql", "share/mysql-8.4", "share"])
}

/// Returns the first of `dirs` below `base` that contains `name`.
fn find_dir_with(name: &str, base: &Path, dirs: [&str; 3]) -> Option<PathBuf> {
    dirs.iter().map(|dir| base.join(dir)).find(|dir| host_files::exists(dir.join(name)))
}

/// Turns `mysqld  Ver 9.7.4-2 for Linux on x86_64 ((Debian))` into `9.7.4`. Returns `None` for
/// MariaDB, which also has a `mysqld`.
fn parse_version(text: &str) -> Option<String> {
    let version = text.split(" Ver ").nth(1)?.trim_start();
    let end = version.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(version.len());
    let version = &version[..end];
    (!text.contains("MariaDB") && version_key(version).len() > 1).then(|| version.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_server_names_itself_and_its_version() {
        for (text, version) in [
            ("/x/mysqld  Ver 9.7.4-2 for Linux on x86_64 ((Debian))", Some("9.7.4")),
            ("mysqld  Ver 8.4.3 for Linux on x86_64 (MySQL Community Server - GPL)", Some("8.4.3")),
            (
                "mysqld  Ver 11.8.9-MariaDB-0+deb13u1 from Debian for debian-linux-gnu on x86_64",
                None,
            ),
            ("mysqld: not found", None),
        ] {
            assert_eq!(parse_version(text).as_deref(), version, "{text}");
        }
    }
}
