//! Plans: how large the nodes of a new cluster are, and whether the host has room for them.

use mainstay_drivers::runtime::HostResources;
use mainstay_model::{
    Error, ErrorCode, Result, amount::approximate_size, error::sanitize, size_plan::SizePlan,
    text::pluralize,
};

/// The plan without limits: nodes share the machine. Clusters have it if no other plan is chosen.
pub const WHOLE_MACHINE_PLAN: &str = "this-machine";

const GB: u64 = 1 << 30;
const HOURS_PER_MONTH: f64 = 730.0;

/// The plans of an installation whose operator has written none.
pub fn defaults() -> Vec<SizePlan> {
    [("small", 1), ("medium", 2), ("large", 4)]
        .map(|(name, cpus)| fixed_size_plan(name, cpus, 2 * cpus * GB, 20 * cpus * GB, None))
        .into()
}

/// Builds a plan of a fixed size. `name` is a valid name, so its first byte is a letter.
pub fn fixed_size_plan(
    name: &str,
    cpus: u64,
    memory_bytes: u64,
    storage_bytes: u64,
    price_per_month: Option<f64>,
) -> SizePlan {
    let (first, rest) = name.split_at(1);
    SizePlan {
        name: name.into(),
        title: format!("{}{rest}", first.to_uppercase()),
        cpus,
        memory_bytes,
        storage_bytes,
        shared: false,
        price_per_hour: price_per_month.map(|price| price / HOURS_PER_MONTH),
        price_per_month,
        unavailable: None,
    }
}

pub fn whole_machine_plan(host: &HostResources) -> SizePlan {
    let whole_host = fixed_size_plan(
        WHOLE_MACHINE_PLAN,
        host.cpus.into(),
        host.memory_bytes,
        host.disk_total_bytes,
        None,
    );
    SizePlan { title: "This machine".into(), shared: true, ..whole_host }
}

/// Says which resource the host lacks for a single node of this plan, if any.
pub fn describe_shortage(plan: &SizePlan, host: &HostResources) -> Option<String> {
    let shortage = |resource: &str, wanted: u64, available: u64| {
        (!fits(wanted, available)).then(|| {
            format!(
                "needs {} of {resource}, but this host has {}",
                approximate_size(wanted),
                approximate_size(available)
            )
        })
    };
    let cpus = || {
        let available = u64::from(host.cpus);
        (plan.cpus > available).then(|| {
            format!("needs {}, but this host has {available}", pluralize(plan.cpus, "CPU"))
        })
    };
    shortage("memory", plan.memory_bytes, host.memory_bytes)
        .or_else(|| shortage("disk space", plan.storage_bytes, host.disk_total_bytes))
        .or_else(cpus)
}

/// Describes what the first host lacks for a node of this plan. `None` if any host is large enough.
pub fn describe_shortage_on_all_hosts(
    plan: &SizePlan,
    first: &HostResources,
    others: &[HostResources],
) -> Option<String> {
    let why = describe_shortage(plan, first)
        .filter(|_| others.iter().all(|host| describe_shortage(plan, host).is_some()))?;
    Some(if others.is_empty() { why } else { format!("{why}, and no other host is large enough") })
}

/// Whether at least 7/8 of the wanted amount is available. A machine sold with 4 GB has less: the
/// kernel and the file system keep a part for themselves.
fn fits(wanted: u64, available: u64) -> bool {
    wanted / 8 * 7 <= available
}

/// A warning if the host lacks the memory for all nodes of a cluster together.
pub fn total_memory_warning(plan: &SizePlan, nodes: u32, host: &HostResources) -> Option<String> {
    let total_memory = plan.memory_bytes.saturating_mul(nodes.into());
    (nodes > 1 && !fits(total_memory, host.memory_bytes)).then(|| {
        let total_memory = approximate_size(total_memory);
        let available = approximate_size(host.memory_bytes);
        format!(
            "{nodes} nodes of the plan {} need {total_memory} of memory together, but this host has {available}",
            plan.name
        )
    })
}

