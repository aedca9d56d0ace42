//! Reads the settings of topics and groups.

use super::wire::{Link, explained, text};
use kafka_protocol::messages::{
    DescribeConfigsRequest, describe_configs_request::DescribeConfigsResource,
    describe_configs_response::DescribeConfigsResourceResult as Setting,
};
use mainstay_drivers::Result;
use mainstay_model::{Error, error::sanitize};
use std::collections::BTreeMap;

/// All that are in force for a topic or a group.
pub(super) async fn settings(link: &mut Link, kind: i8, name: &str) -> Result<Vec<Setting>> {
    let asked = DescribeConfigsResource::default()
        .with_resource_type(kind)
        .with_resource_name(text(name))
        .with_configuration_keys(None);
    let found = link
        .ask(&DescribeConfigsRequest::default().with_resources(vec![asked]))
        .await?
        .results
        .pop();
    let found = found.ok_or_else(|| Error::internal("no settings were described"))?;
    explained(
        &format!("reading the settings of {}", sanitize(name)),
        found.error_code,
        found.error_message.as_deref(),
    )?;
    Ok(found.configs)
}

pub(super) fn own_settings(all: &[Setting], source: i8) -> BTreeMap<String, String> {
    let own = all.iter().filter(|one| one.config_source == source);
    own.filter_map(|one| Some((one.name.to_string(), one.value.as_ref()?.to_string()))).collect()
}
