//! Renders the store's rows and the state of the fakes as text that can be compared between runs.
//! IDs become numbers in the order of their creation; times, address blocks, passwords and the rows
//! that clients wrote are left out.

use super::{World, clients::is_client_row};
use mainstay_model::{
    BackupId, Result,
    backup::{Backup, BackupStatus},
    restore::RestoreStatus,
};
use mainstay_store::{self as store, Paging, backups::BackupFilter, restores::RestoreFilter};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write,
};

/// The rows of the store that tests compare and check.
pub(super) struct Rows {
    pub clusters: Vec<mainstay_model::cluster::Cluster>,
    pub nodes: Vec<mainstay_model::node::Node>,
    pub backups: Vec<Backup>,
    pub restores: Vec<mainstay_model::restore::Restore>,
    /// The owner and the number of each reserved address.
    pub addresses: Vec<(String, i64)>,
    /// The parts of all WAL archives, including those that wait to be deleted.
    pub log_parts: Vec<BackupId>,
}

impl World {
    pub(super) async fn all_rows(&self) -> Result<Rows> {
        let store = self.store();
        let mut conn = store.read().await?;
        let paging = Paging::new(Some(500), None)?;
        let mut clusters = vec![];
        let mut nodes = vec![];
        for project in store::projects::list(&mut conn).await? {
            clusters
                .extend(store::clusters::list(&mut conn, &project.id, true, &paging).await?.items);
        }
        for cluster in &clusters {
            nodes.extend(store::nodes::of_cluster(&mut conn, &cluster.id).await?);
        }
        let mut backups =
            store::backups::list(&mut conn, &BackupFilter::default(), &paging).await?.items;
        backups.reverse();
        let mut restores =
            store::restores::list(&mut conn, &RestoreFilter::default(), &paging).await?.items;
        restores.reverse();
        let addresses = store::addresses::all(&mut conn).await?;
        let mut log_parts = vec![];
        for cluster in &clusters {
            log_parts
                .extend(store::wal::parts(&mut conn, &cluster.id).await?.into_iter().map(|p| p.id));
            let archives = store::wal::archive_state(&mut conn, &cluster.id)
                .await?
                .into_iter()
                .flat_map(|a| a.storages.into_values());
            log_parts.extend(archives.flat_map(|p| p.garbage).map(|g| g.part));
        }
        Ok(Rows { clusters, nodes, backups, restores, addresses, log_parts })
    }

    /// Returns all backups in the store, oldest first.
    pub async fn backups(&self) -> Result<Vec<Backup>> {
        Ok(self.all_rows().await?.backups)
    }

    /// Renders the world without the rows and snapshots of the `excluded` backups. Failed backups
    /// and restores are left out too: an undo keeps their rows, which [`World::violations`]
    /// checks.
    pub async fn snapshot(&self, excluded: &BTreeSet<BackupId>) -> Result<String> {
        let rows = self.all_rows().await?;
        // An operation that was undone may have archived more WAL, so the parts that the store
        // knows are excluded too. A part that it does not know still shows.
        let excluded: &BTreeSet<BackupId> =
            &excluded.iter().chain(&rows.log_parts).cloned().collect();
        let mut text = String::new();
        // Writing to a string does not fail.
        let _ = write_rows(&mut text, &rows, excluded);
        let _ = self.write_fakes(&mut text, excluded);
        // The first three numbers of the nodes' IPv4 addresses can differ between runs.
        let block = rows
            .nodes
            .iter()
            .find_map(|n| n.address.host.rsplit_once('.'))
            .map(|(block, _)| format!("{block}."));
        if let Some(block) = block {
            text = text.replace(&block, "block.");
        }
        Ok(number_ids(&text))
    }

    fn write_fakes(&self, text: &mut String, excluded: &BTreeSet<BackupId>) -> std::fmt::Result {
        let snapshot = self.fakes.snapshot();
        for (id, state) in &snapshot.processes {
            writeln!(text, "process {id} {state}")?;
        }
        for (path, summary) in &snapshot.databases {
            writeln!(text, "database {path} {}", without_client_rows(summary))?;
        }
        let sockets = snapshot.directories.iter().filter(|d| d.starts_with("s/")).count();
        // A step that is repeated may fetch one more segment into a WAL buffer. The buffer's own
        // directory is shown.
        let is_segment = |path: &str| {
            path.strip_prefix("data/logs/").is_some_and(|inside| inside.contains('/'))
                || path.contains("/wal-spool/")
        };
        // The saved rows of a change are a cache, which outlasts a failure but not a restart.
        let is_shown = |path: &&String| {
            !path.starts_with("s/") && !is_segment(path) && !path.contains("/changed-rows-")
        };
        for path in snapshot.directories.iter().filter(is_shown) {
            writeln!(text, "path {path}")?;
        }
        writeln!(text, "{sockets} socket directories")?;
        for (address, backups) in &snapshot.repositories {
            let mut shown: Vec<_> = backups
                .iter()
                .filter(|b| BackupId::parse(b).is_none_or(|b| !excluded.contains(&b)))
                .collect();
            shown.sort();
            // A repository that has only excluded backups is left out too.
            if shown.is_empty() && !backups.is_empty() {
                continue;
            }
            writeln!(text, "repository {address} {shown:?}")?;
        }
        for (cluster, route) in &snapshot.routes {
            writeln!(text, "route {cluster} {route}")?;
        }
        Ok(())
    }
}

