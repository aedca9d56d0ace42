//! Values of a response that a client of an earlier version may not know. Every enum in a response
//! is wrapped in one of these types, because otherwise one new value makes the whole response
//! unreadable. Requests keep their closed enums, so that the server refuses unknown values.

use serde::{
    Deserialize, Deserializer, Serialize,
    de::{DeserializeOwned, value::StrDeserializer},
};
use std::{
    cmp::Ordering,
    collections::BTreeSet,
    fmt,
    sync::{Mutex, PoisonError},
};

/// A value of the enum `T`, or the name of one that a later version has added. Its JSON is that of
/// `T`. An unknown value equals no known value, and is ordered after all of them.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(untagged)]
pub enum OpenEnum<T> {
    Known(T),
    Unknown(&'static str),
}

/// A value of an enum whose variants have fields, or the JSON of one that a later version has added.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum OpenObject<T> {
    Known(T),
    Unknown(serde_json::Value),
}

impl<T> OpenEnum<T> {
    pub fn known(self) -> Option<T> {
        match self {
            OpenEnum::Known(value) => Some(value),
            OpenEnum::Unknown(_) => None,
        }
    }

    /// Returns the text that `describe` gives a known value, or the name of an unknown one.
    pub fn text(self, describe: impl FnOnce(T) -> &'static str) -> &'static str {
        match self {
            OpenEnum::Known(value) => describe(value),
            OpenEnum::Unknown(name) => name,
        }
    }
}

impl<T> From<T> for OpenEnum<T> {
    fn from(value: T) -> Self {
        OpenEnum::Known(value)
    }
}

impl<T: Default> Default for OpenEnum<T> {
    fn default() -> Self {
        OpenEnum::Known(T::default())
    }
}

impl<T: PartialEq> PartialEq<T> for OpenEnum<T> {
    fn eq(&self, other: &T) -> bool {
        matches!(self, OpenEnum::Known(value) if value == other)
    }
}

impl<T: PartialOrd> PartialOrd<T> for OpenEnum<T> {
    fn partial_cmp(&self, other: &T) -> Option<Ordering> {
        match self {
            OpenEnum::Known(value) => value.partial_cmp(other),
            OpenEnum::Unknown(_) => Some(Ordering::Greater),
        }
    }
}

/// Formats a known value as `T` does, because the hashes of plans are made from this text.
impl<T: fmt::Debug> fmt::Debug for OpenEnum<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            OpenEnum::Known(value) => fmt::Debug::fmt(value, f),
            OpenEnum::Unknown(name) => fmt::Debug::fmt(name, f),
        }
    }
}

impl<'de, T: DeserializeOwned> Deserialize<'de> for OpenEnum<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let name = String::deserialize(deserializer)?;
        let known = T::deserialize(StrDeserializer::<serde::de::value::Error>::new(&name));
        Ok(known.map_or_else(|_| OpenEnum::Unknown(intern(&name)), OpenEnum::Known))
    }
}

/// Stores each unknown name once for the life of the process. This lets an [`OpenEnum`] be `Copy`,
/// like the enum in it.
fn intern(name: &str) -> &'static str {
    static NAMES: Mutex<BTreeSet<&str>> = Mutex::new(BTreeSet::new());
    let mut names = NAMES.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(&stored) = names.get(name) {
        return stored;
    }
    let stored: &'static str = String::from(name).leak();
    names.insert(stored);
    stored
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{alert::AlertKind, output::RestoredFiles};
    use serde_json::json;

    #[test]
    fn a_value_of_a_later_version_keeps_its_name() {
        for (name, known) in [("node_down", Some(AlertKind::NodeDown)), ("later", None)] {
            let kind: OpenEnum<AlertKind> = serde_json::from_value(json!(name)).unwrap();
            assert_eq!(kind.known(), known);
            assert_eq!(kind == AlertKind::NodeDown, known.is_some());
            assert_eq!(kind.text(AlertKind::as_str), name);
            assert_eq!(json!(kind), name);
        }
    }

    #[test]
    fn a_known_value_has_the_debug_text_of_its_enum() {
        assert_eq!(format!("{:?}", OpenEnum::Known(AlertKind::NodeDown)), "NodeDown");
    }

    #[test]
    fn an_unknown_name_is_stored_once() {
        assert!(std::ptr::eq(intern("twice"), intern("twice")));
    }

    #[test]
    fn an_object_of_a_later_version_keeps_its_fields() {
        for (method, is_known) in [("partial", true), ("later", false)] {
            let sent = json!({ "method": method, "bytes": 1 });
            let read: OpenObject<RestoredFiles> = serde_json::from_value(sent.clone()).unwrap();
            assert_eq!(matches!(read, OpenObject::Known(_)), is_known);
            assert_eq!(json!(read), sent);
        }
    }
}
