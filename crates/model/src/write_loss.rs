//! The answer to "did we lose data?" after a failover. Alerts, remedies and the label of the next
//! backup all take it from here.

use crate::NodeId;
use serde::{Deserialize, Serialize};

/// Which acknowledged writes the new primary lacks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum WriteLoss {
    Nothing,
    /// The amount, with its unit.
    AtMost(String),
    /// The amount is unknown. The text says which writes may be missing, or why that is not known.
    Unknown(String),
}

/// What the last failover of a cluster has lost.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailoverLoss {
    /// The nodes that it has fenced.
    pub fenced: Vec<NodeId>,
    pub loss: WriteLoss,
}

impl WriteLoss {
    /// The loss of a primary that was last seen `ahead` of its successor by this amount, if by any.
    /// `period` names the time after that.
    pub fn unknown(ahead: Option<String>, period: &str) -> WriteLoss {
        WriteLoss::Unknown(match ahead {
            Some(amount) => format!("about {amount} are missing, and maybe writes {period}"),
            None => format!("writes {period} may be missing"),
        })
    }

    /// The answer, to stand within a sentence.
    pub fn clause(&self) -> String {
        match self {
            WriteLoss::Nothing => "no acknowledged write was lost".into(),
            WriteLoss::AtMost(amount) => format!("at most {amount} were lost"),
            WriteLoss::Unknown(known) => format!("the data loss is unknown: {known}"),
        }
    }

    /// The answer as a sentence, without its full stop.
    pub fn sentence(&self) -> String {
        let mut sentence = self.clause();
        sentence[..1].make_ascii_uppercase();
        sentence
    }

    /// The description of the first backup after `event`, such as `a failover`.
    pub fn backup_label(&self, event: &str) -> String {
        match self {
            WriteLoss::Nothing => format!("after {event} without data loss"),
            WriteLoss::AtMost(amount) => format!("after {event} that lost at most {amount}"),
            WriteLoss::Unknown(_) => format!("after {event} with unknown data loss"),
        }
    }
}
