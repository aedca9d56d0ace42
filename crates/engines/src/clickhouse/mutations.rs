//! Keeps unfinished mutations out of backups, and finds those that a backup has anyway.
//!
//! `ALTER UPDATE` and `ALTER DELETE` return at once, and then rewrite one part after another.
//! `BACKUP` stores the commands that some part still lacks, but `RESTORE` discards them. They
//! cannot be run again either, because that would change the other parts twice.

use super::api::query_rows;
use mainstay_drivers::{Result, engine::Node, files::unblocked, progress::Progress, wait::Wait};
use mainstay_engine_support::migrating::cancellable;
use mainstay_model::{backup::Check, error::sanitize};
use percent_encoding::percent_decode_str;
use std::{collections::BTreeSet, path::Path, time::Duration};

/// A table may be mutated all the time, and a marked backup is better than none.
const MAX_WAIT: Duration = Duration::from_secs(5 * 60);
const MAX_NAMED: usize = 5;
/// Counts the tables whose mutations advance. One that fails also holds up the later ones of its
/// table.
const RUNNING_QUERY: &str = "SELECT count() FROM (SELECT 1 FROM system.mutations WHERE NOT is_done \
    GROUP BY database, table HAVING max(latest_fail_reason) = '')";

/// Waits for a limited time until no mutation runs.
pub(super) async fn wait_for_running(node: &Node, progress: &Progress) -> Result<()> {
    if !has_running(node).await? {
        return Ok(());
    }
    let waiting = async {
        let mut wait = Wait::new(MAX_WAIT, Duration::from_millis(500));
        while wait.tick().await && has_running(node).await? {}
        Ok(())
    };
    cancellable(progress, "waiting for mutations to finish", waiting).await?;
    progress.start_phase("copying the tables");
    Ok(())
}

async fn has_running(node: &Node) -> Result<bool> {
    Ok(query_rows(node, "looking for mutations", RUNNING_QUERY).await?.concat() != ["0"])
}

/// Names the tables that have unfinished mutations in the backup in this directory. Returns `None`
/// if there are none.
pub(super) async fn unfinished_tables(backup_dir: &Path) -> Result<Option<String>> {
    let manifest = unblocked::read(backup_dir.join(".backup")).await?;
    Ok(parse_manifest(&String::from_utf8_lossy(&manifest)))
}

/// Reads the names of the backup's files. The directory itself may lack some, because files with
/// equal content are stored once.
fn parse_manifest(manifest: &str) -> Option<String> {
    let mut tables = BTreeSet::new();
    for (path, _) in manifest.split("<name>").filter_map(|rest| rest.split_once("</name>")) {
        let parts: Vec<&str> = path.split('/').collect();
        if let ["data", database, table, "mutations", _] = parts[..] {
            // The server percent-encodes names for paths.
            let name = format!("{database}.{table}");
            tables.insert(sanitize(&percent_decode_str(&name).decode_utf8_lossy()));
        }
    }
    let named: Vec<&str> = tables.iter().take(MAX_NAMED).map(String::as_str).collect();
    match tables.len() - named.len() {
        _ if named.is_empty() => None,
        0 => Some(named.join(", ")),
        more => Some(format!("{} and {more} more", named.join(", "))),
    }
}

/// Returns the failed check of a restore whose `tables` have unfinished mutations. Its name ends
/// with `_counts`, so that a user can accept the difference.
pub(super) fn failed_check(tables: &str) -> Check {
    let detail = format!(
        "mutations of {tables} were unfinished during the backup, and a restore does not continue \
         them, so some rows are not updated or deleted; for a complete backup, let the mutations \
         in system.mutations finish, or end those that fail with KILL MUTATION"
    );
    Check::new("mutation_counts", false, detail)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn manifest(paths: &[&str]) -> String {
        let files = paths.iter().map(|path| format!("<file><name>{path}</name></file>"));
        format!("<config><contents>{}</contents></config>", Vec::from_iter(files).concat())
    }

    #[test]
    fn only_stored_commands_count_as_unfinished_mutations() {
        let finished = ["metadata/shop/mutations.sql", "data/shop/mutations/all_1_1_0_2/count.txt"];
        assert_eq!(parse_manifest(&manifest(&finished)), None);
        let unfinished = [
            "data/shop/orders/mutations/0000000006.txt",
            "data/shop/orders/mutations/0000000007.txt",
            "data/shop/a%20log/mutations/0000000002.txt",
        ];
        let tables = parse_manifest(&manifest(&unfinished)).unwrap();
        assert_eq!(tables, "shop.a log, shop.orders");
        let check = failed_check(&tables);
        assert!(check.failed() && check.compares_counts(), "{check:?}");
    }
}
