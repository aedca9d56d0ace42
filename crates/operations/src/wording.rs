//! The words with which messages, the command line and the dashboard refer to a kind of operation.

use crate::{record::OperationRecord, registry::DynRegistry, view::OperationView};
use mainstay_model::text::kind_in_words;

/// How users read about a kind of operation. In its phrases, `{}` stands for the name of the
/// cluster or group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Wording {
    title: &'static str,
    name: Option<&'static str>,
    pub(crate) failure: &'static str,
    pub(crate) damage: Option<&'static str>,
    doing: Option<&'static str>,
    done: Option<&'static str>,
}

impl Wording {
    /// `title` heads the operation in the dashboard: "Back up". `failure` precedes the reason for a
    /// failure: "could not back up {}".
    pub const fn new(title: &'static str, failure: &'static str) -> Self {
        Wording { title, name: None, failure, damage: None, doing: None, done: None }
    }

    /// Sets the name within a sentence, such as "backup". The default is the kind, with spaces.
    pub const fn named(mut self, name: &'static str) -> Self {
        self.name = Some(name);
        self
    }

    /// Sets the phrases for a running and a successful operation: "Backing up {}" and "Backed up
    /// {}". Without them, the dashboard shows the title.
    pub const fn progress(mut self, doing: &'static str, done: &'static str) -> Self {
        self.doing = Some(doing);
        self.done = Some(done);
        self
    }

    /// Sets the phrase that replaces `failure` if the operation found damaged data.
    pub const fn on_damage(mut self, damage: &'static str) -> Self {
        self.damage = Some(damage);
        self
    }
}

fn name(kind: &str, wording: Option<&Wording>) -> String {
    wording.and_then(|wording| wording.name).map_or_else(|| kind_in_words(kind), String::from)
}

impl OperationView {
    /// The operation's name within a sentence, such as "backup".
    pub fn name(&self) -> String {
        name(&self.kind, self.wording)
    }

    /// A heading such as "Back up". `None` if this version does not know the kind.
    pub fn title(&self) -> Option<&'static str> {
        self.wording.map(|wording| wording.title)
    }

    /// A phrase such as "Backing up shop". `None` without a cluster, or if the kind has none.
    pub fn doing_phrase(&self) -> Option<String> {
        Some(self.wording?.doing?.replace("{}", self.cluster_name()?))
    }

    /// A phrase such as "Backed up shop". `None` without a cluster, or if the kind has none.
    pub fn done_phrase(&self) -> Option<String> {
        Some(self.wording?.done?.replace("{}", self.cluster_name()?))
    }

    pub(crate) fn cluster_name(&self) -> Option<&str> {
        self.cluster.as_deref().filter(|name| !name.is_empty())
    }
}

impl DynRegistry {
    /// The name of this kind of operation within a sentence.
    pub fn name(&self, kind: &str) -> String {
        name(kind, self.wording(kind))
    }

    /// The operation's name with its ID, such as "backup (op_1)".
    pub fn name_with_id(&self, record: &OperationRecord) -> String {
        format!("{} ({})", self.name(&record.kind), record.id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{next_action::tests::record, view::StepStatus};

    const BACK_UP: Wording = Wording::new("Back up", "could not back up {}")
        .named("backup")
        .progress("Backing up {}", "Backed up {}");

    #[test]
    fn phrases_name_the_cluster() {
        let mut view = record([StepStatus::Pending; 4]).view(Some(&BACK_UP));
        assert_eq!(view.name(), "backup");
        assert_eq!(view.title(), Some("Back up"));
        assert_eq!(view.doing_phrase(), None);
        view.cluster = Some("shop".into());
        assert_eq!(view.doing_phrase().as_deref(), Some("Backing up shop"));
        assert_eq!(view.done_phrase().as_deref(), Some("Backed up shop"));
    }

    #[test]
    fn an_unknown_kind_is_readable() {
        assert_eq!(DynRegistry::default().name("new_kind"), "new kind");
    }
}
