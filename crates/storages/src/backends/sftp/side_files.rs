//! Lock files, markers of damage, and the room that is set aside on the server's disk.

use super::directory::{Sftp, object, room};
use crate::backends::{Object, Put, RESERVE_NAME, ROOM_FOR_RESERVE, SideFiles, reserve};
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
        let has_room = room(self).await?.is_some_and(|(free, _)| free >= ROOM_FOR_RESERVE);
        match !has_room || self.stat(&path).await?.is_some() {
            true => Ok(()),
            false => self.put(&path, &[reserve()]).await.map(drop),
        }
    }

    pub(super) async fn take_reserve(&self) -> Result<bool> {
        let path = self.reserve_path();
        let there = self.stat(&path).await?.is_some();
        if there {
            self.remove_file(&path).await?;
        }
        Ok(there)
    }
}

impl SideFiles for Sftp {
    fn list_in(&self, dir: &str) -> Result<Vec<Object>> {
        let dir = format!("{}/{dir}", self.root);
        let found = self.link.wait(self.entries(&dir))?;
        Ok(found.unwrap_or_default().into_iter().filter_map(object).collect())
    }

    fn read_in(&self, dir: &str, id: &Id) -> Result<Bytes> {
        self.link.wait(self.read_whole(&self.side_path(dir, id)))
    }

    fn write_in(&self, dir: &str, id: &Id, content: Bytes) -> Result<()> {
        let path = self.side_path(dir, id);
        let content = [content];
        self.link.wait(async {
            match self.put(&path, &content).await? {
                Put::Written => Ok(()),
                Put::Taken => self.same(&path, &content).await,
            }
        })
    }

    fn remove_in(&self, dir: &str, id: &Id) -> Result<()> {
        self.link.wait(self.remove_file(&self.side_path(dir, id)))
    }
}
