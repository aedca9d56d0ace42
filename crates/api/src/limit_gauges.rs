//! The limits of a node in `/metrics`.

use mainstay_control::requests::clusters::NodeView;
use mainstay_model::node_limit::{LimitEffect, LimitName};

pub(crate) struct LimitGauge {
    pub name: &'static str,
    pub help: &'static str,
    /// The labels that follow those of the cluster.
    pub labels: Vec<(&'static str, String)>,
    pub value: f64,
}

/// The memory of a cache that evicts is left out, as it is meant to be full and must not match an
/// alert rule.
pub(crate) fn node_gauges(view: &NodeView) -> Vec<LimitGauge> {
    let mut gauges = vec![];
    for limit in view.limits.iter().filter(|limit| limit.effect != LimitEffect::Evicts) {
        let labels = vec![
            ("node", view.node.name.clone()),
            ("limit", limit.name.text(LimitName::as_str).to_string()),
        ];
        let help = "How much of a limit the node uses; bytes for memory and disk";
        gauges.push(LimitGauge {
            name: "limit_used",
            help,
            labels: labels.clone(),
            value: limit.used as f64,
        });
        let help = "The limit at which the node refuses connections or writes";
        gauges.push(LimitGauge { name: "limit_max", help, labels, value: limit.max as f64 });
    }
    gauges
}
