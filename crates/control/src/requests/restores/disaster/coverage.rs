//! Says what the storages have, or may have, besides the clusters of the recovered database.
//!
//! These *gaps* are found by the reconciliation, which compares the recovered database with the
//! storages.

use super::Options;
use crate::{
    plan::storages::location,
    requests::restores::reconcile::{
        findings::{Gaps, MissingCluster},
        repositories,
    },
};
use mainstay_model::{Error, Result, Time, error::sanitize};
use mainstay_store::{self as store, Store};

/// What a recovery leaves out, or may leave out.
#[derive(Default)]
pub struct Coverage {
    /// Clusters that Mainstay's own backup lacks. Each fails the recovery.
    pub missing: Vec<MissingCluster>,
    /// A sentence for each off-site storage that could not be listed. Each fails the recovery.
    pub unread: Vec<String>,
    /// What is rightly not recovered, a sentence each.
    pub notes: Vec<String>,
}

/// Reads the gaps that the reconciliation has recorded, without those that the user has accepted.
pub async fn load(database: &Store, options: &Options) -> Result<Coverage> {
    let conn = &mut *database.read().await?;
    let gaps = Gaps::load(conn).await?;
    let mut coverage = Coverage { missing: vec![], unread: vec![], notes: gaps.notes };
    for cluster in gaps.missing {
        if repositories::is_known(conn, &cluster.id).await? {
            continue;
        }
        match is_given_up(&cluster, options) {
            true => coverage.notes.push(given_up_note(&cluster)),
            false => coverage.missing.push(cluster),
        }
    }
    for row in store::storages::all(conn).await?.iter().filter(|row| location::is_offsite(row)) {
        let name = row.name.to_string();
        let unread = gaps.unread.iter().find(|gap| gap.storage == row.id && gap.cluster.is_none());
        if let Some(unread) = unread.filter(|_| !options.without_storages.contains(&name)) {
            coverage.unread.push(format!(
                "storage {name} could not be read, and may have newer clusters: {}. Repeat this \
                 command when it works, or add --without-storage {name} to `mainstay recover`",
                unread.why
            ));
        }
    }
    for cluster in store::clusters::in_bin(conn).await? {
        let name = &cluster.name;
        coverage.notes.push(format!("cluster {name} was deleted, and stays in the recycle bin"));
    }
    Ok(coverage)
}

fn is_given_up(cluster: &MissingCluster, options: &Options) -> bool {
    options.allows_loss(&cluster.id, &cluster.label())
}

fn given_up_note(cluster: &MissingCluster) -> String {
    format!("cluster {} is left out by your choice; {}", cluster.label(), cluster.advice())
}

/// Turns each missing cluster that the user has given up into a note, so that later runs and
/// recoveries do not fail for them.
pub(super) async fn remember_choices(database: &Store, options: &Options) -> Result<()> {
    let mut gaps = Gaps::load(&mut *database.read().await?).await?;
    let chosen = gaps.missing.extract_if(.., |cluster| is_given_up(cluster, options));
    gaps.notes.extend(chosen.map(|cluster| given_up_note(&cluster)));
    gaps.save(database).await
}

/// Fails if a name in `--allow-data-loss` stands for several clusters.
pub(super) async fn require_unambiguous_names(database: &Store, options: &Options) -> Result<()> {
    let clusters = store::clusters::all_alive(&mut *database.read().await?).await?;
    for name in &options.allow_data_loss {
        let named = clusters.iter().filter(|cluster| cluster.name.as_str() == name);
        let ids: Vec<&str> = named.map(|cluster| cluster.id.as_str()).collect();
        if ids.len() > 1 {
            let name = sanitize(name);
            let why = format!("several projects have a cluster {name}; use {}", ids.join(" or "));
            return Err(Error::invalid("allow_data_loss", why));
        }
    }
    Ok(())
}

/// When a cluster's backup or WAL last reached a storage.
pub async fn last_upload(database: &Store) -> Result<Option<Time>> {
    let conn = &mut *database.read().await?;
    let mut times = vec![];
    for cluster in store::clusters::all_alive(conn).await? {
        let backup = store::backups::last_good(conn, &cluster.id).await?;
        times.extend(backup.map(|backup| backup.data_as_of()));
        times.extend(store::wal::parts(conn, &cluster.id).await?.iter().map(|part| part.stored_at));
    }
    Ok(times.into_iter().max())
}
