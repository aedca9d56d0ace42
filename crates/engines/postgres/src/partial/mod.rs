//! Restores one table or database from its own files and the catalogues.
//!
//! The files are chosen by a [`guess`] from catalogues that are not yet consistent. The result does
//! not depend on that guess: the *omitted* relations, which were not fetched from the backup, have
//! no file once the [`placeholders`] are gone, and the recovered server reports which files are
//! [`needed`].

mod guess;
pub(crate) mod heap;
mod needed;
mod placeholders;
mod relation;

use crate::{
    Postgres,
    capture::manifest,
    config::{auto_conf_path, read_auto_conf},
    connect::cluster_database,
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::Node,
    files::unblocked,
    partial::{OmittedFiles, PartialRestores, RestoreSubset},
};
use mainstay_engine_support::{chown_to_node_user, private_file, version_key};
use mainstay_model::{Error, backup::BackupMetadata};
use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
};

#[async_trait]
impl PartialRestores for Postgres {
    async fn choose_files(
        &self,
        node: &Node,
        metadata: &BackupMetadata,
        subset: &RestoreSubset,
        omitted: &OmittedFiles,
    ) -> Result<BTreeSet<PathBuf>> {
        let database = database(node, subset);
        // The cluster's own database gets its present name only after recovery.
        let former_name =
            metadata.names.get("database").filter(|_| database == cluster_database(node));
        let mut chosen = BTreeSet::new();
        for table in subset.parts() {
            let wanted = guess::PartialTarget {
                database: former_name.map_or(database, String::as_str).into(),
                table: table.map(String::from),
                is_only_read: subset.is_only_read,
                major: version_key(&node.installed.version).first().copied().unwrap_or_default(),
            };
            let files = on_files(node, omitted, move |data, omitted| {
                guess::next_files(data, &wanted, omitted)
            });
            chosen.extend(files.await?);
        }
        Ok(chosen)
    }

    async fn remove_from_manifest(&self, node: &Node, omitted: &OmittedFiles) -> Result<()> {
        let path = node.paths.data.join("backup_manifest");
        let original = unblocked::read(&path).await?;
        let reduced =
            manifest::without_files(&original, |file| omitted.contains_key(Path::new(file)));
        let reduced = reduced
            .ok_or_else(|| Error::integrity("the backup's list of files is not readable"))?;
        node.put_files(vec![private_file(path, reduced)]).await
    }

    async fn add_placeholders(&self, node: &Node, omitted: &OmittedFiles) -> Result<()> {
        on_files(node, omitted, placeholders::add).await?;
        // The agent syncs the recovered files with one call, and begins again after a crash. The end
        // of the restore removes this.
        let settings =
            read_auto_conf(&node.paths.data).await? + "fsync = off\nfull_page_writes = off\n";
        node.put_files(vec![private_file(auto_conf_path(&node.paths.data), settings)]).await?;
        chown_to_node_user(node, &node.paths.data).await
    }

    async fn remove_placeholders(&self, node: &Node, omitted: &OmittedFiles) -> Result<()> {
        on_files(node, omitted, placeholders::remove).await
    }

    async fn missing_files(
        &self,
        node: &Node,
        subset: &RestoreSubset,
        omitted: &OmittedFiles,
    ) -> Result<BTreeSet<PathBuf>> {
        let mut missing = BTreeSet::new();
        for table in subset.parts() {
            missing
                .extend(needed::missing_files(node, database(node, subset), table, omitted).await?);
        }
        Ok(missing)
    }
}

fn database<'a>(node: &'a Node, subset: &'a RestoreSubset) -> &'a str {
    subset.database.as_deref().unwrap_or(cluster_database(node))
}

/// Runs blocking `work` on the data directory.
async fn on_files<T: Send + 'static>(
    node: &Node,
    omitted: &OmittedFiles,
    work: impl FnOnce(&Path, &OmittedFiles) -> Result<T> + Send + 'static,
) -> Result<T> {
    let data = node.paths.data.clone();
    let omitted = omitted.clone();
    tokio::task::spawn_blocking(move || work(&data, &omitted)).await.map_err(Error::internal)?
}
