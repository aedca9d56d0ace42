//! Values of a response that a client of an earlier version may not know.

use serde::{Deserialize, Serialize};

/// A value of the enum `T`, or the name of one that a later version has added. Without it, one new
/// value makes a whole response unreadable. Its JSON is that of `T`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum OpenEnum<T> {
    Known(T),
    Unknown(String),
}

impl<T: Copy> OpenEnum<T> {
    pub fn known(&self) -> Option<T> {
        match self {
            OpenEnum::Known(value) => Some(*value),
            OpenEnum::Unknown(_) => None,
        }
    }
}

impl<T: PartialEq> PartialEq<T> for OpenEnum<T> {
    fn eq(&self, other: &T) -> bool {
        matches!(self, OpenEnum::Known(value) if value == other)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::alert::AlertKind;
    use serde_json::json;

    #[test]
    fn a_value_of_a_later_version_keeps_its_name() {
        for (name, known) in [("node_down", Some(AlertKind::NodeDown)), ("later", None)] {
            let kind: OpenEnum<AlertKind> = serde_json::from_value(json!(name)).unwrap();
            assert_eq!(kind.known(), known);
            assert_eq!(kind == AlertKind::NodeDown, known.is_some());
            assert_eq!(json!(kind), name);
        }
    }
}
