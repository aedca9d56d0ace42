//! Reads a bucket to which an attached cluster writes, and which is not one of Mainstay's storages.

use super::{Client, Limits, prefix::S3};
use mainstay_drivers::{attached::BucketReader, storage::S3Location};
use mainstay_model::{Error, ErrorCode, ErrorKind, Result, Secret};
use std::{
    collections::BTreeMap,
    io::{self, BufReader, Read},
    sync::Arc,
    time::Duration,
};

/// The most bytes that one request reads.
const RANGE_BYTES: u64 = 8 << 20;

/// Opens the bucket. Must be called on the runtime that will send the requests.
pub fn open_bucket(
    location: &S3Location,
    secret: &Secret,
    timeout: Duration,
) -> Result<Arc<dyn BucketReader>> {
    let defaults = Limits::default();
    // A shorter timeout than usual means that a user is waiting.
    let limits = Limits {
        timeout,
        busy_retry_time: if timeout < defaults.timeout {
            timeout
        } else {
            defaults.busy_retry_time
        },
        ..defaults
    };
    let client = Client::new(&location.bucket, location, Some(secret), limits, Arc::default())?;
    Ok(Arc::new(S3::new(Arc::new(client), "")))
}

impl BucketReader for S3 {
    fn list(&self) -> Result<BTreeMap<String, u64>> {
        let objects = self
            .client
            .block_on(self.list_objects(&self.prefix))
            .map_err(|e| self.bucket_error(e))?;
        Ok(objects
            .into_iter()
            .filter_map(|object| Some((object.key.strip_prefix(&self.prefix)?.into(), object.size)))
            .collect())
    }

    fn open(self: Arc<Self>, key: &str, size: u64) -> Box<dyn Read + Send> {
        let key = format!("{}{key}", self.prefix);
        Box::new(BufReader::with_capacity(
            size.min(RANGE_BYTES) as usize,
            ObjectReader { s3: self, key, offset: 0, size },
        ))
    }
}

impl S3 {
    /// Rewords an error of the client, whose advice is about storages and their backups.
    fn bucket_error(&self, e: Error) -> Error {
        let url = self.url(&self.prefix);
        match (&e.code, &e.kind) {
            (ErrorCode::DestinationAuth, _) if self.client.logins.current().token.is_some() => {
                Error::failed(
                    ErrorCode::BucketRefused,
                    format!("{url}: the server rejected the temporary credentials; renew them"),
                )
            }
            (ErrorCode::DestinationAuth, _) => Error::failed(
                ErrorCode::BucketRefused,
                format!("{url}: the server rejected the access key or its secret"),
            ),
            (ErrorCode::StorageElsewhere, _) => Error::failed(
                ErrorCode::BucketRefused,
                format!("{url}: the bucket is in another region; name that one"),
            ),
            (ErrorCode::Forbidden, _) => Error::failed(
                ErrorCode::BucketRefused,
                format!("{url}: the access key needs the permission to list and read ({e})"),
            ),
            (_, ErrorKind::Integrity) => Error::unavailable(
                ErrorCode::StoresChanged,
                format!("{url}: an object is missing or was changed"),
            ),
            _ => e,
        }
    }
}

/// Reads an object with one ranged request for each `read`.
struct ObjectReader {
    s3: Arc<S3>,
    key: String,
    offset: u64,
    size: u64,
}

impl Read for ObjectReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let s3 = &self.s3;
        let length = (self.size - self.offset).min(buffer.len() as u64) as usize;
        let bytes = s3
            .client
            .block_on(s3.read_range(&self.key, self.offset, length))
            .map_err(|e| io::Error::other(s3.bucket_error(e)))?;
        buffer[..length].copy_from_slice(&bytes);
        self.offset += length as u64;
        Ok(length)
    }
}
