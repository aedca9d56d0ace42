//! Reads the settings of topics and groups.

use super::wire::{Connection, check_error, str_bytes};
use kafka_protocol::messages::{
    DescribeConfigsRequest, describe_configs_request::DescribeConfigsResource,
    describe_configs_response::DescribeConfigsResourceResult as Setting,
};
use mainstay_drivers::Result;
use mainstay_model::{Error, error::sanitize};
use std::collections::BTreeMap;

/// Returns all effective settings of a topic, group or broker.
pub(super) async fn describe_settings(
    connection: &mut Connection,
    resource_type: i8,
    name: &str,
) -> Result<Vec<Setting>> {
    let resource = DescribeConfigsResource::default()
        .with_resource_type(resource_type)
        .with_resource_name(str_bytes(name))
        .with_configuration_keys(None);
    let result = connection
        .send(&DescribeConfigsRequest::default().with_resources(vec![resource]))
        .await?
        .results
        .pop();
    let result = result.ok_or_else(|| Error::internal("no settings were described"))?;
    check_error(
        &format!("reading the settings of {}", sanitize(name)),
        result.error_code,
        result.error_message.as_deref(),
    )?;
    Ok(result.configs)
}

/// Returns the settings that come from the config source `source`, such as a topic's overrides.
pub(super) fn overridden_settings(configs: &[Setting], source: i8) -> BTreeMap<String, String> {
    let overridden = configs.iter().filter(|config| config.config_source == source);
    overridden
        .filter_map(|config| Some((config.name.to_string(), config.value.as_ref()?.to_string())))
        .collect()
}