fn write_rows(text: &mut String, rows: &Rows, excluded: &BTreeSet<BackupId>) -> std::fmt::Result {
    for cluster in &rows.clusters {
        write!(
            text,
            "cluster {} {} {} {} {:?} {:?} {:?} ({:?})",
            cluster.id,
            cluster.name,
            cluster.engine,
            cluster.version,
            cluster.mode,
            cluster.desired_state,
            cluster.phase,
            cluster.phase_reason
        )?;
        write!(
            text,
            " primary {:?} at {} and {:?}",
            cluster.primary, cluster.read_write, cluster.read_only
        )?;
        write!(text, " requires TLS {}", cluster.setup.require_tls)?;
        writeln!(
            text,
            " settings {:?} list {:?} deleted {} log {}",
            cluster.settings,
            cluster.allow_list,
            cluster.deleted_at.is_some(),
            cluster.pitr.is_some()
        )?;
    }
    for node in &rows.nodes {
        writeln!(
            text,
            "node {} {} of {} at {} {:?}",
            node.id, node.name, node.cluster, node.address, node.phase
        )?;
    }
    for backup in rows
        .backups
        .iter()
        .filter(|backup| backup.status != BackupStatus::Failed && !excluded.contains(&backup.id))
    {
        let checks: BTreeSet<_> = backup.checks.iter().map(|c| (&c.name, c.ok)).collect();
        write!(
            text,
            "backup {} of {} {:?} {:?} {:?} {checks:?} error {:?}",
            backup.id,
            backup.cluster,
            backup.kind,
            backup.status,
            backup.verification,
            backup.error
        )?;
        write!(
            text,
            " finished {} drill {:?} pinned {}",
            backup.finished_at.is_some(),
            backup.restore_test.as_ref().map(|d| d.ok),
            backup.pinned
        )?;
        let copies = backup.copies.iter().map(|c| {
            (&c.storage_name, c.status, c.snapshot.is_some(), c.verified_at.is_some(), &c.error)
        });
        writeln!(text, " copies {:?}", copies.collect::<Vec<_>>())?;
    }
    for restore in rows.restores.iter().filter(|restore| restore.status != RestoreStatus::Failed) {
        write!(
            text,
            "restore {} of {} to {} {:?} error {:?}",
            restore.id, restore.backup, restore.target, restore.status, restore.error
        )?;
        let safety = restore.safety_backup.is_some();
        writeln!(
            text,
            " aside {:?} on {:?} until {} safety {safety}",
            restore.previous_label,
            restore.previous_node,
            restore.previous_until.is_some()
        )?;
    }
    for (owner, number) in &rows.addresses {
        writeln!(text, "address {number} of {owner}")?;
    }
    Ok(())
}

/// Removes the rows of the simulated clients from the summary of a database.
fn without_client_rows(summary: &str) -> String {
    let Some((before, rows)) = summary.rsplit_once("rows ") else { return summary.into() };
    let all_rows: Vec<String> = serde_json::from_str(rows).unwrap_or_default();
    let own: Vec<_> = all_rows.into_iter().filter(|r| !is_client_row(r)).collect();
    format!("{before}rows {own:?}")
}

/// Replaces each ID by its prefix and its rank among the IDs with that prefix.
fn number_ids(text: &str) -> String {
    let mut known: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for (at, _) in ids(text) {
        known.entry(&text[at..at + 2]).or_default().insert(&text[at..at + ID_LENGTH]);
    }
    let mut out = String::new();
    let mut from = 0;
    for (at, id) in ids(text) {
        let rank = known[&id[..2]].iter().position(|k| *k == id).unwrap_or_default();
        out.push_str(&text[from..at]);
        out.push_str(&format!("{}{}", &id[..2], rank + 1));
        from = at + ID_LENGTH;
    }
    out.push_str(&text[from..]);
    out
}

/// An ID has two letters, an underscore and 26 characters.
const ID_LENGTH: usize = 29;

/// Returns the offset and the text of each ID.
fn ids(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let bytes = text.as_bytes();
    let is_id = |w: &[u8]| {
        w[..2].iter().all(u8::is_ascii_lowercase)
            && w[2] == b'_'
            && w[3..].iter().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit())
    };
    let matches = bytes.windows(ID_LENGTH).enumerate().filter(move |(_, w)| is_id(w));
    matches.map(|(at, _)| (at, &text[at..at + ID_LENGTH]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_model::NodeId;

    #[test]
    fn ids_are_told_apart_by_their_age() {
        let a = NodeId::new();
        let b = NodeId::new();
        let text = format!("<{b}> and {a}.previous-{b}");
        assert_eq!(number_ids(&text), "<nd2> and nd1.previous-nd2");
    }

    #[test]
    fn clients_rows_are_left_out() {
        assert_eq!(
            without_client_rows(r#"primary, rows ["a", "w12", "w", "b"]"#),
            r#"primary, rows ["a", "w", "b"]"#
        );
    }
}
