//! The limits in `mainstay cluster show`.

use crate::output::bytes;
use mainstay_api_types::{LimitEffect, LimitName, Node, NodeLimit};
use mainstay_model::{node::NodeRole, open_enum::OpenEnum, text::pluralize};
use std::collections::BTreeSet;

/// Returns one field for each kind of limit, from the primary that is nearest to it.
pub fn fields(nodes: &[Node]) -> Vec<(&'static str, String)> {
    let titles = [
        (LimitName::Connections, "connections"),
        (LimitName::Memory, "memory"),
        (LimitName::Disk, "disk"),
        (LimitName::TransactionIds, "transaction IDs"),
        (LimitName::MultixactIds, "multixact IDs"),
        (LimitName::MultixactMembers, "multixact members"),
        (LimitName::Sequence, "fullest sequence"),
    ];
    let limits =
        nodes.iter().filter(|node| node.role == NodeRole::Primary).flat_map(|node| &node.limits);
    let limits: Vec<&NodeLimit> = limits.collect();
    let unknown: BTreeSet<OpenEnum<LimitName>> =
        limits.iter().map(|limit| limit.name).filter(|name| name.known().is_none()).collect();
    let field = |(name, title): (OpenEnum<LimitName>, &'static str)| {
        let fullest = limits
            .iter()
            .filter(|limit| limit.name == name)
            .max_by(|a, b| a.percent().total_cmp(&b.percent()))?;
        Some((title, usage(fullest)))
    };
    let known = titles.into_iter().map(|(name, title)| (OpenEnum::Known(name), title));
    let unknown = unknown.into_iter().map(|name| (name, name.text(LimitName::as_str)));
    known.chain(unknown).filter_map(field).collect()
}

fn usage(limit: &NodeLimit) -> String {
    let used = match limit.name.known() {
        Some(LimitName::Connections) | None => format!("{} of {}", limit.used, limit.max),
        Some(LimitName::Memory | LimitName::Disk) => {
            format!("{} of {}", bytes(limit.used), bytes(limit.max))
        }
        Some(LimitName::TransactionIds | LimitName::MultixactIds | LimitName::MultixactMembers) => {
            format!("{} % used", limit.percent().floor())
        }
        Some(LimitName::Sequence) => {
            format!("{} % of {}", limit.percent().floor(), limit.subject())
        }
    };
    match limit.days_to_full {
        Some(days) if days < 1.0 => format!("{used}; full in less than a day"),
        Some(days) => format!("{used}; full in {}", pluralize(days.round() as u64, "day")),
        None if limit.effect == LimitEffect::Evicts => {
            format!("{used}; keys are evicted at the limit")
        }
        None => used,
    }
}
