//! Reads the pages of a list of objects.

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

pub fn is_config(key: &str) -> bool {
    key.rsplit('/').next() == Some("config")
}

pub fn to_object(listed: ListedObject) -> Option<Object> {
    Some(Object {
        id: listed.key.rsplit('/').next()?.parse().ok()?,
        size: listed.size,
        modified: listed.modified,
    })
}

/// Takes a page's objects in; the token of the next page where there is one.
pub fn parse_page(body: &[u8], objects: &mut Vec<ListedObject>) -> Result<Option<String>> {
    xml::parse(body, |root| {
        // The page of a proxy that wants a login would be a list without anything in it.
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
