//! The name of a change, by which a replay finds it: `735 at 0/3000148`.

use crate::tools::{format_lsn, parse_lsn};
use std::fmt;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct CommitName {
    pub xid: u32,
    /// The LSN of the commit record.
    pub lsn: u64,
    /// The LSN of the first record that no rollback takes back. Only for `DROP DATABASE` is that
    /// not the commit record.
    pub first_lsn: u64,
}

impl CommitName {
    pub fn parse(text: &str) -> Option<CommitName> {
        let (xid, lsns) = text.split_once(" at ")?;
        let (lsn, first_lsn) = lsns.split_once(" from ").unwrap_or((lsns, lsns));
        Some(CommitName {
            xid: xid.parse().ok()?,
            lsn: parse_lsn(lsn)?,
            first_lsn: parse_lsn(first_lsn)?,
        })
    }
}

impl fmt::Display for CommitName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at {}", self.xid, format_lsn(self.lsn))?;
        if self.first_lsn != self.lsn {
            write!(f, " from {}", format_lsn(self.first_lsn))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_reads_back() {
        for text in ["735 at 0/3000148", "735 at 1/148 from 0/FF000028"] {
            assert_eq!(CommitName::parse(text).unwrap().to_string(), text);
        }
        for text in ["", "735", "x at 0/1", "735 at 0/1 from '"] {
            assert_eq!(CommitName::parse(text), None);
        }
    }
}
