//! Which control plane of an installation is the active one, if a recovery has made a second one.

use crate::{Error, ErrorCode, Time};
use serde::{Deserialize, Serialize};
use std::net::IpAddr;

const MAX_MACHINE_CHARS: usize = 63;

/// The rank of a control plane, like a term in Raft: if a recovery or takeover has made a second
/// one, the one with the higher rank is active. The default is the rank of a control plane that has
/// never replaced another one.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LeadershipClaim {
    /// Of two control planes, the one with the higher number is active. 0 for a control plane that
    /// has never replaced another one.
    pub number: i64,
    /// When this control plane took over from another one, by its own machine's clock.
    pub at: Time,
    /// The name of the machine whose control plane took over, reduced to characters that are safe
    /// in file names.
    pub machine: String,
}

impl LeadershipClaim {
    /// The rank of a control plane that takes over on `machine`. Shortens that name to 63
    /// characters that are safe in file names.
    pub fn new(number: i64, at: Time, machine: &str) -> LeadershipClaim {
        let is_plain = |c: &char| c.is_ascii_alphanumeric() || matches!(c, '-' | '.');
        LeadershipClaim {
            number,
            at,
            machine: machine.chars().filter(is_plain).take(MAX_MACHINE_CHARS).collect(),
        }
    }

    /// Whether this control plane has never replaced another one, by a recovery or a takeover.
    pub fn is_original(&self) -> bool {
        self.number == 0
    }

    /// Encodes the control plane's rank as `NUMBER_MICROSECONDS_MACHINE`, for RPC and file names.
    pub fn encode(&self) -> String {
        format!("{}_{}_{}", self.number, self.at.micros(), self.machine)
    }

    /// Parses a control plane's rank from `NUMBER_MICROSECONDS_MACHINE`. `None` if it is malformed.
    pub fn decode(text: &str) -> Option<LeadershipClaim> {
        let mut parts = text.splitn(3, '_');
        let number = parts.next()?.parse().ok()?;
        let at = Time(parts.next()?.parse().ok()?);
        Some(LeadershipClaim::new(number, at, parts.next()?))
    }
}

/// Why a control plane is no longer the active one of its installation.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ReplacementCause {
    /// Another control plane has a higher claim. `source` names the host or storage where it was
    /// found, such as `host db2`.
    By { claim: LeadershipClaim, source: String },
    /// This machine is a clone, and the original answers at this address.
    CloneOf { address: IpAddr },
}

impl ReplacementCause {
    /// The cause as a sentence for users.
    pub fn describe(&self) -> String {
        match self {
            ReplacementCause::By { claim, source } => {
                format!(
                    "this Mainstay was replaced by the one on machine {} at {}, according to {source}",
                    claim.machine,
                    claim.at.format_utc()
                )
            }
            ReplacementCause::CloneOf { address } => {
                format!("this Mainstay is a clone of the one that runs at {address}")
            }
        }
    }

    /// The error for every request that would change something.
    pub fn to_error(&self) -> Error {
        let advice = "it changes nothing. Use the other Mainstay, or make this one lead with `mainstay host take-over`";
        Error::conflict(ErrorCode::ControlPlaneReplaced, self.describe()).with_hint(advice)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_claim_is_read_as_it_was_written() {
        for machine in ["db-1.example.com", "", "a_b/../ü", &"x".repeat(300)] {
            let claim = LeadershipClaim::new(7, Time(-5), machine);
            assert_eq!(LeadershipClaim::decode(&claim.encode()).as_ref(), Some(&claim));
            assert!(!claim.machine.contains(['/', '_']), "{claim:?}");
            assert!(claim.machine.len() <= MAX_MACHINE_CHARS, "{claim:?}");
        }
        for text in ["", "7", "7_1", "x_1_a", "7_x_a"] {
            assert_eq!(LeadershipClaim::decode(text), None, "{text}");
        }
    }

    #[test]
    fn the_number_decides_before_the_clock() {
        assert!(LeadershipClaim::new(2, Time(1), "a") > LeadershipClaim::new(1, Time(9), "z"));
        assert!(LeadershipClaim::new(1, Time(2), "a") > LeadershipClaim::new(1, Time(1), "z"));
    }
}
