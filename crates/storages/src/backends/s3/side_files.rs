//! Lock files and markers of damage in a bucket.

use super::{listing::object, prefix::S3, request::BucketRequest};
use crate::backends::{Object, Put, SideFiles};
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
        let found = self.client.wait(self.below(&format!("{}{dir}/", self.prefix)))?;
        Ok(found.into_iter().filter_map(object).collect())
    }

    fn read_in(&self, dir: &str, id: &Id) -> Result<Bytes> {
        Ok(self
            .client
            .wait(
                self.client
                    .must("reading", &BucketRequest::new(Method::GET, self.side_key(dir, id))),
            )?
            .body)
    }

    fn write_in(&self, dir: &str, id: &Id, content: Bytes) -> Result<()> {
        let key = self.side_key(dir, id);
        let content = [content];
        self.client.wait(async {
            match self.put(&key, &content, None).await? {
                Put::Written => Ok(()),
                Put::Taken => self.same(&key, &content).await,
            }
        })
    }

    fn remove_in(&self, dir: &str, id: &Id) -> Result<()> {
        self.client.wait(self.delete(&self.side_key(dir, id)))
    }
}
