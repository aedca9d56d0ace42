//! Collects the statements that a scratch server has refused, and turns them into failed checks.

use mainstay_engine_support::migrating::sanitize_server_message;
use mainstay_model::{Sensitive, migration::MigrationCheck, text::pluralize};

pub(super) const NAME: &str = "definitions";

/// The most obstacles that get a check of their own.
const MAX_LISTED: usize = 50;

#[derive(Default)]
pub(super) struct Obstacles {
    /// Each obstacle, with the number of statements that fail only because of it.
    found: Vec<(MigrationCheck, u64)>,
    /// The objects that were not created, each with the index of its obstacle.
    missing: Vec<(String, usize)>,
}

/// Whether a message of the server names this object, with or without its schema.
fn mentions(message: &str, name: &str) -> bool {
    message.match_indices(name).any(|(start, _)| {
        let before = message[..start].chars().next_back();
        let after = message[start + name.len()..].chars().next();
        matches!(
            (before, after),
            (Some('"' | '.'), Some('"' | '(' | ' ' | '[')) | (Some(' '), Some('('))
        )
    })
}

impl Obstacles {
    /// Records a refused statement, which would have created the object `created`. If the message
    /// names an object that is missing, it is only counted with that one's obstacle.
    pub fn add(&mut self, heading: &str, created: Option<String>, message: &str, fix: &str) {
        let cause = self.missing.iter().find(|(name, _)| mentions(message, name));
        let index = match cause.map(|(_, index)| *index) {
            Some(index) => {
                self.found[index].1 += 1;
                index
            }
            None => {
                let detail = format!("{heading}: {}", sanitize_server_message(message));
                let detail = Sensitive(detail).to_string();
                self.found.push((MigrationCheck::stop(NAME, detail, fix), 0));
                self.found.len() - 1
            }
        };
        self.missing.extend(created.filter(|name| !name.is_empty()).map(|name| (name, index)));
    }

    /// Whether the message is about an object that is missing because of an obstacle.
    pub fn explains(&self, message: &str) -> bool {
        self.missing.iter().any(|(name, _)| mentions(message, name))
    }

    pub fn is_empty(&self) -> bool {
        self.found.is_empty()
    }

    /// Returns a failed check for each obstacle, or one that has passed.
    pub fn into_checks(self) -> Vec<MigrationCheck> {
        if self.is_empty() {
            return vec![MigrationCheck::ok(NAME, "a scratch server has accepted all definitions")];
        }
        let unlisted = self.found.len().saturating_sub(MAX_LISTED) as u64;
        let mut checks = vec![];
        for (mut check, followers) in self.found.into_iter().take(MAX_LISTED) {
            if followers > 0 {
                check.detail +=
                    &format!(" (needed by {})", pluralize(followers, "later statement"));
            }
            checks.push(check);
        }
        checks.extend((unlisted > 0).then(|| {
            let finding =
                format!("the server has also refused {}", pluralize(unlisted, "other statement"));
            MigrationCheck::stop(NAME, finding, "remove the obstacles above, and check again")
        }));
        checks
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_that_follows_from_another_is_only_counted() {
        let mut obstacles = Obstacles::default();
        let mut add = |created: &str, message: &str| {
            obstacles.add("CREATE", Some(created.into()), message, "")
        };
        add("archive", "foreign-data wrapper \"postgres_fdw\" does not exist");
        add("old", "server \"archive\" does not exist");
        add("all_orders", "relation \"public.old\" does not exist");
        add("stamp", "function public.gold() does not exist");
        let details: Vec<String> = obstacles.into_checks().into_iter().map(|c| c.detail).collect();
        assert_eq!(details.len(), 2, "{details:?}");
        assert!(details[0].ends_with("(needed by 2 later statements)"), "{details:?}");
    }
}
