//! Small files in which a migration keeps what it must undo or still do, across restarts of the
//! agent.
//!
//! The target database is *opened* when the migration ends and clients may connect to it. A
//! *further database* is one that a migration fills while the cluster serves its other databases.

use mainstay_drivers::{
    Result,
    engine::{Exposure, Node},
    files::unblocked,
};
use mainstay_engine_support::{private_file, remove_file};
use mainstay_model::Error;
use serde::{Serialize, de::DeserializeOwned};
use std::{io::ErrorKind, path::PathBuf};

#[derive(Debug, Clone, Copy)]
pub(super) enum Record {
    /// Exists if the migration has created its database.
    Created,
    /// Exists if the migration has found a further database empty and locked it. Only then may a
    /// failure empty that database.
    Claimed,
    /// The extensions that the database had before the migration.
    Extensions,
    /// The database's settings from before the migration.
    Settings,
    /// Its locale from before the migration.
    Locale,
    /// Its owners and privileges from before the migration.
    Rights,
    /// The statements that change privileges when the database is opened.
    Opening,
    /// The scheduled jobs that start when it is opened.
    Jobs,
    /// The role whose schema the cluster's user gets in its search paths when it is opened.
    FormerUser,
}

impl Record {
    /// Each database has its own files, so that an abandoned migration misleads no other. So has
    /// the isolated server on which a trial loads the definitions before the migration.
    fn path(self, node: &Node) -> PathBuf {
        let prefix = if node.exposure == Exposure::Served { "migration" } else { "trial" };
        let database = node.migration.database.iter().flat_map(|name| name.bytes());
        let suffix = database.map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().concat();
        node.paths.run.join(format!("{prefix}{suffix}.{self:?}").to_lowercase())
    }

    pub async fn read<T: DeserializeOwned>(self, node: &Node) -> Result<Option<T>> {
        match unblocked::read(self.path(node)).await {
            Err(e) if e.kind() == ErrorKind::NotFound => Ok(None),
            content => serde_json::from_slice(&content?).map(Some).map_err(Error::internal),
        }
    }

    pub async fn write<T: Serialize + Sync>(self, node: &Node, value: &T) -> Result<()> {
        let content = serde_json::to_string(value).map_err(Error::internal)?;
        node.put_files(vec![private_file(self.path(node), content)]).await
    }

    pub async fn remove(self, node: &Node) -> Result<()> {
        remove_file(&self.path(node)).await
    }

    pub async fn remove_all(node: &Node) -> Result<()> {
        use Record::*;
        for record in
            [Created, Claimed, Extensions, Settings, Locale, Rights, Opening, Jobs, FormerUser]
        {
            record.remove(node).await?;
        }
        Ok(())
    }
}
