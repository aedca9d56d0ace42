//! The hosts that have announced their shutdown. This is only in memory, so no entry outlasts a
//! restart of the control plane.

use mainstay_model::{HostId, NodeId, Time};
use parking_lot::Mutex;
use std::collections::{BTreeSet, HashMap};

/// The announced shutdown of each host. `None` is the first host.
#[derive(Default)]
pub(crate) struct HostShutdowns(pub(crate) Mutex<HashMap<Option<HostId>, AnnouncedShutdown>>);

#[derive(Debug, Clone)]
pub(crate) struct AnnouncedShutdown {
    /// When the host announced its shutdown.
    pub since: Time,
    /// The deadline of the announced shutdown: if the host still answers after it, the shutdown
    /// counts as called off.
    pub until: Time,
    /// The primaries that no replica replaces, because only their files have all data.
    pub kept_primaries: BTreeSet<NodeId>,
}

impl AnnouncedShutdown {
    /// Whether the host is back, or never went down. `back_at` is when it last began to answer.
    pub(crate) fn is_over(&self, is_silent: bool, back_at: Option<Time>, now: Time) -> bool {
        let is_back = back_at.is_some_and(|at| at > self.since);
        is_back || !is_silent && now > self.until
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shutdown_ends_when_the_host_is_back_or_has_not_gone_down() {
        let shutdown =
            AnnouncedShutdown { since: Time(10), until: Time(40), kept_primaries: [].into() };
        for (is_silent, back_at, now, is_over) in [
            (false, None, 20, false),
            (false, Some(5), 20, false),
            (true, Some(5), 1000, false),
            (false, Some(25), 26, true),
            (true, Some(25), 1000, true),
            (false, Some(5), 41, true),
        ] {
            assert_eq!(
                shutdown.is_over(is_silent, back_at.map(Time), Time(now)),
                is_over,
                "{is_silent} {back_at:?} {now}"
            );
        }
    }
}
