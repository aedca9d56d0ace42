//! The bytes that the gateways of all hosts carry to and from each node.

use mainstay_model::{HostId, Time, route::Traffic};
use std::{
    collections::{BTreeMap, HashMap},
    sync::Mutex,
};

/// What one gateway has counted, by the address of the node.
pub type Counted = BTreeMap<String, Traffic>;

#[derive(Default)]
pub struct Meters(Mutex<HashMap<Option<HostId>, (Time, Counted)>>);

impl Meters {
    /// Bytes received and sent in a second since the last call, by address. A gateway that has restarted since is left out.
    pub(crate) fn rates(&self, now: Time, hosts: Vec<(Option<HostId>, Counted)>) -> HashMap<String, [f32; 2]> {
        let (mut known, mut sums) = (self.0.lock().unwrap_or_else(std::sync::PoisonError::into_inner), HashMap::<String, [f32; 2]>::new());
        for (host, counted) in &hosts {
            let Some((at, before)) = known.get(host).filter(|(at, _)| now.seconds_since(*at) >= 0.5) else { continue };
            for (address, traffic) in counted {
                let grown = before
                    .get(address)
                    .and_then(|before| traffic.received.checked_sub(before.received).zip(traffic.sent.checked_sub(before.sent)));
                let Some((received, sent)) = grown else { continue };
                let sum = sums.entry(address.clone()).or_default();
                sum.iter_mut().zip([received, sent]).for_each(|(sum, bytes)| *sum += (bytes as f64 / now.seconds_since(*at)) as f32);
            }
        }
        *known = hosts.into_iter().map(|(host, counted)| (host, (now, counted))).collect();
        sums
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rates_of_all_hosts_add_up_and_a_restart_is_no_traffic() {
        let (meters, other) = (Meters::default(), Some(HostId::new()));
        let rates = |second, counts: [u64; 2]| {
            let counted = |received| Counted::from([("node".into(), Traffic { received, sent: 2 * received })]);
            meters
                .rates(Time::default().plus_seconds(second), vec![(None, counted(counts[0])), (other.clone(), counted(counts[1]))])
                .remove("node")
        };
        assert_eq!(rates(0, [1000, 500]), None);
        assert_eq!(rates(5, [1050, 600]), Some([30.0, 60.0]));
        assert_eq!(rates(10, [1100, 7]), Some([10.0, 20.0]));
    }
}
