//! Remedies: the next steps that bring an unhealthy cluster back. They are computed on demand and
//! never stored.

use crate::{Action, ActionKind, Message, Time, open_enum::OpenEnum};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// What a remedy does. `start`: starts the cluster. `restart_node`, `promote`, `resync`, `rewind`
/// and `remove_node`: the request of that name for the node in `target`. `restore`: restores the
/// backup in `target` into the cluster, up to `until` if that is set. `undo_restore`: returns to
/// the data from before the restore in `target`. `start_empty`: starts the cluster without its
/// data. `retry`, `cancel`, `force_cancel` and `abandon`: that decision about the operation in
/// `target`. `remove_host`: gives up the host in `target`. `wait`: Mainstay is at work, so check
/// again by `until`. `manual`: work outside of Mainstay.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum RemedyAction {
    Start,
    RestartNode,
    Promote,
    /// Rebuild a node from its primary.
    Resync,
    Rewind,
    RemoveNode,
    Restore,
    UndoRestore,
    /// Start the cluster without its data.
    StartEmpty,
    Retry,
    Cancel,
    ForceCancel,
    Abandon,
    RemoveHost,
    /// Mainstay is at work, so check again later.
    Wait,
    /// Work outside of Mainstay.
    Manual,
}

impl RemedyAction {
    /// Whether an API request performs this repair step, unlike waiting and manual work.
    pub fn is_request(self) -> bool {
        !matches!(self, RemedyAction::Wait | RemedyAction::Manual)
    }

    /// Whether this repair step cancels another user's operation, or removes a node or host.
    /// `cluster repair --yes` never chooses such a step.
    pub fn needs_decision(self) -> bool {
        matches!(
            self,
            RemedyAction::Cancel
                | RemedyAction::ForceCancel
                | RemedyAction::RemoveHost
                | RemedyAction::RemoveNode
        )
    }
}

/// Acknowledged writes that the cluster lacks after a remedy: `none`; `after` (at most those after
/// the time in `loses_after`); or `unknown`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum RemedyLoss {
    None,
    /// At most the writes after `Remedy::loses_after` are lost.
    After,
    Unknown,
}

/// A step that brings an unhealthy cluster closer to health. Mainstay has checked that its request
/// would be accepted.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Remedy {
    /// What the remedy does.
    #[schema(value_type = RemedyAction)]
    pub action: OpenEnum<RemedyAction>,
    /// Name of the node, host or disk, or ID of the operation, backup or restore. `null` if the
    /// action is about the whole cluster.
    pub target: Option<String>,
    /// The deadline of a wait, or the point in time of a restore. Otherwise `null`.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub until: Option<Time>,
    /// What to do, in a few words, such as `Promote shop-2`.
    pub title: String,
    /// What is wrong, in one sentence.
    pub reason: String,
    /// Which acknowledged writes the cluster lacks afterwards.
    #[schema(value_type = RemedyLoss)]
    pub loss: OpenEnum<RemedyLoss>,
    /// Writes up to this time are kept. `null` unless `loss` is `after`.
    #[schema(value_type = Option<String>, format = DateTime)]
    pub loses_after: Option<Time>,
    /// The command that performs the remedy. `null` for most manual work and waits.
    pub command: Option<String>,
    /// The actions that `title`, `reason` and `command` quote. Absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub actions: Vec<Action>,
}

impl Remedy {
    /// Returns the action. An action that only a later version knows counts as manual work, so it
    /// is never performed.
    pub fn known_action(&self) -> RemedyAction {
        self.action.known().unwrap_or(RemedyAction::Manual)
    }

    /// Returns the loss. A value that only a later version knows counts as `Unknown`.
    pub fn known_loss(&self) -> RemedyLoss {
        self.loss.known().unwrap_or(RemedyLoss::Unknown)
    }

    /// Whether this repair step loses more writes than the user has agreed to, which `loss` and
    /// `loses_after` describe.
    pub fn loses_more_than(&self, loss: RemedyLoss, loses_after: Option<Time>) -> bool {
        match (self.known_loss(), loss) {
            (RemedyLoss::None, _) | (_, RemedyLoss::Unknown) => false,
            (RemedyLoss::After, RemedyLoss::After) => {
                loses_after.is_none() || self.loses_after < loses_after
            }
            (RemedyLoss::After, RemedyLoss::None) | (RemedyLoss::Unknown, _) => true,
        }
    }

    /// Whether both remedies have the same action, target and reason.
    pub fn is_same_as(&self, other: &Remedy) -> bool {
        (self.action, &self.target, &self.reason) == (other.action, &other.target, &other.reason)
    }

