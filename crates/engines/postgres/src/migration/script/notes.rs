//! Reports the statements that were skipped while loading a dump, with one sentence for each
//! reason.

use mainstay_model::text::pluralize;

/// Reasons beyond these share one sentence.
const MOST: usize = 100;

#[derive(Default)]
pub(super) struct Notes {
    /// The reason, the first statement, and how many more there were.
    left_out: Vec<(String, String, u64)>,
    pub others: Vec<String>,
}

impl Notes {
    pub fn leave_out(&mut self, what: String, why: &str) {
        let is_full =
            self.left_out.len() >= MOST && self.left_out.iter().all(|(reason, ..)| reason != why);
        let why = if is_full { "the server refused them" } else { why };
        match self.left_out.iter_mut().find(|(reason, ..)| reason == why) {
            Some((.., more)) => *more += 1,
            None => self.left_out.push((why.into(), what, 0)),
        }
    }

    pub fn sentences(self) -> Vec<String> {
        let sentence = |(why, first, more): (String, String, u64)| match more {
            0 => format!("left out: {first} ({why})"),
            _ => format!("left out: {first}, and {} ({why})", pluralize(more, "more statement")),
        };
        self.others.into_iter().chain(self.left_out.into_iter().map(sentence)).collect()
    }
}
