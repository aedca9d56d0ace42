//! The versions of objects. In a bucket with versioning, a deletion only adds a delete marker, and a write only adds a version.

use super::{
    client::{Ask, Client},
    xml,
};
use jiff::Timestamp;
use mainstay_model::{Error, ErrorCode, Result};
use reqwest::Method;
use roxmltree::Node;
use std::{cmp::Reverse, collections::BTreeMap};

#[derive(Debug, Clone, PartialEq)]
pub struct Version {
    pub id: String,
    pub at: Timestamp,
    /// The size and the ETag; `None` for a delete marker.
    pub content: Option<(u64, String)>,
    is_latest: bool,
}

/// The versions of one object, newest first. There is at least one.
#[derive(Debug, Clone)]
pub struct History {
    pub key: String,
    pub versions: Vec<Version>,
}

impl Version {
    pub fn size(&self) -> u64 {
        self.content.as_ref().map_or(0, |(size, _)| *size)
    }
}

impl History {
    /// `None` if the object is deleted.
    pub fn current(&self) -> Option<&Version> {
        self.versions.first().filter(|version| version.content.is_some())
    }

    /// The newest version up to `time` that has the content of the oldest one. Mainstay never changes an object.
    pub fn original(&self, time: Timestamp) -> Option<&Version> {
        let first = self.versions.iter().rev().find_map(|version| version.content.as_ref())?;
        self.versions.iter().find(|version| version.at <= time && version.content.as_ref() == Some(first))
    }

    /// When the original stopped being current; `None` if it still is, or is gone for good.
    pub fn changed_at(&self) -> Option<Timestamp> {
        let original = self.original(Timestamp::MAX)?;
        self.versions.iter().take_while(|version| version.id != original.id).last().map(|version| version.at)
    }

    /// What a reader gets as of `time`. Packs that were deleted after `packs_since` are there too: they do no harm, and may be
    /// needed if `time` is a little late.
    pub fn as_of(&self, time: Timestamp, packs_since: Timestamp) -> Option<&Version> {
        let then = self.versions.iter().find(|version| version.at <= time)?;
        let is_pack = self.key.rsplit('/').nth(2) == Some("data");
        match &then.content {
            // Its name is no hash: a repository that was removed and made again has another config.
            Some(_) if super::is_config(&self.key) => Some(then),
            None if !is_pack || then.at < packs_since => None,
            _ => self.original(time),
        }
    }
}

impl Client {
    /// Hands over the objects below `prefix` in the order of their keys, from at most so many pages. Returns whether that was all.
    pub async fn histories(&self, prefix: &str, pages: usize, mut take: impl FnMut(History)) -> Result<bool> {
        let mut open: BTreeMap<String, Vec<Version>> = BTreeMap::new();
        let mut hand_over = |open: &mut BTreeMap<String, Vec<Version>>, keep: usize| {
            while open.len() > keep
                && let Some((key, mut versions)) = open.pop_first()
            {
                // Some servers list delete markers apart from versions.
                versions.sort_by_key(|version| Reverse((version.is_latest, version.at)));
                take(History { key, versions });
            }
        };
        let ask = Ask::new(Method::GET, "").query("prefix", prefix);
        let is_all = self
            .version_pages(ask, pages, |root| {
                for node in root.children().filter(|node| matches!(node.tag_name().name(), "Version" | "DeleteMarker")) {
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

    pub async fn history(&self, key: &str) -> Result<Option<History>> {
        let mut found = None;
        self.histories(key, usize::MAX, |history| found = found.take().or((history.key == key).then_some(history))).await?;
        Ok(found)
    }

    /// The names between `prefix` and the next slash, also those in which everything is deleted.
    pub async fn directories_ever(&self, prefix: &str) -> Result<Vec<String>> {
        let mut found = Vec::new();
        let ask = Ask::new(Method::GET, "").query("prefix", prefix).query("delimiter", "/");
        self.version_pages(ask, usize::MAX, |root| {
            found.extend(super::directory_names(root, prefix));
            Ok(())
        })
        .await?;
        found.sort();
        found.dedup();
        Ok(found)
    }

    async fn version_pages(&self, first: Ask, pages: usize, mut take: impl FnMut(Node) -> Result<()>) -> Result<bool> {
        let mut after = [String::new(), String::new()];
        for _ in 0..pages {
            let mut ask = first.clone().query("versions", "");
            ask.query.extend(["key-marker", "version-id-marker"].into_iter().zip(after.clone()).filter(|(_, value)| !value.is_empty()));
            let reply = self.send_as_is(&ask).await?;
            if !reply.is_good() {
                return Err(self.version_refusal("listing the versions in", "", &reply));
            }
            let next = xml::parse(&reply.body, |root| {
                if root.tag_name().name() != "ListVersionsResult" {
                    return Err(protocol("the storage's answer is not a list of versions"));
                }
                take(root)?;
                Ok((xml::text(root, "IsTruncated") == "true").then(|| ["NextKeyMarker", "NextVersionIdMarker"].map(|n| xml::text(root, n))))
            })??;
            match next {
                None => return Ok(true),
                Some(next) if next == after || next[0].is_empty() => return Err(protocol("the storage returns an endless list")),
                Some(next) => after = next,
            }
        }
        Ok(false)
    }
}

fn version(node: Node) -> Result<Version> {
    let at = xml::text(node, "LastModified").parse().map_err(|_| protocol("the storage lists a version without a time"))?;
    let size = || xml::text(node, "Size").parse().map_err(|_| protocol("the storage lists a version without a size"));
    let content = if node.tag_name().name() == "Version" { Some((size()?, xml::text(node, "ETag"))) } else { None };
    Ok(Version { id: xml::text(node, "VersionId"), at, content, is_latest: xml::text(node, "IsLatest") == "true" })
}

fn protocol(why: &str) -> Error {
    Error::failed(ErrorCode::StorageProtocol, why)
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub fn second(n: i64) -> Timestamp {
        Timestamp::from_second(n).unwrap()
    }

    /// From events in the order of time: the second, and the content, which is empty for a deletion.
    pub fn history(key: &str, events: &[(i64, &str)]) -> History {
        let version = |(at, etag): &(i64, &str)| Version {
            id: at.to_string(),
            at: second(*at),
            content: (!etag.is_empty()).then(|| (1, etag.to_string())),
            is_latest: false,
        };
        History { key: key.into(), versions: events.iter().rev().map(version).collect() }
    }

    #[test]
    fn an_object_is_read_as_it_was_and_a_pack_as_long_as_it_survives() {
        let events = [(10, "good"), (20, "junk"), (30, "")];
        let read = |key, time, since| history(key, &events).as_of(second(time), second(since)).map(|version| version.at.as_second());
        assert_eq!([5, 10, 25, 30].map(|time| read("r/index/ab", time, 0)), [None, Some(10), Some(10), None]);
        assert_eq!([5, 10, 25, 30].map(|time| read("r/config", time, 0)), [None, Some(10), Some(20), None]);
        assert_eq!([read("r/data/ab/abcd", 5, 0), read("r/data/ab/abcd", 40, 0), read("r/data/ab/abcd", 40, 35)], [None, Some(10), None]);
    }

    #[test]
    fn an_object_that_was_copied_back_is_unchanged() {
        let changed = |events| history("k", events).changed_at().map(Timestamp::as_second);
        assert_eq!(changed(&[(10, "good"), (15, "good"), (20, "junk"), (30, "")]), Some(20));
        assert_eq!((changed(&[(10, "good"), (20, ""), (30, "good")]), changed(&[(20, "")])), (None, None));
    }
}
