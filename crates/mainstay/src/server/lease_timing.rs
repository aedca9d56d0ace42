//! The times of the control plane's lease: how long it lasts, and when a standby may take it. All
//! are in milliseconds, and points in time count from the boot of a host.

use super::control_plane_config::ControlPlaneConfig;
use std::path::Path;

/// The duration of the lease if the database is not in the system cluster.
pub(super) const LEASE_MS: u64 = 8_000;
/// A standby waits this much longer than the leader may need for a renewal.
const TAKEOVER_MARGIN_MS: u64 = 4_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LeaseTiming {
    /// The leader steps down this long after it sent the last renewal that succeeded.
    pub lease: u64,
    /// How long the database may take to fail over, also from a primary that hangs.
    pub slow_failover: u64,
    /// Whether a standby takes over sooner from a host that accepts no connection.
    is_loss_checked: bool,
}

impl LeaseTiming {
    pub(crate) fn read(control_plane: &ControlPlaneConfig, data_dir: &Path) -> LeaseTiming {
        match control_plane.shared.cluster {
            Some(_) => LeaseTiming::for_system_cluster(mainstay_agent::primary_lease_ms(data_dir)),
            None => {
                LeaseTiming { lease: LEASE_MS, slow_failover: LEASE_MS, is_loss_checked: false }
            }
        }
    }

    /// The lease outlasts the failover after the loss of the primary's host, so that this does not
    /// restart the leader.
    fn for_system_cluster(primary_lease: u64) -> LeaseTiming {
        LeaseTiming {
            lease: 2 * primary_lease + 1_000,
            slow_failover: 2 * primary_lease + 6_000,
            is_loss_checked: true,
        }
    }
}

/// The most time that passes on one host while `duration` passes on another.
fn with_drift(duration: u64) -> u64 {
    duration + duration / 20
}

/// What a standby knows about the leader's last renewal.
#[derive(Debug, Clone, Copy)]
pub(super) struct LastRenewal {
    term: i64,
    /// When the leader sent it, by the leader's clock.
    counter: Option<u64>,
    /// The leader sent it no later than this, by the standby's clock.
    sent_by: u64,
    /// Since when the standby has seen it without an outage of the database.
    seen_since: Option<u64>,
}

impl LastRenewal {
    /// Adds a reading of the lease to what was known `before`.
    pub(super) fn after_reading(
        before: Option<LastRenewal>,
        (term, counter): (i64, Option<u64>),
        now: u64,
    ) -> LastRenewal {
        let new = LastRenewal { term, counter, sent_by: now, seen_since: Some(now) };
        let Some(before) = before.filter(|before| before.term == term) else { return new };
        if before.counter == counter {
            return LastRenewal { seen_since: before.seen_since.or(Some(now)), ..before };
        }
        // A renewal that is first seen after an outage may have been sent before it.
        let interval = counter.zip(before.counter).and_then(|(new, old)| new.checked_sub(old));
        match interval.filter(|_| before.seen_since.is_none()) {
            Some(interval) => {
                LastRenewal { sent_by: now.min(before.sent_by + with_drift(interval)), ..new }
            }
            None => new,
        }
    }

    pub(super) fn after_outage(self) -> LastRenewal {
        LastRenewal { seen_since: None, ..self }
    }

    pub(super) fn age(&self, now: u64) -> u64 {
        now.saturating_sub(self.sent_by)
    }

    /// Whether the leader has stepped down, so that a standby takes over if that host is lost.
    pub(super) fn has_run_out(&self, timing: LeaseTiming, now: u64) -> bool {
        timing.is_loss_checked && self.age(now) > with_drift(timing.lease)
    }

    /// Whether a standby takes over even from a host that is only slow. After an outage of the
    /// database, that host gets the full time again.
    pub(super) fn is_overdue(&self, timing: LeaseTiming, now: u64) -> bool {
        self.seen_since.is_some_and(|since| now > since + timing.slow_failover + TAKEOVER_MARGIN_MS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_runs_out_from_its_last_renewal_whether_or_not_the_database_answers() {
        let timing = LeaseTiming::for_system_cluster(4_500);
        let first = LastRenewal::after_reading(None, (1, Some(70_000)), 1_000);
        // Each row has what is known, what is read at 8 s, and when the lease has run out and is
        // overdue.
        for (before, reading, runs_out, overdue) in [
            (first, (1, Some(70_000)), 11_500, 20_000),
            (first, (1, Some(71_000)), 18_500, 27_000),
            (first.after_outage(), (1, Some(70_000)), 11_500, 27_000),
            (first.after_outage(), (1, Some(71_000)), 12_550, 27_000),
            (first.after_outage(), (1, Some(90_000)), 18_500, 27_000),
            (first.after_outage(), (1, Some(5)), 18_500, 27_000),
            (first.after_outage(), (2, Some(71_000)), 18_500, 27_000),
            (first.after_outage(), (2, None), 18_500, 27_000),
        ] {
            let last = LastRenewal::after_reading(Some(before), reading, 8_000);
            let has_run_out = [runs_out, runs_out + 1].map(|now| last.has_run_out(timing, now));
            let is_overdue = [overdue, overdue + 1].map(|now| last.is_overdue(timing, now));
            assert_eq!([has_run_out, is_overdue], [[false, true]; 2], "{before:?} {reading:?}");
        }
    }
}
