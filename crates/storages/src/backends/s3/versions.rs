//! The versions of objects. In a bucket with versioning, a deletion only adds a delete marker, and
//! a write only adds a version.

use super::listing::is_config;
use jiff::Timestamp;

#[derive(Debug, Clone, PartialEq)]
pub struct Version {
    pub id: String,
    pub at: Timestamp,
    /// The size and the ETag; `None` for a delete marker.
    pub content: Option<(u64, String)>,
    pub is_latest: bool,
}

/// The versions of one object, newest first. There is at least one.
#[derive(Debug, Clone)]
pub struct ObjectHistory {
    pub key: String,
    pub versions: Vec<Version>,
}

impl Version {
    pub fn is_delete_marker(&self) -> bool {
        self.content.is_none()
    }

    pub fn size(&self) -> u64 {
        self.content.as_ref().map_or(0, |(size, _)| *size)
    }
}

impl ObjectHistory {
    /// Returns the current version; `None` if the object is deleted.
    pub fn current(&self) -> Option<&Version> {
        self.versions.first().filter(|version| version.content.is_some())
    }

    /// Returns the newest version up to `time` that has the same content as the oldest one.
    /// Mainstay never changes an object, so that content is the valid one.
    pub fn original_version(&self, time: Timestamp) -> Option<&Version> {
        let first = self.versions.iter().rev().find_map(|version| version.content.as_ref())?;
        self.versions
            .iter()
            .find(|version| version.at <= time && version.content.as_ref() == Some(first))
    }

    /// Returns the newest version that has the same content as the oldest one.
    pub fn latest_original_version(&self) -> Option<&Version> {
        self.original_version(Timestamp::MAX)
    }

    /// Returns when the original stopped being current; `None` if it still is, or was deleted
    /// permanently.
    pub fn replaced_at(&self) -> Option<Timestamp> {
        let original = self.latest_original_version()?;
        self.versions
            .iter()
            .take_while(|version| version.id != original.id)
            .last()
            .map(|version| version.at)
    }

    /// Returns the version that a reader gets as of `time`, without packs deleted before then.
    pub fn version_at(&self, time: Timestamp) -> Option<&Version> {
        self.as_of(time, time)
    }

    /// Returns the version that a reader gets as of `time`. Packs that were deleted after
    /// `packs_deleted_since` are included: they do no harm, and may be needed if `time` is a little
    /// late.
    pub fn as_of(&self, time: Timestamp, packs_deleted_since: Timestamp) -> Option<&Version> {
        let version_then = self.versions.iter().find(|version| version.at <= time)?;
        // A pack's key ends with `data/<two digits>/<ID>`.
        let is_pack = self.key.rsplit('/').nth(2) == Some("data");
        match &version_then.content {
            // The config is not named by its hash: a repository that was deleted and created again
            // has another one.
            Some(_) if is_config(&self.key) => Some(version_then),
            // The newest version at that time was a delete marker.
            None if !is_pack || version_then.at < packs_deleted_since => None,
            _ => self.original_version(time),
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub fn second(n: i64) -> Timestamp {
        Timestamp::from_second(n).unwrap()
    }

    /// Builds a history from events in chronological order. Each is a second and an ETag, which is
    /// empty for a deletion.
    pub fn history(key: &str, events: &[(i64, &str)]) -> ObjectHistory {
        let version = |(at, etag): &(i64, &str)| Version {
            id: at.to_string(),
            at: second(*at),
            content: (!etag.is_empty()).then(|| (1, etag.to_string())),
            is_latest: false,
        };
        ObjectHistory { key: key.into(), versions: events.iter().rev().map(version).collect() }
    }

    #[test]
    fn an_object_is_read_as_it_was_and_a_pack_as_long_as_it_survives() {
        let events = [(10, "good"), (20, "junk"), (30, "")];
        let read = |key, time, since| {
            history(key, &events)
                .as_of(second(time), second(since))
                .map(|version| version.at.as_second())
        };
        assert_eq!(
            [5, 10, 25, 30].map(|time| read("r/index/ab", time, 0)),
            [None, Some(10), Some(10), None]
        );
        assert_eq!(
            [5, 10, 25, 30].map(|time| read("r/config", time, 0)),
            [None, Some(10), Some(20), None]
        );
        assert_eq!(
            [
                read("r/data/ab/abcd", 5, 0),
                read("r/data/ab/abcd", 40, 0),
                read("r/data/ab/abcd", 40, 35)
            ],
            [None, Some(10), None]
        );
    }

    #[test]
    fn an_object_that_was_copied_back_is_unchanged() {
        let changed = |events| history("k", events).replaced_at().map(Timestamp::as_second);
        assert_eq!(changed(&[(10, "good"), (15, "good"), (20, "junk"), (30, "")]), Some(20));
        assert_eq!(
            (changed(&[(10, "good"), (20, ""), (30, "good")]), changed(&[(20, "")])),
            (None, None)
        );
    }
}
