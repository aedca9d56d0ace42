//! Keeps the old default collations after an upgrade. MariaDB 11.5 changed the defaults of the
//! Unicode character sets, so a table created after an upgrade could not be joined with an older
//! one. The old defaults apply while the data directory has a marker file.

use crate::{connect::admin, parameters::Line};
use mainstay_drivers::{Result, engine::Node, files, runtime::FileSpec, upgrade::compare_versions};
use std::path::PathBuf;

const CHANGED_IN: &str = "11.5";

/// `mariadb-backup` copies files of this kind from the folder of a database, so backups and new
/// nodes have the mark too.
fn mark(node: &Node) -> PathBuf {
    node.paths.data.join("mysql/mainstay-old-collations.opt")
}

/// Marks the data of `new` if its version has other defaults than that of `old`.
pub(super) async fn keep(old: &Node, new: &Node) -> Result<()> {
    let is_older = |node: &Node| compare_versions(&node.installed.version, CHANGED_IN).is_lt();
    if !is_older(old) || is_older(new) {
        return Ok(());
    }
    let content = format!(
        "The default collations are those of MariaDB {} while this file exists.\n",
        old.installed.version
    )
    .into_bytes();
    new.put_files(vec![FileSpec { path: mark(new), content, mode: 0o600 }]).await
}

pub(super) fn line(node: &Node) -> Option<Line> {
    files::is_file(mark(node)).then(|| ("character_set_collations", "\"\"".into()))
}

/// One of several primaries may have got its data, and the mark, only after it had read its
/// configuration.
pub(super) async fn started(node: &Node) -> Result<()> {
    if node.plan.peers.is_none() || !files::is_file(mark(node)) {
        return Ok(());
    }
    let old = "SET GLOBAL character_set_collations = '', collation_server = utf8mb4_general_ci";
    admin(node).await?.run("keeping its default collations", old).await
}
