//! Names the commands of a change, so that a replay can stop at them.

use super::{entries::Entry, segments::Address};

/// The keys that Mainstay writes begin with this.
const OWN_PREFIX: &[u8] = b"mainstay_";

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

pub(crate) fn is_own_key(key: &[u8]) -> bool {
    key.starts_with(OWN_PREFIX)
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

    /// Whether an entry between `first` and `last` is one of the commands.
    pub fn includes(&self, entry: &Entry) -> bool {
        entry.name() == self.name.as_bytes()
            && entry.database == self.database
            && !is_own_key(entry.key())
    }
}