/// Finds the plan with this name, and fails if it is unknown or unavailable.
pub fn choose(plans: Vec<SizePlan>, name: &str) -> Result<SizePlan> {
    let names = plans.iter().map(|p| p.name.as_str()).collect::<Vec<_>>().join(", ");
    let missing = Error::invalid(
        "plan",
        format!("plan \"{}\" not found; available plans: {names}", sanitize(name)),
    );
    let plan =
        plans.into_iter().find(|p| p.name.eq_ignore_ascii_case(name.trim())).ok_or(missing)?;
    match &plan.unavailable {
        Some(why) => {
            let sentence = format!("the plan {} {why}; choose a smaller plan", plan.name);
            Err(Error::invalid("plan", sentence).with_code(ErrorCode::MachineTooSmall))
        }
        None => Ok(plan),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn host(cpus: u32, memory_bytes: u64) -> HostResources {
        HostResources {
            cpus,
            memory_bytes,
            disk_total_bytes: 100 * GB,
            disk_free_bytes: 1,
            boot_id: String::new(),
            is_root: false,
            memory_used_bytes: None,
            cpu_time: None,
        }
    }

    #[test]
    fn a_plan_needs_room_for_one_node() {
        for (cpus, memory, disk, available, lacking) in [
            (2, 4, 40, host(2, 4 * GB), None),
            (2, 4, 40, host(2, 15 * GB / 4), None),
            (2, 4, 40, host(2, 3 * GB), Some("needs 4GB of memory, but this host has 3GB")),
            (
                2,
                4,
                200,
                host(2, 4 * GB),
                Some("needs 200GB of disk space, but this host has 100GB"),
            ),
            (4, 4, 40, host(2, 4 * GB), Some("needs 4 CPUs, but this host has 2")),
        ] {
            let plan = fixed_size_plan("some", cpus, memory * GB, disk * GB, None);
            assert_eq!(
                describe_shortage(&plan, &available).as_deref(),
                lacking,
                "{cpus} {memory} {disk}"
            );
        }
    }

    #[test]
    fn nodes_that_need_more_together_are_a_warning() {
        let plan = fixed_size_plan("small", 1, 2 * GB, 20 * GB, None);
        for (nodes, memory, warns) in [(1, 2, false), (2, 4, false), (2, 3, true), (3, 4, true)] {
            assert_eq!(
                total_memory_warning(&plan, nodes, &host(2, memory * GB)).is_some(),
                warns,
                "{nodes} in {memory}GB"
            );
        }
        let warning = total_memory_warning(&plan, 3, &host(2, 4 * GB)).unwrap();
        assert_eq!(
            warning,
            "3 nodes of the plan small need 6GB of memory together, but this host has 4GB"
        );
    }

    #[test]
    fn only_what_is_there_and_has_room_is_chosen() {
        let available = host(2, 4 * GB);
        let all = || {
            defaults()
                .into_iter()
                .map(|p| SizePlan { unavailable: describe_shortage(&p, &available), ..p })
                .collect::<Vec<_>>()
        };
        for (typed, found) in [("small", "small"), (" Medium ", "medium")] {
            assert_eq!(choose(all(), typed).unwrap().name, found);
        }
        for (typed, code, why) in [
            (
                "huge",
                "invalid_field",
                "plan \"huge\" not found; available plans: small, medium, large",
            ),
            (
                "large",
                "machine_too_small",
                "the plan large needs 8GB of memory, but this host has 4GB; choose a smaller plan",
            ),
        ] {
            let e = choose(all(), typed).unwrap_err();
            assert_eq!(
                (e.field.as_deref(), e.code.as_str(), e.message.as_str()),
                (Some("plan"), code, why)
            );
        }
    }

    #[test]
    fn a_price_is_of_a_month() {
        let plan = fixed_size_plan("small", 1, GB, GB, Some(7.3));
        assert_eq!((plan.title.as_str(), plan.price_per_month), ("Small", Some(7.3)));
        assert!((plan.price_per_hour.unwrap() - 0.01).abs() < 1e-9);
    }
}
