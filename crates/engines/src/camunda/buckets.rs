//! Reads backup stores on S3. The access key is in a file on Mainstay's host, so that its secret is
//! in no setting, backup or log.

use super::{S3_CA, S3_KEY, S3_REGION, S3_URL, setting};
use mainstay_drivers::{
    Result,
    attached::{BucketReader, OpenBucket},
    engine::Node,
    storage::{PathStyle, S3Location},
};
use mainstay_engine_support::{checksummed_source::ChecksummedItem, host_files};
use mainstay_model::{Error, ErrorCode, Secret, error::sanitize};
use std::{
    collections::BTreeMap, os::unix::fs::MetadataExt, path::PathBuf, sync::Arc, time::Duration,
};

const MAX_KEY_FILE_BYTES: u64 = 1 << 16;
/// The permission bits of users other than the file's owner and group.
const OTHERS_PERMISSIONS: u32 = 0o007;

pub(super) const SCHEME: &str = "s3://";

/// Opens a bucket. `location` is `BUCKET[/PATH]`, and comes from the setting `name`.
pub(super) fn open(
    node: &Node,
    name: &str,
    location: &str,
    open_bucket: OpenBucket,
    timeout: Duration,
) -> Result<Arc<dyn BucketReader>> {
    let invalid =
        |name: &str, reason: &str| Error::invalid(&format!("settings.{name}"), reason.to_string());
    let (bucket, prefix) = location.split_once('/').unwrap_or((location, ""));
    if !super::is_safe_name(bucket) {
        return Err(invalid(name, "must be s3://BUCKET or s3://BUCKET/PATH"));
    }
    let optional = |name| Some(setting(node, name)).filter(|value| !value.is_empty());
    let required = |name| {
        optional(name).ok_or_else(|| {
            invalid(
                name,
                "is required for a store on S3; `mainstay engine show camunda` explains it",
            )
        })
    };
    let endpoint = required(S3_URL)?;
    let (access_key, secret) =
        read_key_file(&required(S3_KEY)?).map_err(|reason| invalid(S3_KEY, &reason))?;
    let ca = optional(S3_CA)
        .map(host_files::read_to_string)
        .transpose()
        .map_err(|e| invalid(S3_CA, &format!("cannot be read: {e}")))?;
    let bucket = bucket.into();
    let prefix = prefix.trim_matches('/').into();
    let s3_location = S3Location {
        endpoint,
        bucket,
        prefix,
        s3_region: optional(S3_REGION),
        path_style: PathStyle::Auto,
        access_key,
        ca,
        as_of: None,
    };
    open_bucket(&s3_location, &secret, timeout).map_err(|e| {
        let name = if e.field.as_deref() == Some("ca") { S3_CA } else { S3_URL };
        e.with_field(&format!("settings.{name}"))
    })
}

/// Reads the access key ID and the secret from a file. Errors show neither the content nor the
/// path, because the user may have typed the secret in place of the path.
fn read_key_file(path: &str) -> Result<(String, Secret), String> {
    let metadata = host_files::metadata(path)
        .ok()
        .filter(|file| path.starts_with('/') && file.is_file() && file.len() < MAX_KEY_FILE_BYTES)
        .ok_or("must be the full path of a small file on Mainstay's host")?;
    if metadata.mode() & OTHERS_PERMISSIONS != 0 {
        return Err("is open to all users of the host; restrict it with chmod 600".into());
    }
    let format_error = "must have one key: a line aws_access_key_id = ID, a line aws_secret_access_key = SECRET, and at most one aws_session_token";
    let content = host_files::read_to_string(path).map_err(|e| format!("cannot be read: {e}"))?;
    Ok(parse_credentials(&content).ok_or(format_error)?)
}

/// Parses an AWS credentials file that has exactly one key.
fn parse_credentials(text: &str) -> Option<(String, Secret)> {
    let values = |name: &str| {
        let lines = text.lines().filter_map(|line| line.split_once('='));
        lines
            .filter(|(key, _)| key.trim().eq_ignore_ascii_case(name))
            .map(|(_, value)| value.trim())
            .collect::<Vec<_>>()
    };
    let is_word = |value: &str| !value.is_empty() && value.chars().all(|c| c.is_ascii_graphic());
    // The file must have one ID, one secret, and at most one session token.
    match (
        &*values("aws_access_key_id"),
        &*values("aws_secret_access_key"),
        &*values("aws_session_token"),
    ) {
        ([id], [secret], token @ ([] | [_]))
            if [id, secret].into_iter().chain(token).all(|value| is_word(value)) =>
        {
            Some((
                id.to_string(),
                S3Location::join_secret(
                    &Secret::new(*secret),
                    token.first().map(|token| Secret::new(*token)).as_ref(),
                ),
            ))
        }
        _ => None,
    }
}

/// Lists the bucket's objects as files, without their directories. This call blocks.
pub(super) fn list_items(
    bucket: &Arc<dyn BucketReader>,
) -> Result<BTreeMap<PathBuf, ChecksummedItem>> {
    let item = |(key, size): (String, u64)| {
        if key.contains(['\n', '\0']) || key.split('/').any(|part| ["", ".", ".."].contains(&part))
        {
            return Err(Error::failed(
                ErrorCode::UnexpectedFile,
                format!("the object {} cannot be a file; move it out of the store", sanitize(&key)),
            ));
        }
        let path = PathBuf::from(&key);
        let bucket = bucket.clone();
        Ok((
            path,
            ChecksummedItem::Remote { open: Box::new(move || Ok(bucket.open(&key, size))), size },
        ))
    };
    // S3 web consoles create an empty object for each folder.
    let is_folder =
        |(key, size): &(String, u64)| *size == 0 && (key.is_empty() || key.ends_with('/'));
    bucket.list()?.into_iter().filter(|object| !is_folder(object)).map(item).collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_key_file_has_exactly_one_key() {
        let read = |text: &str| {
            super::parse_credentials(text).map(|(id, secret)| format!("{id} {}", secret.reveal()))
        };
        let good = "[default]\r\n# aws_access_key_id = old\r\naws_access_key_id = AK\r\nAWS_SECRET_ACCESS_KEY=a/b=\r\n";
        assert_eq!(read(good).as_deref(), Some("AK a/b="));
        assert_eq!(read(&format!("{good}aws_session_token = x")).as_deref(), Some("AK a/b=\nx"));
        for bad in [
            "",
            "secret",
            &good.replace("AK", ""),
            &good.repeat(2),
            &format!("{good}aws_session_token ="),
        ] {
            assert_eq!(read(bad), None, "{bad}");
        }
    }
}
