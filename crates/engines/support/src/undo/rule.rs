//! The rule of an undo. It compares one row's states just before the change, just after it, and
//! now.

use super::{live::Constraint, rows::Row};

/// A row that the change has touched.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum RowChange {
    Inserted(Row),
    Updated { before: Row, after: Row },
    Deleted(Row),
}

/// Why a row stays as it is now.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Reason {
    ChangedSince,
    DeletedSince,
    HasSuccessor,
    /// The change gave it another key, and it cannot get the former one back.
    KeepsNewKey,
    /// The following three have the name of a foreign key.
    IsReferredTo(String),
    LacksParent(String),
    HasOtherParent(String),
    Refused(Constraint),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Decision {
    Insert,
    /// The columns with these indexes get their earlier values.
    Update(Vec<usize>),
    Delete,
    /// The row is as before the change already.
    Nothing,
    Keep(Reason),
}

impl RowChange {
    pub fn before(&self) -> Option<&Row> {
        match self {
            RowChange::Inserted(_) => None,
            RowChange::Updated { before, .. } | RowChange::Deleted(before) => Some(before),
        }
    }

    pub fn after(&self) -> Option<&Row> {
        match self {
            RowChange::Deleted(_) => None,
            RowChange::Updated { after, .. } | RowChange::Inserted(after) => Some(after),
        }
    }

    /// The row that an undo writes or deletes.
    pub fn row(&self) -> &Row {
        match self {
            RowChange::Updated { before: row, .. }
            | RowChange::Deleted(row)
            | RowChange::Inserted(row) => row,
        }
    }

    /// The indexes of the columns that the change has set.
    pub fn columns(&self) -> Vec<usize> {
        let differs = |index: &usize| match self {
            RowChange::Updated { before, after } => before[*index] != after[*index],
            RowChange::Inserted(_) | RowChange::Deleted(_) => true,
        };
        (0..self.row().len()).filter(differs).collect()
    }

    /// `stamps` are the columns with the time of a row's last write. Every later write changes them,
    /// so they do not show that it has touched the other columns.
    pub fn decide(&self, now: Option<&Row>, stamps: &[usize]) -> Decision {
        match (self, now) {
            (RowChange::Deleted(_), None) => Decision::Insert,
            (RowChange::Deleted(before), Some(now)) if before == now => Decision::Nothing,
            (RowChange::Deleted(_), Some(_)) => Decision::Keep(Reason::HasSuccessor),
            (RowChange::Inserted(_), None) => Decision::Nothing,
            (RowChange::Inserted(after), Some(now)) if after == now => Decision::Delete,
            (RowChange::Inserted(_), Some(_)) => Decision::Keep(Reason::ChangedSince),
            (RowChange::Updated { .. }, None) => Decision::Keep(Reason::DeletedSince),
            (RowChange::Updated { before, after }, Some(now)) => {
                let mut columns = self.columns();
                if columns.iter().any(|index| !stamps.contains(index)) {
                    columns.retain(|index| !stamps.contains(index) || now[*index] == after[*index]);
                }
                let is_like = |row: &Row| columns.iter().all(|index| row[*index] == now[*index]);
                if is_like(after) {
                    Decision::Update(columns)
                } else if is_like(before) {
                    Decision::Nothing
                } else {
                    Decision::Keep(Reason::ChangedSince)
                }
            }
        }
    }
}

impl std::fmt::Display for Reason {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Reason::ChangedSince => f.write_str("it was changed again"),
            Reason::DeletedSince => f.write_str("it was deleted since"),
            Reason::HasSuccessor => f.write_str("a new row has its key"),
            Reason::KeepsNewKey => f.write_str("it cannot get its former key back"),
            Reason::IsReferredTo(key) => write!(f, "other rows refer to it (foreign key {key})"),
            Reason::LacksParent(key) => {
                write!(f, "the row that it referred to is gone (foreign key {key})")
            }
            Reason::HasOtherParent(key) => {
                write!(f, "a new row has the key that it referred to (foreign key {key})")
            }
            Reason::Refused(constraint) => write!(f, "{constraint} refuses its earlier values"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Decision::*, Reason::*, *};

    /// Each letter is a column, and `-` is NULL.
    fn row(letters: &str) -> Row {
        letters.bytes().map(|letter| (letter != b'-').then(|| vec![letter])).collect()
    }

    #[test]
    fn a_later_time_of_modification_keeps_no_row() {
        let both = RowChange::Updated { before: row("1as"), after: row("1bt") };
        let only_stamp = RowChange::Updated { before: row("1as"), after: row("1at") };
        for (change, now, decision) in [
            (&both, "1bt", Update(vec![1, 2])),
            (&both, "1bu", Update(vec![1])),
            (&both, "1cu", Keep(ChangedSince)),
            (&both, "1au", Nothing),
            (&only_stamp, "1at", Update(vec![2])),
            (&only_stamp, "1au", Keep(ChangedSince)),
        ] {
            assert_eq!(change.decide(Some(&row(now)), &[2]), decision, "{change:?}, {now}");
        }
    }

    #[test]
    fn only_what_the_change_left_is_reverted() {
        let updated = RowChange::Updated { before: row("1a-x"), after: row("1bcx") };
        let deleted = RowChange::Deleted(row("1a"));
        let inserted = RowChange::Inserted(row("1a"));
        for (change, now, decision) in [
            (&updated, Some("1bcx"), Update(vec![1, 2])),
            (&updated, Some("1bcy"), Update(vec![1, 2])),
            (&updated, Some("1bdx"), Keep(ChangedSince)),
            (&updated, Some("1acx"), Keep(ChangedSince)),
            (&updated, Some("1a-y"), Nothing),
            (&updated, None, Keep(DeletedSince)),
            (&deleted, None, Insert),
            (&deleted, Some("1a"), Nothing),
            (&deleted, Some("1b"), Keep(HasSuccessor)),
            (&inserted, Some("1a"), Delete),
            (&inserted, Some("1-"), Keep(ChangedSince)),
            (&inserted, None, Nothing),
        ] {
            assert_eq!(change.decide(now.map(row).as_ref(), &[]), decision, "{change:?}, {now:?}");
        }
    }
}
