//! Stores lock files, damage markers and the reserve file on an SFTP server.
//!
//! The reserve file holds space back. Deleting it makes room for a cleanup on a full disk.

use super::directory::{Sftp, disk_space, to_object};
use crate::backends::{
    MIN_FREE_FOR_RESERVE, Object, PutOutcome, RESERVE_NAME, SideFiles, reserve_content,
};
use bytes::Bytes;
use mainstay_model::Result;
use rustic_core::Id;

impl Sftp {
    fn side_path(&self, dir: &str, id: &Id) -> String {
        format!("{}/{dir}/{}", self.root, &*id.to_hex())
    }

    fn reserve_path(&self) -> String {
        format!("{}/{RESERVE_NAME}", self.root)
    }

    pub(super) async fn put_reserve(&self) -> Result<()> {
        let path = self.reserve_path();
        let has_space =
            disk_space(self).await?.is_some_and(|(free, _)| free >= MIN_FREE_FOR_RESERVE);
        match !has_space || self.stat(&path).await?.is_some() {
            true => Ok(()),
            false => self.put(&path, &[reserve_content()]).await.map(drop),
        }
    }

    pub(super) async fn delete_reserve(&self) -> Result<bool> {
        let path = self.reserve_path();
        let exists = self.stat(&path).await?.is_some();
        if exists {
            self.remove_file(&path).await?;
        }
        Ok(exists)
    }
}

impl SideFiles for Sftp {
    fn list_in(&self, dir: &str) -> Result<Vec<Object>> {
        let dir = format!("{}/{dir}", self.root);
        let found = self.client.block_on(self.list_dir(&dir))?;
        Ok(found.unwrap_or_default().into_iter().filter_map(to_object).collect())
    }

    fn read_in(&self, dir: &str, id: &Id) -> Result<Bytes> {
        self.client.block_on(self.read_whole(&self.side_path(dir, id)))
    }

    fn write_in(&self, dir: &str, id: &Id, content: Bytes) -> Result<()> {
        let path = self.side_path(dir, id);
        let content = [content];
        self.client.block_on(async {
            match self.put(&path, &content).await? {
                PutOutcome::Written => Ok(()),
                PutOutcome::AlreadyExists => self.require_same_content(&path, &content).await,
            }
        })
    }

    fn remove_in(&self, dir: &str, id: &Id) -> Result<()> {
        self.client.block_on(self.remove_file(&self.side_path(dir, id)))
    }
}