    /// The writes that the remedy loses, worded for a message: `loses nothing`.
    pub fn describe_loss(&self) -> String {
        match (self.known_loss(), self.loses_after) {
            (RemedyLoss::None, _) => "loses nothing".into(),
            (RemedyLoss::After, Some(at)) => format!("loses the writes after {at}"),
            _ => "may lose writes".into(),
        }
    }

    /// The remedy with its command and its loss, worded to end a message.
    pub fn advice(&self) -> String {
        let mut letters = self.title.chars();
        let title: String =
            letters.next().into_iter().flat_map(char::to_lowercase).chain(letters).collect();
        let loss = if self.loss == RemedyLoss::None {
            String::new()
        } else {
            format!(", which {}", self.describe_loss())
        };
        // For a wait, only the title is given.
        let shows_command = self.action != RemedyAction::Wait;
        match &self.command {
            Some(command) if shows_command => format!("{title} with `{command}`{loss}"),
            _ => title,
        }
    }
}

/// The first three remedies, worded to end a message. `None` if there are none.
pub fn advice(remedies: &[Remedy]) -> Option<String> {
    let choices: Vec<String> = remedies.iter().take(3).map(Remedy::advice).collect();
    (!choices.is_empty()).then(|| format!("what to do: {}", choices.join(", or ")))
}

/// A pointer to `cluster repair`. Stored messages end with it instead of a remedy, which could be
/// outdated when they are read.
pub fn repair_hint(cluster: &str) -> Message {
    let repair = ActionKind::RepairCluster.on(cluster);
    Message::new(format!("{repair} shows what to do"), [repair])
}

/// The next step for `cluster repair --yes`: the first that loses no writes, and needs neither
/// manual work nor a decision. It skips `tried`: the steps performed, and the expired waits.
pub fn next_unattended<'a>(remedies: &'a [Remedy], tried: &[Remedy]) -> Option<&'a Remedy> {
    let is_harmless = |remedy: &&Remedy| {
        remedy.loss == RemedyLoss::None && !remedy.known_action().needs_decision()
    };
    let is_new = |remedy: &&Remedy| !tried.iter().any(|earlier| earlier.is_same_as(remedy));
    remedies
        .iter()
        .filter(|remedy| remedy.known_action() != RemedyAction::Manual)
        .filter(is_harmless)
        .find(is_new)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn remedy(action: RemedyAction, loss: RemedyLoss, loses_after: Option<i64>) -> Remedy {
        Remedy {
            action: action.into(),
            target: None,
            until: None,
            title: "Promote shop-2".into(),
            reason: String::new(),
            loss: loss.into(),
            loses_after: loses_after.map(Time),
            command: Some("mainstay node promote shop shop-2".into()),
            actions: vec![],
        }
    }

    #[test]
    fn a_loss_has_grown_if_it_begins_earlier_or_is_no_longer_known() {
        let by_size = [
            (RemedyLoss::None, None),
            (RemedyLoss::After, Some(9)),
            (RemedyLoss::After, Some(5)),
            (RemedyLoss::Unknown, None),
        ];
        for (size, (loss, after)) in by_size.into_iter().enumerate() {
            for (announced_size, (announced, announced_after)) in by_size.into_iter().enumerate() {
                let has_grown = remedy(RemedyAction::Promote, loss, after)
                    .loses_more_than(announced, announced_after.map(Time));
                assert_eq!(
                    has_grown,
                    size > announced_size,
                    "{loss:?} {after:?} against {announced:?} {announced_after:?}"
                );
            }
        }
    }

    #[test]
    fn an_unattended_repair_loses_nothing_and_repeats_nothing() {
        let remedies = [
            remedy(RemedyAction::Manual, RemedyLoss::None, None),
            remedy(RemedyAction::RemoveHost, RemedyLoss::None, None),
            remedy(RemedyAction::Promote, RemedyLoss::Unknown, None),
            remedy(RemedyAction::Resync, RemedyLoss::None, None),
        ];
        assert_eq!(next_unattended(&remedies, &[]), remedies.last());
        assert_eq!(next_unattended(&remedies, &remedies[3..]), None);
    }

    #[test]
    fn advice_names_the_command_and_the_loss() {
        let said = advice(&[remedy(RemedyAction::Promote, RemedyLoss::Unknown, None)]);
        assert_eq!(
            said.unwrap(),
            "what to do: promote shop-2 with `mainstay node promote shop shop-2`, which may lose writes"
        );
        assert_eq!(advice(&[]), None);
    }
}
