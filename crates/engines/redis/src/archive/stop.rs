//! Names the commands of a change, so that a replay can stop at them.

use super::{entries::Entry, mark, segments::Address};
use mainstay_model::NodeId;

/// The keys that Mainstay writes begin with this.
pub(crate) const OWN_PREFIX: &str = "mainstay_";
/// Follows the staging name in the key which records that an undo is committed.
pub(crate) const COMMIT_SUFFIX: &str = "_committed";

/// A burst of deletions is known to have ended after this many microseconds without one.
pub(crate) const BURST_ENDS_AFTER: u64 = 1_500_000;

/// The commands of one change: those in a part of the archive that have the same name and database.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Commands {
    /// The name, in the spelling of the client.
    pub name: String,
    pub database: u32,
    /// The first write of the transaction that has the first command.
    pub first: Address,
    pub last: Address,
}

/// Whether the key is a mark, or has the staging name of an undo or extract, which has a node's ID.
pub(crate) fn is_own_key(key: &[u8]) -> bool {
    let Some(rest) = key.strip_prefix(OWN_PREFIX.as_bytes()) else { return false };
    let id = match rest.iter().position(|byte| *byte == b':') {
        Some(end) => Some(&rest[..end]),
        None => rest.strip_suffix(COMMIT_SUFFIX.as_bytes()),
    };
    mark::is_key(key) || id.and_then(|id| NodeId::parse(str::from_utf8(id).ok()?)).is_some()
}

/// Whether the entry deletes keys that are not Mainstay's own.
pub(crate) fn is_deletion(entry: &Entry) -> bool {
    (entry.is("DEL") || entry.is("UNLINK")) && !is_own_key(entry.key())
}

impl Commands {
    /// The change's `transaction`.
    pub fn text(&self) -> String {
        let Commands { name, database, first, last } = self;
        format!(
            "{name}:{database}:{}:{}:{}:{}",
            first.segment, first.index, last.segment, last.index
        )
    }

    pub fn parse(text: &str) -> Option<Commands> {
        let mut fields = text.split(':');
        let name = fields.next()?.into();
        let database = fields.next()?.parse().ok()?;
        let mut number = || fields.next()?.parse().ok();
        let first = Address { segment: number()?, index: number()? };
        let last = Address { segment: number()?, index: number()? };
        Some(Commands { name, database, first, last })
    }

    /// For a burst of deletions, the prefix under which a replay keeps each key that it deletes.
    pub fn deleted_prefix(&self) -> Option<String> {
        let is_burst = ["DEL", "UNLINK"].iter().any(|name| name.eq_ignore_ascii_case(&self.name));
        is_burst.then(|| format!("{OWN_PREFIX}deleted_{}:", self.first.segment))
    }

    /// Whether an entry between `first` and `last` is one of the commands.
    pub fn includes(&self, entry: &Entry) -> bool {
        entry.name() == self.name.as_bytes()
            && entry.database == self.database
            && !is_own_key(entry.key())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_exact_names_are_own_keys() {
        let stage = format!("mainstay_{}", NodeId::new());
        let own = ["mainstay_mark", "mainstay_mark{000123}", "STAGE:new:a", "STAGE_committed"];
        let users =
            ["mainstay_marks", "mainstay_mark{a}", "mainstay_jobs:1", "mainstay_", "STAGEx:1"];
        let is_own = |key: &str| is_own_key(key.replace("STAGE", &stage).as_bytes());
        assert_eq!(own.map(is_own), [true; 4]);
        assert_eq!(users.map(is_own), [false; 5]);
    }
}
