//! Checks settings against this machine's resources, and recommends some.

use crate::{
    agent::{Agent, CallContext},
    host::files::blocking,
    host::tree::tree_bytes,
};
use mainstay_drivers::{
    engine::{Resource, ResourceNeed, ResourceShare},
    runtime::HostResources,
};
use mainstay_model::{
    Error, ErrorCode, Result,
    amount::approximate_size,
    engine::{ParameterCatalogue, RecommendedSetting},
    size_plan::SizePlan,
};
use mainstay_rpc::verbs::{
    CheckSettings, CheckSettingsFit, CheckSize, Done, ListParameters, RecommendSettings,
    ShowSettings,
};
use std::collections::BTreeMap;

/// The largest share of the machine's memory and disk that all nodes together may use, in tenths.
const MAX_USABLE_TENTHS: u64 = 9;

impl Agent {
    /// Fails if the settings are invalid, or if this machine is too small for them. Only the needs
    /// to which a changed setting contributes are checked.
    pub(crate) async fn check_settings(
        &self,
        verb: CheckSettings,
        _: &CallContext,
    ) -> Result<Done> {
        self.engine(&verb.engine)?.validate(&verb.settings)?;
        let needs = self.engine(&verb.engine)?.resource_needs(&verb.version, &verb.settings);
        let host = self.config.runtime.host_resources(&self.config.data_dir).await?;
        let is_affected = |need: &&ResourceNeed| {
            need.settings.iter().any(|name| verb.changed.iter().any(|c| c == name))
        };
        needs
            .iter()
            .filter(is_affected)
            .try_for_each(|need| require_host_fits(need, &host, &verb.settings))
            .map(|()| Done {})
    }

    /// Returns a warning if the running node's data does not fit the plan's settings.
    pub(crate) async fn check_settings_fit(
        &self,
        verb: CheckSettingsFit,
        _: &CallContext,
    ) -> Result<Option<String>> {
        let node = self.running_node(&verb.plan).await?;
        self.engine(&verb.plan.engine)?.settings_warning(&node).await
    }

    /// Fails unless the running node's data and settings fit into a node of this size, on disk and
    /// in memory.
    pub(crate) async fn check_size(
        &self,
        CheckSize { plan, size }: CheckSize,
        _: &CallContext,
    ) -> Result<Done> {
        let engine = self.engine(&plan.engine)?;
        let node = self.running_node(&plan).await?;
        let refuse = |problem: String, capacity: u64, usable_bytes: u64| {
            let message = format!(
                "{problem}, but a node with {} can use only {}; choose a larger size",
                approximate_size(capacity),
                approximate_size(usable_bytes)
            );
            Err(Error::invalid("plan", message).with_code(ErrorCode::DoesNotFit))
        };
        let data = node.paths.data.clone();
        let usable = |capacity: u64| capacity / 10 * MAX_USABLE_TENTHS;
        let on_disk = blocking(move || Ok(tree_bytes(&data))).await?;
        if on_disk > usable(size.storage_bytes) {
            return refuse(
                format!("the data takes {} of disk space", approximate_size(on_disk)),
                size.storage_bytes,
                usable(size.storage_bytes),
            );
        }
        // The rest of the memory is needed for the pages that change while a snapshot is written.
        let memory_for_data = size.memory_bytes / 4 * 3;
        if let Some(resident) =
            engine.resident_bytes(&node).await?.filter(|resident| *resident > memory_for_data)
        {
            return refuse(
                format!("the data takes {} of memory", approximate_size(resident)),
                size.memory_bytes,
                memory_for_data,
            );
        }
        for need in engine.resource_needs(&plan.version, &plan.settings) {
            let (capacity, resource) = if need.resource == Resource::Memory {
                (size.memory_bytes, "memory")
            } else {
                (size.storage_bytes, "disk space")
            };
            if need.bytes > usable(capacity) {
                return refuse(
                    format!(
                        "the setting {} needs {} of {resource}",
                        need.settings[0],
                        approximate_size(need.bytes)
                    ),
                    capacity,
                    usable(capacity),
                );
            }
        }
        Ok(Done {})
    }

    /// Recommends settings for the node's size plan. Without a plan, the nodes share the host
    /// equally, and each gets at most half of it.
    pub(crate) async fn recommend_settings(
        &self,
        verb: RecommendSettings,
        _: &CallContext,
    ) -> Result<Vec<RecommendedSetting>> {
        let host = self.config.runtime.host_resources(&self.config.data_dir).await?;
        Ok(self
            .engine(&verb.engine)?
            .recommended(&verb.version, &resource_share(&host, verb.nodes, verb.plan.as_ref())))
    }

