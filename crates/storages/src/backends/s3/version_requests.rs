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

impl Client {
    /// Hands over the objects below `prefix` in the order of their keys, from at most so many
    /// pages. Returns whether that was all.
    pub async fn histories(
        &self,
        prefix: &str,
        pages: usize,
        mut take: impl FnMut(ObjectHistory),
    ) -> Result<bool> {
        let mut open: BTreeMap<String, Vec<Version>> = BTreeMap::new();
        let mut hand_over = |open: &mut BTreeMap<String, Vec<Version>>, keep: usize| {
            while open.len() > keep
                && let Some((key, mut versions)) = open.pop_first()
            {
                // Some servers list delete markers apart from versions.
                versions.sort_by_key(|version| Reverse((version.is_latest, version.at)));
                take(ObjectHistory { key, versions });
            }
        };
        let ask = BucketRequest::new(Method::GET, "").query("prefix", prefix);
        let is_all = self
            .version_pages(ask, pages, |root| {
                for node in root
                    .children()
                    .filter(|node| matches!(node.tag_name().name(), "Version" | "DeleteMarker"))
                {
                    open.entry(xml::text(node, "Key")).or_default().push(version(node)?);
                }
                // The last key may go on in the next page.
                hand_over(&mut open, 1);
                Ok(())
            })
            .await?;
        hand_over(&mut open, usize::from(!is_all));
        Ok(is_all)
    }

    pub async fn history(&self, key: &str) -> Result<Option<ObjectHistory>> {
        let mut found = None;
        self.histories(key, usize::MAX, |history| {
            found = found.take().or((history.key == key).then_some(history))
        })
        .await?;
        Ok(found)
    }

    /// The names between `prefix` and the next slash, also those in which everything is deleted.
    pub async fn directories_ever(&self, prefix: &str) -> Result<Vec<String>> {
        let mut found = Vec::new();
        let ask =
            BucketRequest::new(Method::GET, "").query("prefix", prefix).query("delimiter", "/");
        self.version_pages(ask, usize::MAX, |root| {
            found.extend(directory_names(root, prefix));
            Ok(())
        })
        .await?;
        found.sort();
        found.dedup();
        Ok(found)
    }

    async fn version_pages(
        &self,
        first: BucketRequest,
        pages: usize,
        mut take: impl FnMut(Node) -> Result<()>,
    ) -> Result<bool> {
        let mut after = [String::new(), String::new()];
        for _ in 0..pages {
            let mut ask = first.clone().query("versions", "");
            ask.query.extend(
                ["key-marker", "version-id-marker"]
                    .into_iter()
                    .zip(after.clone())
                    .filter(|(_, value)| !value.is_empty()),
            );
            let reply = self.send_as_is(&ask).await?;
            if !reply.is_good() {
                return Err(self.version_refusal("listing the versions in", "", &reply));
            }
            let next = xml::parse(&reply.body, |root| {
                if root.tag_name().name() != "ListVersionsResult" {
                    return Err(protocol("the storage's answer is not a list of versions"));
                }
                take(root)?;
                Ok((xml::text(root, "IsTruncated") == "true")
                    .then(|| ["NextKeyMarker", "NextVersionIdMarker"].map(|n| xml::text(root, n))))
            })??;
            match next {
                None => return Ok(true),
                Some(next) if next == after || next[0].is_empty() => {
                    return Err(protocol("the storage returns an endless list"));
                }
                Some(next) => after = next,
            }
        }
        Ok(false)
    }
}

impl BucketAsOf {
    pub async fn send(&self, client: &Client, ask: &BucketRequest) -> Result<Reply> {
        if !matches!(ask.method, Method::GET | Method::HEAD) {
            return Err(Error::forbidden(self.read_only(&client.name)));
        }
        if ask.key.is_empty() {
            return client.send_as_is(ask).await;
        }
        let is_known = self.known().versions.contains_key(&ask.key);
        if !is_known && let Some(history) = client.history(&ask.key).await? {
            self.choose(&history);
        }
        let Some(version) = self.known().versions.get(&ask.key).cloned() else {
            return Ok(Reply::missing());
        };
        match client.send_as_is(&ask.clone().query("versionId", version)).await? {
            reply if reply.status == 403 => {
                Err(client.version_refusal("reading an old version of", &ask.key, &reply))
            }
            reply => Ok(reply),
        }
    }

    pub(super) async fn below(&self, client: &Client, prefix: &str) -> Result<Vec<ListedObject>> {
        let known = self.known().lists.get(prefix).cloned();
        if let Some(known) = known {
            return Ok(known);
        }
        let mut found = Vec::new();
        // The locks of that time hold nothing up any more.
        if !prefix.ends_with("/locks/") {
            client
                .histories(prefix, usize::MAX, |history| found.extend(self.choose(&history)))
                .await?;
        }
        self.known().lists.insert(prefix.into(), found.clone());
        Ok(found)
    }
}

fn version(node: Node) -> Result<Version> {
    let at = xml::text(node, "LastModified")
        .parse()
        .map_err(|_| protocol("the storage lists a version without a time"))?;
    let size = || {
        xml::text(node, "Size")
            .parse()
            .map_err(|_| protocol("the storage lists a version without a size"))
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

fn protocol(why: &str) -> Error {
    Error::failed(ErrorCode::StorageProtocol, why)
}
