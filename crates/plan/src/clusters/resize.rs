//! Resolves the size that a resize asks for, and the settings that change with it.

use super::sizes;
use mainstay_model::{
    Error, Result, amount::approximate_size, cluster::Cluster, engine::RecommendedSetting,
    size_plan::SizePlan,
};
use std::collections::{BTreeMap, BTreeSet};

const MIN_MEMORY_BYTES: u64 = 256 << 20;
const MIN_STORAGE_BYTES: u64 = 1 << 30;

/// The size that a user asks for: either a plan by its name, or amounts.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SizeRequest {
    pub plan: Option<String>,
    pub cpus: Option<u64>,
    pub memory_bytes: Option<u64>,
    pub storage_bytes: Option<u64>,
}

impl SizeRequest {
    /// Resolves the request to a size. The first of the `offered` plans is the whole machine. An
    /// amount that is left out stays as it is.
    pub fn choose(&self, offered: Vec<SizePlan>, current: Option<&SizePlan>) -> Result<SizePlan> {
        let has_amounts = self.cpus.or(self.memory_bytes).or(self.storage_bytes).is_some();
        // A named plan is returned as it is. Amounts are applied to `base`: the current size, or
        // the whole machine if the cluster has none. Both a plan and amounts, or neither, is an
        // error.
        let base = match (&self.plan, current.or(offered.first())) {
            (Some(name), _) if !has_amounts => return sizes::choose(offered, name),
            (None, Some(_)) if has_amounts && current.is_none() && self.memory_bytes.is_none() => {
                return Err(Error::invalid(
                    "memory_bytes",
                    "the nodes share the machine now, so give the memory of each node too",
                ));
            }
            (None, Some(base)) if has_amounts => base,
            _ => {
                return Err(Error::invalid(
                    "plan",
                    "choose either a plan, or some of CPUs, memory and disk space",
                ));
            }
        };
        let at_least = |field: &str, amount: u64, minimum: u64| match amount >= minimum {
            true => Ok(amount),
            false => {
                let hint = if amount < 1 << 20 { "; add a unit, as in 4GB" } else { "" };
                Err(Error::invalid(
                    field,
                    format!(
                        "a node needs at least {}, not {}{hint}",
                        approximate_size(minimum),
                        approximate_size(amount)
                    ),
                ))
            }
        };
        let cpus = Some(self.cpus.unwrap_or(base.cpus))
            .filter(|cpus| *cpus > 0)
            .ok_or_else(|| Error::invalid("cpus", "the number of CPUs must be at least 1"))?;
        let memory = at_least(
            "memory_bytes",
            self.memory_bytes.unwrap_or(base.memory_bytes),
            MIN_MEMORY_BYTES,
        )?;
        Ok(sizes::fixed_size_plan(
            "custom",
            cpus,
            memory,
            at_least(
                "storage_bytes",
                self.storage_bytes.unwrap_or(base.storage_bytes),
                MIN_STORAGE_BYTES,
            )?,
            None,
        ))
    }
}

/// Describes a size, such as `the plan small (1 CPU, 2 GiB of memory, 20 GiB of disk space)`.
pub fn describe_size(size: &SizePlan) -> String {
    let cpus = mainstay_model::text::pluralize(size.cpus, "CPU");
    let memory = approximate_size(size.memory_bytes);
    let disk = approximate_size(size.storage_bytes);
    let amounts = if size.shared {
        "no limits".into()
    } else {
        format!("{cpus}, {memory} of memory, {disk} of disk space")
    };
    format!("the plan {} ({amounts})", size.name)
}

/// Returns the recommendation of the `new` size for each setting that follows the size, even if its
/// value stays the same; `None` resets a setting to its default. It leaves out the values that a
/// user chose, and a setting that is unset although the `old` size recommends the same value.
pub fn setting_changes(
    cluster: &Cluster,
    old: &[RecommendedSetting],
    new: &[RecommendedSetting],
) -> BTreeMap<String, Option<RecommendedSetting>> {
    // `reasons` has the settings that Mainstay chose. One that is no longer recommended is reset.
    let names: BTreeSet<&String> =
        old.iter().chain(new).map(|r| &r.name).chain(cluster.setup.reasons.keys()).collect();
    let change = |name: &String| {
        let [old, new] = [old, new].map(|settings| settings.iter().find(|r| r.name == *name));
        let current = cluster.settings.get(name);
        let wanted = new.map(|r| &r.value);
        let is_left_out = current.is_none() && old.map(|r| &r.value) == wanted;
        (!cluster.is_set_by_user(name) && !is_left_out).then(|| (name.clone(), new.cloned()))
    };
    names.into_iter().filter_map(change).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_size_is_a_plan_or_amounts_that_replace_those_of_now() {
        let choose =
            |wish: SizeRequest| wish.choose(sizes::defaults(), Some(&sizes::defaults()[1]));
        assert_eq!(
            choose(SizeRequest { plan: Some("Large".into()), ..SizeRequest::default() })
                .unwrap()
                .cpus,
            4
        );
        let custom =
            choose(SizeRequest { memory_bytes: Some(1 << 30), ..SizeRequest::default() }).unwrap();
        assert_eq!(
            (custom.name.as_str(), custom.cpus, custom.memory_bytes, custom.storage_bytes),
            ("custom", 2, 1 << 30, 40 << 30)
        );
        let refused = [
            (SizeRequest::default(), "plan"),
            (
                SizeRequest { plan: Some("small".into()), cpus: Some(1), ..SizeRequest::default() },
                "plan",
            ),
            (SizeRequest { cpus: Some(0), ..SizeRequest::default() }, "cpus"),
            (SizeRequest { memory_bytes: Some(4), ..SizeRequest::default() }, "memory_bytes"),
        ];
        let only_disk = SizeRequest { storage_bytes: Some(1 << 30), ..SizeRequest::default() };
        assert_eq!(
            only_disk.choose(sizes::defaults(), None).unwrap_err().field.as_deref(),
            Some("memory_bytes")
        );
        for (wish, field) in refused {
            assert_eq!(choose(wish).unwrap_err().field.as_deref(), Some(field));
        }
    }
}
