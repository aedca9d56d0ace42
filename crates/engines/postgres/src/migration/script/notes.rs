//! Reports the statements that were skipped while loading a dump, with one note for each reason.

use mainstay_model::text::pluralize;

/// The most reasons that get their own note. Further ones share one.
const MAX_REASONS: usize = 100;

#[derive(Default)]
pub(super) struct Notes {
    /// Each reason, with its first statement and the number of further ones.
    left_out: Vec<(String, String, u64)>,
    /// Complete notes that are not grouped by a reason. They are reported first.
    pub others: Vec<String>,
}

impl Notes {
    pub fn leave_out(&mut self, statement: String, reason: &str) {
        let is_full = self.left_out.len() >= MAX_REASONS
            && self.left_out.iter().all(|(known, ..)| known != reason);
        let reason = if is_full { "the server refused them" } else { reason };
        match self.left_out.iter_mut().find(|(known, ..)| known == reason) {
            Some((.., more)) => *more += 1,
            None => self.left_out.push((reason.into(), statement, 0)),
        }
    }

    /// Drops the notes whose reasons need no warning.
    pub fn forget(&mut self, is_needless: impl Fn(&str) -> bool) {
        self.left_out.retain(|(reason, ..)| !is_needless(reason));
    }

    pub fn into_lines(self) -> Vec<String> {
        let format_note = |(reason, first, more): (String, String, u64)| match more {
            0 => format!("left out: {first} ({reason})"),
            _ => format!("left out: {first}, and {} ({reason})", pluralize(more, "more statement")),
        };
        self.others.into_iter().chain(self.left_out.into_iter().map(format_note)).collect()
    }
}
