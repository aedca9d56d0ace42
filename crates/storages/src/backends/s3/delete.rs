//! Deletes objects, in batches of a thousand if the server supports `DeleteObjects`.

use super::{
    prefix::S3,
    request::{BucketRequest, Reply},
    xml,
};
use futures::{TryStreamExt, stream};
use mainstay_model::Result;
use reqwest::Method;
use std::sync::atomic::Ordering;

/// The most keys that S3 takes in one request.
const MAX_BATCH_KEYS: usize = 1000;
/// The most concurrent requests for single deletions.
const CONCURRENCY: usize = 4;

impl S3 {
    pub(super) async fn delete(&self, key: &str) -> Result<()> {
        let reply = self.client.send(&BucketRequest::new(Method::DELETE, key)).await?;
        match reply.status {
            404 if reply.code() != "NoSuchBucket" => Ok(()),
            _ if reply.is_success() => Ok(()),
            403 => self.deletion_error(key, &reply).await,
            _ => Err(self.client.response_error("removing", key, &reply)),
        }
    }

    /// Deletes the keys in batches. Keys that a batch did not delete are deleted one by one, which
    /// gives a specific error.
    pub(super) async fn delete_all(&self, keys: &[String]) -> Result<()> {
        for batch in keys.chunks(MAX_BATCH_KEYS) {
            let remaining = self.delete_batch(batch).await?;
            stream::iter(remaining.iter().map(Ok))
                .try_for_each_concurrent(CONCURRENCY, |key| self.delete(key))
                .await?;
        }
        Ok(())
    }

    /// Returns the keys that are not known to be deleted.
    async fn delete_batch(&self, keys: &[String]) -> Result<Vec<String>> {
        if keys.len() < 2 || !self.client.supports_batch_delete.load(Ordering::Relaxed) {
            return Ok(keys.to_vec());
        }
        let objects: String = keys
            .iter()
            .map(|key| format!("<Object><Key>{}</Key></Object>", xml::escaped(key)))
            .collect();
        let body = format!(
            "<Delete xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\"><Quiet>true</Quiet>{objects}</Delete>"
        );
        let reply = self
            .client
            .send(
                &BucketRequest::new(Method::POST, "")
                    .query("delete", "")
                    .body(&[body.into()])
                    .with_md5(),
            )
            .await?;
        if !reply.is_success() {
            self.client.supports_batch_delete.store(false, Ordering::Relaxed);
            return Ok(keys.to_vec());
        }
        // A reply that is unreadable, or names keys that were not sent, confirms no deletion.
        Ok(failed_keys(&reply)
            .filter(|failed| failed.iter().all(|key| keys.contains(key)))
            .unwrap_or_else(|| keys.to_vec()))
    }
}

/// Returns the keys that `DeleteObjects` reports as failed; `None` if the reply is not a
/// `DeleteResult`.
fn failed_keys(reply: &Reply) -> Option<Vec<String>> {
    let read = |root: roxmltree::Node| {
        let errors = root.children().filter(|node| node.tag_name().name() == "Error");
        (root.tag_name().name() == "DeleteResult")
            .then(|| errors.map(|node| xml::text(node, "Key")).collect())
    };
    xml::parse(&reply.body, read).ok()?
}
