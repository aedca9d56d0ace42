//! S3 Object Lock: protects objects from deletion until a given time, even by someone who has the
//! access key.
//!
//! Times come from the server's clock, as an attacker or a flat battery may have changed this
//! machine's. A lock is only ever extended. Deleting a locked object only adds a delete marker, so
//! pruning works as usual, and the data stays until its lock expires.

use super::{
    prefix::{LockConfig, S3},
    request::{BucketRequest, Reply, http_date},
    xml,
};
use bytes::Bytes;
use jiff::{SignedDuration, Timestamp, tz::TimeZone};
use mainstay_model::{Error, ErrorCode, Result};
use reqwest::Method;

fn retained_until(head: &Reply) -> Option<Timestamp> {
    head.header("x-amz-object-lock-retain-until-date")?.parse().ok()
}

impl S3 {
    /// Reads the bucket's object lock configuration. Returns `None` if object lock is off, or if
    /// the access key may not read it.
    pub(super) async fn read_lock_config(&self) -> Result<Option<LockConfig>> {
        let reply =
            self.client.send(&BucketRequest::new(Method::GET, "").query("object-lock", "")).await?;
        if !reply.is_success() {
            return Ok(None);
        }
        let (enabled, mode, days) = xml::parse(&reply.body, |root| {
            let element_text = |name| {
                root.descendants()
                    .find(|n| n.tag_name().name() == name)
                    .and_then(|n| n.text())
                    .map(str::to_owned)
            };
            let number = |name| {
                element_text(name).and_then(|text| text.parse::<u16>().ok()).map_or(0, i64::from)
            };
            (
                element_text("ObjectLockEnabled"),
                element_text("Mode"),
                number("Days") + 366 * number("Years"),
            )
        })?;
        if enabled.as_deref() != Some("Enabled") {
            return Ok(None);
        }
        let date = reply.header("date").and_then(http_date);
        let now = date.ok_or_else(|| {
            Error::failed(
                ErrorCode::ClockUnknown,
                format!(
                    "storage {} does not report its time, so nothing can be locked",
                    self.client.name
                ),
            )
        })?;
        // Users with a special permission can remove governance locks; no user can remove
        // compliance locks. So compliance is the choice of the bucket's owner.
        let mode = mode.filter(|mode| mode == "COMPLIANCE").unwrap_or_else(|| "GOVERNANCE".into());
        Ok(Some(LockConfig { now, mode, default: SignedDuration::from_hours(24 * days) }))
    }

    pub(super) async fn locked_until(&self, key: &str) -> Result<Option<Timestamp>> {
        Ok(retained_until(
            &self.client.send_ok("reading", &BucketRequest::new(Method::HEAD, key)).await?,
        ))
    }

    /// Returns the error for a denied deletion. Some servers refuse to delete a locked object
    /// instead of adding a delete marker.
    pub(super) async fn deletion_error(&self, key: &str, reply: &Reply) -> Result<()> {
        match self.locked_until(key).await {
            Ok(Some(until)) => Err(Error::conflict(
                ErrorCode::ObjectLocked,
                format!(
                    "{} is locked until {until} and cannot be deleted before then",
                    self.url(key)
                ),
            )),
            _ => Err(self.client.response_error("removing", key, reply)),
        }
    }

    /// Extends the object's retention to `until`; a longer one stays. The retention is read back,
    /// because a server may accept the request without locking anything.
    pub(super) async fn lock_object(
        &self,
        key: &str,
        config: &LockConfig,
        until: Timestamp,
    ) -> Result<()> {
        let is_long_enough = |time: Option<Timestamp>| time.is_some_and(|time| time >= until);
        let head = self.client.send_ok("reading", &BucketRequest::new(Method::HEAD, key)).await?;
        if is_long_enough(retained_until(&head)) {
            return Ok(());
        }
        // Servers refuse to change the mode of an object's lock, so it stays when the bucket's
        // default changes.
        let existing_mode = head
            .header("x-amz-object-lock-mode")
            .filter(|mode| ["GOVERNANCE", "COMPLIANCE"].contains(mode));
        let body: Bytes = format!(
            "<Retention xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\"><Mode>{}</Mode><RetainUntilDate>{}</RetainUntilDate></Retention>",
            existing_mode.unwrap_or(&config.mode),
            until.to_zoned(TimeZone::UTC).strftime("%Y-%m-%dT%H:%M:%S.000Z")
        )
        .into();
        let request = BucketRequest::new(Method::PUT, key).query("retention", "").body(&[body]);
        self.client.send_ok("locking", &request).await?;
        match is_long_enough(self.locked_until(key).await?) {
            true => Ok(()),
            false => Err(Error::failed(
                ErrorCode::NotLocked,
                format!(
                    "{} could not be locked until {until}; give the access key the permissions s3:PutObjectRetention and \
                     s3:GetObjectRetention",
                    self.url(key)
                ),
            )),
        }
    }
}
