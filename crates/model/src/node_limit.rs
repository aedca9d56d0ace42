//! The resources that a database server can exhaust: connections, memory, transaction IDs, the
//! values of a sequence, its disk.

use crate::{Action, amount, open_enum::OpenEnum};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// What is limited: `connections`, `memory`, `transaction_ids`, `multixact_ids`,
/// `multixact_members`, `sequence` (the sequence or auto-increment column that is nearest to its
/// end) or `disk`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum LimitName {
    Connections,
    Memory,
    TransactionIds,
    MultixactIds,
    MultixactMembers,
    Sequence,
    Disk,
}

/// What happens at a limit: `refuses_connections`, `refuses_writes`, `refuses_inserts` (into the
/// tables of one sequence) or `evicts` (a cache deletes keys by its policy, and keeps working).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum LimitEffect {
    RefusesConnections,
    RefusesWrites,
    RefusesInserts,
    Evicts,
}

/// A limit of a node, and how much of it is used.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct NodeLimit {
    /// What is limited.
    #[schema(value_type = LimitName)]
    pub name: OpenEnum<LimitName>,
    /// The sequence, column or disk. Absent for limits of the whole server.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub object: Option<String>,
    /// How much is used; in bytes for `memory` and `disk`.
    pub used: u64,
    /// How much can be used.
    pub max: u64,
    /// What happens at the limit.
    #[schema(value_type = LimitEffect)]
    pub effect: OpenEnum<LimitEffect>,
    /// What helps.
    pub advice: String,
    /// What `advice` advises. Absent if it quotes no command.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub advice_actions: Vec<Action>,
    /// Days until the limit is reached at the current rate. Absent if there is no trend, and for
    /// all but `disk`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub days_to_full: Option<f64>,
}

/// A sequence or auto-increment column that does not cycle.
#[derive(Debug, Clone, Copy)]
pub struct Sequence {
    /// The last value that the sequence has generated.
    pub last: i128,
    /// The increment between two values. Negative for a descending sequence.
    pub step: i128,
    /// The lowest value that the sequence can generate.
    pub min: i128,
    /// The highest value that the sequence can generate.
    pub max: i128,
}

impl LimitName {
    pub fn as_str(self) -> &'static str {
        match self {
            LimitName::Connections => "connections",
            LimitName::Memory => "memory",
            LimitName::TransactionIds => "transaction_ids",
            LimitName::MultixactIds => "multixact_ids",
            LimitName::MultixactMembers => "multixact_members",
            LimitName::Sequence => "sequence",
            LimitName::Disk => "disk",
        }
    }
}

impl LimitEffect {
    /// The effect, worded to follow the name of a node in a message: `refuses writes`.
    pub fn present_tense(self) -> &'static str {
        match self {
            LimitEffect::RefusesConnections => "refuses new connections",
            LimitEffect::RefusesWrites => "refuses writes",
            LimitEffect::RefusesInserts => "refuses inserts",
            LimitEffect::Evicts => "evicts keys",
        }
    }

    /// The effect, worded to follow "it will".
    pub fn infinitive(self) -> &'static str {
        match self {
            LimitEffect::RefusesConnections => "refuse new connections",
            LimitEffect::RefusesWrites => "refuse writes",
            LimitEffect::RefusesInserts => "refuse inserts",
            LimitEffect::Evicts => "evict keys",
        }
    }
}

impl NodeLimit {
    /// A limit of the whole server with its usage. `used` is capped at `max`.
    pub fn new(
        name: LimitName,
        used: u64,
        max: u64,
        effect: LimitEffect,
        advice: String,
    ) -> NodeLimit {
        NodeLimit {
            name: name.into(),
            object: None,
            used: used.min(max),
            max,
            effect: effect.into(),
            advice,
            advice_actions: vec![],
            days_to_full: None,
        }
    }

    /// Sets the actions that the advice quotes.
    pub fn with_actions(self, advice_actions: Vec<Action>) -> NodeLimit {
        NodeLimit { advice_actions, ..self }
    }

    /// How much of the limit is used, from 0 to 100.
    pub fn percent(&self) -> f64 {
        self.used as f64 * 100.0 / self.max.max(1) as f64
    }

    /// Whether clients get errors because of this limit.
    pub fn refuses_clients(&self) -> bool {
        self.used >= self.max && self.effect != LimitEffect::Evicts
    }

    /// Names the limited resource for a message, without numbers that change over time:
    /// `its 40 connections`.
    pub fn subject(&self) -> String {
        let Some(name) = self.name.known() else {
            return format!("its {}", self.name.text(LimitName::as_str));
        };
        match name {
            LimitName::Connections => format!("its {} connections", self.max),
            LimitName::Memory => format!("its {} of memory", amount::approximate_size(self.max)),
            LimitName::TransactionIds => "its transaction IDs".into(),
            LimitName::MultixactIds => "its multixact IDs".into(),
            LimitName::MultixactMembers => "its space for multixact members".into(),
            LimitName::Sequence => {
                format!("the values of {}", self.object.as_deref().unwrap_or("a sequence"))
            }
            LimitName::Disk => "its disk space".into(),
        }
    }

    /// Why a node at this limit refuses its clients, and what helps.
    pub fn reason(&self) -> String {
        format!("it has used up {}; {}", self.subject(), self.advice)
    }
}

impl Sequence {
    /// Returns the number of used values and of all values. All count as used if the next step
    /// would pass the end.
    pub fn usage(&self) -> (u64, u64) {
        let all = (self.max - self.min + 1).max(1);
        let passed =
            if self.step > 0 { self.last - self.min + 1 } else { self.max - self.last + 1 };
        let used = if all - passed < self.step.abs() { all } else { passed.max(0) };
        let saturated = |values: i128| u64::try_from(values).unwrap_or(u64::MAX);
        (saturated(used), saturated(all))
    }

    /// The sequence's usage as a limit. `object` names the sequence: `the sequence orders_id_seq`.
    pub fn usage_as_limit(&self, object: String, advice: &str) -> NodeLimit {
        let (used, all) = self.usage();
        NodeLimit {
            object: Some(object),
            ..NodeLimit::new(
                LimitName::Sequence,
                used,
                all,
                LimitEffect::RefusesInserts,
                advice.into(),
            )
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sequence_is_used_up_when_its_next_step_does_not_fit() {
        for (last, step, min, max, usage) in [
            (5, 1, 1, 100, (5, 100)),
            (99, 1, 1, 100, (99, 100)),
            (100, 1, 1, 100, (100, 100)),
            (95, 10, 1, 100, (100, 100)),
            (101, 1, 1, 100, (100, 100)),
            (1004, 1, 1000, 1099, (5, 100)),
            (-5, -1, -100, -1, (5, 100)),
            (-100, -1, -100, -1, (100, 100)),
            (-999, 1, 1, 100, (0, 100)),
            (i128::from(i64::MIN), 1, i128::from(i64::MIN), i128::from(i64::MAX), (1, u64::MAX)),
        ] {
            let sequence = Sequence { last, step, min, max };
            assert_eq!(sequence.usage(), usage, "{sequence:?}");
        }
    }
}
