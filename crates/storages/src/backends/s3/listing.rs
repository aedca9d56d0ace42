//! Parses the pages of a `ListObjectsV2` result.

use super::xml;
use crate::backends::Object;
use jiff::Timestamp;
use mainstay_model::{Error, ErrorCode, Result};
use std::time::SystemTime;

#[derive(Clone)]
pub struct ListedObject {
    pub key: String,
    pub size: u64,
    pub modified: SystemTime,
}

/// Whether the key is that of a restic repository's `config` file.
pub fn is_config(key: &str) -> bool {
    key.rsplit('/').next() == Some("config")
}

/// Returns `None` if the last part of the key is not a restic ID, the hash that names an object.
pub fn to_object(listed: ListedObject) -> Option<Object> {
    Some(Object {
        id: listed.key.rsplit('/').next()?.parse().ok()?,
        size: listed.size,
        modified: listed.modified,
    })
}

/// Appends a page's objects to `objects`. Returns the continuation token if there is another page.
pub fn parse_page(body: &[u8], objects: &mut Vec<ListedObject>) -> Result<Option<String>> {
    xml::parse(body, |root| {
        // Without this check, the login page of a proxy would be taken for an empty listing.
        if root.tag_name().name() != "ListBucketResult" {
            return Err(Error::failed(
                ErrorCode::StorageProtocol,
                "the storage's answer is not a list; check its address",
            ));
        }
        for node in root.children().filter(|n| n.tag_name().name() == "Contents") {
            let modified = xml::text(node, "LastModified")
                .parse::<Timestamp>()
                .map_or_else(|_| SystemTime::now(), SystemTime::from);
            let size = xml::text(node, "Size").parse();
            let size = size.map_err(|_| {
                Error::failed(
                    ErrorCode::StorageProtocol,
                    "the storage lists an object without a size",
                )
            })?;
            objects.push(ListedObject { key: xml::text(node, "Key"), size, modified });
        }
        Ok(continuation_token(root))
    })?
}

/// Returns the names of the directories directly below `prefix`, from a page that was requested
/// with the delimiter `/`.
pub fn directory_names(root: roxmltree::Node, prefix: &str) -> Vec<String> {
    let names = root
        .children()
        .filter(|n| n.tag_name().name() == "CommonPrefixes")
        .map(|n| xml::text(n, "Prefix"));
    names
        .filter_map(|name| Some(name.strip_prefix(prefix)?.trim_end_matches('/').to_owned()))
        .collect()
}

pub fn continuation_token(root: roxmltree::Node) -> Option<String> {
    (xml::text(root, "IsTruncated") == "true").then(|| xml::text(root, "NextContinuationToken"))
}
