//! Lists the versions of objects, and reads old ones.

use super::{
    as_of::BucketAsOf,
    client::Client,
    listing::{ListedObject, directory_names},
    request::{BucketRequest, Reply},
    versions::{ObjectHistory, Version},
    xml,
};
use mainstay_model::{Error, ErrorCode, Result};
use reqwest::Method;
use roxmltree::Node;
use std::{cmp::Reverse, collections::BTreeMap};

/// The value of `max_pages` that reads a listing to its end.
pub const ALL_PAGES: usize = usize::MAX;

impl Client {
    /// Passes the history of each object below `prefix` to `visit`, in key order. Reads at most
    /// `max_pages`, and returns whether the listing was complete.
    pub async fn for_each_history(
        &self,
        prefix: &str,
        max_pages: usize,
        mut visit: impl FnMut(ObjectHistory),
    ) -> Result<bool> {
        let mut pending: BTreeMap<String, Vec<Version>> = BTreeMap::new();
        // Visits the pending keys in order, except for the last `held_back` of them.
        let mut flush = |pending: &mut BTreeMap<String, Vec<Version>>, held_back: usize| {
            while pending.len() > held_back
                && let Some((key, mut versions)) = pending.pop_first()
            {
                // Some servers list delete markers separately from versions.
                versions.sort_by_key(|version| Reverse((version.is_latest, version.at)));
                visit(ObjectHistory { key, versions });
            }
        };
        let request = BucketRequest::new(Method::GET, "").query("prefix", prefix);
        let is_complete = self
            .for_each_version_page(request, max_pages, |root| {
                for node in root
                    .children()
                    .filter(|node| matches!(node.tag_name().name(), "Version" | "DeleteMarker"))
                {
                    pending.entry(xml::text(node, "Key")).or_default().push(parse_version(node)?);
                }
                // The last key may continue on the next page.
                flush(&mut pending, 1);
                Ok(())
            })
            .await?;
        // If the listing was cut off, the last key may lack versions, so it is not visited.
        let held_back = if is_complete { 0 } else { 1 };
        flush(&mut pending, held_back);
        Ok(is_complete)
    }

    /// Returns the versions of exactly this key; `None` if it has none.
    pub async fn fetch_history(&self, key: &str) -> Result<Option<ObjectHistory>> {
        let mut found = None;
        self.for_each_history(key, ALL_PAGES, |history| {
            if found.is_none() && history.key == key {
                found = Some(history);
            }
        })
        .await?;
        Ok(found)
    }

    /// Lists the names between `prefix` and the next slash, including those in which everything is
    /// deleted.
    pub async fn all_directories(&self, prefix: &str) -> Result<Vec<String>> {
        let mut names = Vec::new();
        let request =
            BucketRequest::new(Method::GET, "").query("prefix", prefix).query("delimiter", "/");
        self.for_each_version_page(request, ALL_PAGES, |root| {
            names.extend(directory_names(root, prefix));
            Ok(())
        })
        .await?;
        names.sort();
        names.dedup();
        Ok(names)
    }

    /// Requests a listing of versions, and passes the root of each page to `visit`. Returns whether
    /// the listing ended within `max_pages`.
    async fn for_each_version_page(
        &self,
        first: BucketRequest,
        max_pages: usize,
        mut visit: impl FnMut(Node) -> Result<()>,
    ) -> Result<bool> {
        // The key and the version ID after which the next page begins.
        let mut markers = [String::new(), String::new()];
        for _ in 0..max_pages {
            let mut request = first.clone().query("versions", "");
            request.query.extend(
                ["key-marker", "version-id-marker"]
                    .into_iter()
                    .zip(markers.clone())
                    .filter(|(_, value)| !value.is_empty()),
            );
            let reply = self.send_current(&request).await?;
            if !reply.is_success() {
                return Err(self.version_error("listing the versions in", "", &reply));
            }
            let next_markers = xml::parse(&reply.body, |root| {
                if root.tag_name().name() != "ListVersionsResult" {
                    return Err(protocol_error("the storage's answer is not a list of versions"));
                }
                visit(root)?;
                Ok((xml::text(root, "IsTruncated") == "true")
                    .then(|| ["NextKeyMarker", "NextVersionIdMarker"].map(|n| xml::text(root, n))))
            })??;
            match next_markers {
                None => return Ok(true),
                Some(next_markers) if next_markers == markers || next_markers[0].is_empty() => {
                    return Err(protocol_error("the storage returns an endless list"));
                }
                Some(next_markers) => markers = next_markers,
            }
        }
        Ok(false)
    }
}

impl BucketAsOf {
    /// Sends a read to the version that the object had at this time. Writes are refused.
    pub async fn send(&self, client: &Client, request: &BucketRequest) -> Result<Reply> {
        if !matches!(request.method, Method::GET | Method::HEAD) {
            return Err(Error::forbidden(self.read_only_message(&client.name)));
        }
        if request.key.is_empty() {
            return client.send_current(request).await;
        }
        let is_cached = self.cache().versions.contains_key(&request.key);
        if !is_cached && let Some(history) = client.fetch_history(&request.key).await? {
            self.select_version(&history);
        }
        let Some(version) = self.cache().versions.get(&request.key).cloned() else {
            return Ok(Reply::missing());
        };
        match client.send_current(&request.clone().query("versionId", version)).await? {
            reply if reply.status == 403 => {
                Err(client.version_error("reading an old version of", &request.key, &reply))
            }
            reply => Ok(reply),
        }
    }

    /// Lists the objects that existed below `prefix` at this time, and caches the result.
    pub(super) async fn list_objects(
        &self,
        client: &Client,
        prefix: &str,
    ) -> Result<Vec<ListedObject>> {
        let cached = self.cache().lists.get(prefix).cloned();
        if let Some(cached) = cached {
            return Ok(cached);
        }
        let mut objects = Vec::new();
        // Locks from that time no longer apply.
        if !prefix.ends_with("/locks/") {
            client
                .for_each_history(prefix, ALL_PAGES, |history| {
                    objects.extend(self.select_version(&history))
                })
                .await?;
        }
        self.cache().lists.insert(prefix.into(), objects.clone());
        Ok(objects)
    }
}

fn parse_version(node: Node) -> Result<Version> {
    let at = xml::text(node, "LastModified")
        .parse()
        .map_err(|_| protocol_error("the storage lists a version without a time"))?;
    let size = || {
        xml::text(node, "Size")
            .parse()
            .map_err(|_| protocol_error("the storage lists a version without a size"))
    };
    let content = if node.tag_name().name() == "Version" {
        Some((size()?, xml::text(node, "ETag")))
    } else {
        None
    };
    Ok(Version {
        id: xml::text(node, "VersionId"),
        at,
        content,
        is_latest: xml::text(node, "IsLatest") == "true",
    })
}

fn protocol_error(reason: &str) -> Error {
    Error::failed(ErrorCode::StorageProtocol, reason)
}