    /// Lists the parameters of a version, which need not be installed.
    pub(crate) async fn list_parameters(
        &self,
        verb: ListParameters,
        _: &CallContext,
    ) -> Result<ParameterCatalogue> {
        let engine = self.engine(&verb.engine)?;
        let parameters = engine.parameters(&verb.version);
        let own_units = parameters
            .iter()
            .filter_map(|p| Some((p.name.clone(), engine.own_unit(&p.name)?)))
            .collect();
        let mut catalogue = ParameterCatalogue {
            parameters,
            refusals: BTreeMap::new(),
            own_units,
            // `app.name` is only a sample name of an application's own parameter.
            accepts_custom: engine.custom_parameter("app.name").is_some(),
            other_parameters: engine.info().other_parameters.map(Into::into),
        };
        for name in verb.names {
            if catalogue.find(&name).is_some() {
                continue;
            }
            if let Some(parameter) = engine.custom_parameter(&name) {
                catalogue.parameters.push(parameter);
            } else if let Some(reason) = engine.refusal(&name.to_ascii_lowercase()) {
                catalogue.refusals.insert(name, reason.into());
            }
        }
        Ok(catalogue)
    }

    pub(crate) async fn show_settings(
        &self,
        verb: ShowSettings,
        _: &CallContext,
    ) -> Result<BTreeMap<String, String>> {
        // This fails if the node is not on this host.
        self.registry.get(&verb.plan.id)?;
        self.engine(&verb.plan.engine)?.current_settings(&self.node(&verb.plan).await?).await
    }
}

/// Returns the resources of one node: those of its size plan, or else an equal share of the host.
fn resource_share(host: &HostResources, nodes: u32, plan: Option<&SizePlan>) -> ResourceShare {
    // A single node gets only half of the host.
    let nodes = u64::from(nodes.max(2));
    match plan {
        Some(plan) => ResourceShare {
            memory_bytes: plan.memory_bytes,
            disk_bytes: plan.storage_bytes,
            cpus: plan.cpus.try_into().unwrap_or(host.cpus),
        },
        None => ResourceShare {
            memory_bytes: host.memory_bytes / nodes,
            disk_bytes: host.disk_total_bytes / nodes,
            cpus: host.cpus,
        },
    }
}

/// Fails if the host is too small for what the settings need.
fn require_host_fits(
    need: &ResourceNeed,
    host: &HostResources,
    settings: &BTreeMap<String, String>,
) -> Result<()> {
    let (capacity, resource) = match need.resource {
        Resource::Memory => (host.memory_bytes, "memory"),
        Resource::Disk => (host.disk_total_bytes, "disk space"),
    };
    let usable_bytes = capacity / 10 * MAX_USABLE_TENTHS;
    if need.bytes <= usable_bytes {
        return Ok(());
    }
    let assignments =
        need.settings.iter().filter_map(|name| Some(format!("{name}={}", settings.get(*name)?)));
    let message = format!(
        "{} would need {} of {resource}, but this host has {}, of which {} can be used; choose a smaller size",
        assignments.collect::<Vec<_>>().join(" with "),
        approximate_size(need.bytes),
        approximate_size(capacity),
        approximate_size(usable_bytes),
    );
    let first = need
        .settings
        .iter()
        .find(|name| settings.contains_key(**name))
        .copied()
        .unwrap_or_default();
    Err(Error::invalid(&format!("settings.{first}"), message).with_code(ErrorCode::MachineTooSmall))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn host() -> HostResources {
        HostResources {
            cpus: 2,
            memory_bytes: 20 << 30,
            disk_total_bytes: 100 << 30,
            disk_free_bytes: 1,
            boot_id: String::new(),
            is_root: false,
            memory_used_bytes: None,
            cpu_time: None,
        }
    }

    #[test]
    fn a_node_has_the_size_of_its_plan_or_an_equal_share() {
        let plan = SizePlan {
            name: "small".into(),
            title: "Small".into(),
            cpus: 1,
            memory_bytes: 2 << 30,
            storage_bytes: 20 << 30,
            shared: false,
            price_per_hour: None,
            price_per_month: None,
            unavailable: None,
        };
        for (nodes, plan, expected) in
            [(1, None, (10, 50, 2)), (4, None, (5, 25, 2)), (4, Some(&plan), (2, 20, 1))]
        {
            let found = resource_share(&host(), nodes, plan);
            assert_eq!(
                (found.memory_bytes >> 30, found.disk_bytes >> 30, found.cpus),
                expected,
                "{nodes}"
            );
        }
    }

    #[test]
    fn what_the_machine_cannot_carry_is_refused_with_both_numbers() {
        let host = host();
        let settings = [("cache".to_string(), "900GB".to_string())].into();
        let need = |gigabytes: u64, resource| ResourceNeed {
            bytes: gigabytes << 30,
            resource,
            settings: vec!["cache"],
        };
        let refused =
            require_host_fits(&need(900, Resource::Memory), &host, &settings).unwrap_err();
        assert_eq!(refused.field.as_deref(), Some("settings.cache"));
        assert!(refused.message.contains("cache=900GB"), "{}", refused.message);
        assert!(refused.message.contains("20"), "{}", refused.message);
        assert!(require_host_fits(&need(18, Resource::Memory), &host, &settings).is_ok());
        assert!(require_host_fits(&need(19, Resource::Memory), &host, &settings).is_err());
        assert!(require_host_fits(&need(80, Resource::Disk), &host, &settings).is_ok());
    }
}
