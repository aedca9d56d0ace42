//! Decides with which claim a control plane starts. The control plane with the highest claim leads
//! the installation.
//!
//! A *claim* is a number that grows with each recovery or move of the control plane. Hosts and
//! storages remember the highest one that they have seen, so a replaced control plane learns of its
//! successor.

use mainstay_model::{
    Time,
    claim::{LeadershipClaim, ReplacementCause},
};

/// What has happened to Mainstay's own database since its claim was made.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Start {
    /// Nothing has happened to it.
    Usual,
    /// The first host has another address. It may be a copy of a machine that comes back.
    Moved,
    /// It was just restored from a backup, so this control plane replaces all earlier ones.
    Recovered,
    /// A version of Mainstay that had no claims restored it at this time, and has run since. A
    /// later recovery may have replaced this control plane in turn.
    RecoveredEarlier(Time),
}

/// Returns a claim that is higher than `highest`. Its number is at least the time in microseconds,
/// so it is also above the claims that could not be read, as far as clocks agree.
pub fn claim_above(highest: &LeadershipClaim, now: Time, machine: &str) -> LeadershipClaim {
    LeadershipClaim::new(highest.number.saturating_add(1).max(now.micros()), now, machine)
}

/// Returns the claim to lead with. `highest_seen` is the highest claim of the hosts and storages
/// that answered, with its source. The error means that another control plane has replaced this
/// one.
pub fn decide(
    start: Start,
    own: &LeadershipClaim,
    highest_seen: Option<(LeadershipClaim, String)>,
    now: Time,
    machine: &str,
) -> Result<LeadershipClaim, ReplacementCause> {
    let claim = match start {
        Start::Recovered => {
            return Ok(claim_above(
                highest_seen.as_ref().map_or(own, |(claim, _)| claim.max(own)),
                now,
                machine,
            ));
        }
        Start::RecoveredEarlier(at) => claim_above(own, at, machine),
        Start::Usual | Start::Moved => own.clone(),
    };
    match highest_seen {
        Some((highest_seen, source)) if highest_seen > claim => {
            Err(ReplacementCause::By { claim: highest_seen, source })
        }
        // A move only adds 1 and ignores the clock, so that its claim stays below that of a
        // recovery which is not known here.
        _ if start == Start::Moved => {
            Ok(LeadershipClaim::new(claim.number.saturating_add(1), now, machine))
        }
        _ => Ok(claim),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_recovery_outranks_the_claims_that_it_finds() {
        let now = Time(100);
        let claim = |number| LeadershipClaim::new(number, Time(1), "old");
        let rows = [
            (Start::Usual, 0, None, Some(0)),
            (Start::Usual, 50, Some(50), Some(50)),
            (Start::Usual, 50, Some(40), Some(50)),
            (Start::Usual, 50, Some(60), None),
            (Start::Recovered, 0, None, Some(100)),
            // The backup is older than the last recovery, whose clock was right or ahead.
            (Start::Recovered, 0, Some(60), Some(100)),
            (Start::Recovered, 0, Some(900), Some(901)),
            (Start::Recovered, 900, None, Some(901)),
            (Start::Recovered, 900, Some(60), Some(901)),
            (Start::Moved, 50, Some(50), Some(51)),
            (Start::Moved, 0, Some(1), None),
            (Start::RecoveredEarlier(Time(70)), 0, Some(60), Some(70)),
            (Start::RecoveredEarlier(Time(70)), 0, Some(80), None),
        ];
        for (start, own, found, expected) in rows {
            let decided = decide(
                start,
                &claim(own),
                found.map(|number| (claim(number), "host b".into())),
                now,
                "new",
            );
            assert_eq!(
                decided.ok().map(|claim| claim.number),
                expected,
                "{start:?} {own} {found:?}"
            );
        }
    }
}
