//! Stores lock files and damage markers in a bucket.

use super::{listing::to_object, prefix::S3, request::BucketRequest};
use crate::backends::{Object, PutOutcome, SideFiles};
use bytes::Bytes;
use mainstay_model::Result;
use reqwest::Method;
use rustic_core::Id;

impl S3 {
    fn side_key(&self, dir: &str, id: &Id) -> String {
        format!("{}{dir}/{}", self.prefix, &*id.to_hex())
    }
}

impl SideFiles for S3 {
    fn list_in(&self, dir: &str) -> Result<Vec<Object>> {
        let objects = self.client.block_on(self.list_objects(&format!("{}{dir}/", self.prefix)))?;
        Ok(objects.into_iter().filter_map(to_object).collect())
    }

    fn read_in(&self, dir: &str, id: &Id) -> Result<Bytes> {
        Ok(self
            .client
            .block_on(
                self.client
                    .send_ok("reading", &BucketRequest::new(Method::GET, self.side_key(dir, id))),
            )?
            .body)
    }

    fn write_in(&self, dir: &str, id: &Id, content: Bytes) -> Result<()> {
        let key = self.side_key(dir, id);
        let content = [content];
        self.client.block_on(async {
            match self.put(&key, &content, None).await? {
                PutOutcome::Written => Ok(()),
                PutOutcome::AlreadyExists => self.require_same_content(&key, &content).await,
            }
        })
    }

    fn remove_in(&self, dir: &str, id: &Id) -> Result<()> {
        self.client.block_on(self.delete(&self.side_key(dir, id)))
    }
}
