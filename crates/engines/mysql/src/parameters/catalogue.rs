//! All parameters of one version of MariaDB or MySQL, and the values that a node should have.

use crate::{
    dialect::{Vendor, dialect},
    mysql,
    parameters::{
        self, ConfigLine, MARIADB_TABLE, MYSQL_TABLE, MySqlSetting, charset, lower_case, refusals,
        session_admin,
    },
};
use mainstay_drivers::{Result, engine::Node, upgrade::compare_versions};
use mainstay_engine_support::{OF_OTHER_VERSIONS, Row, find_refusal};
use mainstay_model::{Error, engine::Parameter};
use std::collections::BTreeMap;

const ISOLATION: &str = "transaction_isolation";
/// Before this version, MariaDB has that name only as an option, and the variable is `tx_isolation`.
const ISOLATION_VARIABLE_SINCE: &str = "11.1";

fn common_rows(vendor: Vendor) -> Vec<Row> {
    match vendor {
        Vendor::MariaDb => parameters::parameter_table(),
        Vendor::MySql => mysql::parameters::parameter_table(),
    }
}

fn advanced_rows(vendor: Vendor, version: Option<&str>) -> Vec<Row> {
    Row::parse_table(if vendor == Vendor::MySql { MYSQL_TABLE } else { MARIADB_TABLE }, version)
}

/// Describes all parameters that users can set in this version.
pub(crate) fn all(vendor: Vendor, version: &str) -> Vec<Parameter> {
    let mut all = parameters::describe(common_rows(vendor));
    all.push(Parameter { creation_only: true, ..Parameter::from(lower_case::row()) });
    all.extend(advanced_rows(vendor, Some(version)).into_iter().map(Row::into_advanced));
    all.extend((vendor == Vendor::MySql).then(|| session_admin::row().into_advanced()));
    all
}

/// Returns the variables of the node's server that users can set.
pub(crate) fn rows(node: &Node) -> Vec<Row> {
    let vendor = dialect(node).vendor;
    let mut rows = common_rows(vendor);
    rows.push(lower_case::row());
    rows.extend(advanced_rows(vendor, Some(&node.installed.version)));
    rows
}

/// Returns the value that each of the node's variables has with these settings.
pub(crate) fn wanted(
    node: &Node,
    settings: &BTreeMap<String, String>,
) -> Result<Vec<MySqlSetting>> {
    let mut wanted = parameters::wanted_settings(rows(node), &charset::with_implied(settings))?;
    let has_old_name = dialect(node).vendor == Vendor::MariaDb
        && compare_versions(&node.installed.version, ISOLATION_VARIABLE_SINCE).is_lt();
    for setting in wanted.iter_mut().filter(|setting| has_old_name && setting.name == ISOLATION) {
        setting.variable = "tx_isolation";
    }
    // MySQL reports 0 for the sizes of a performance schema that is off, also after a restart.
    let is_off =
        |setting: &MySqlSetting| setting.name == "performance_schema" && setting.value == "OFF";
    if dialect(node).vendor == Vendor::MySql && wanted.iter().any(is_off) {
        wanted.retain(|setting| !setting.name.starts_with("performance_schema_"));
    }
    Ok(wanted)
}

/// Returns the node's chosen values as lines for its configuration file.
pub(crate) fn config_lines(node: &Node) -> Vec<ConfigLine> {
    parameters::chosen_lines(rows(node), &charset::with_implied(&node.plan.settings))
}

/// Refuses invalid values, which the configuration file would silently lack, and values that
/// contradict each other.
pub(crate) fn validate(vendor: Vendor, settings: &BTreeMap<String, String>) -> Result<()> {
    let mut rows = common_rows(vendor);
    rows.extend(advanced_rows(vendor, None));
    let wanted = parameters::wanted_settings(rows, settings)?;
    let find = |name: &str| wanted.iter().find(|setting| setting.name == name);
    let number = |setting: &MySqlSetting| setting.value.parse::<u64>().ok();
    if let (Some(usual), Some(urgent)) =
        (find("innodb_io_capacity"), find("innodb_io_capacity_max"))
        && urgent.is_chosen
        && number(urgent) < number(usual)
    {
        let message =
            format!("{} must be at least {}, which is {}", urgent.name, usual.name, usual.value);
        return Err(Error::invalid("settings.innodb_io_capacity_max", message));
    }
    charset::validate(settings)
}

/// Says why a name that [`all`] lacks cannot be set.
pub(crate) fn refusal(vendor: Vendor, name: &str) -> Option<&'static str> {
    let is_reviewed = advanced_rows(vendor, None).iter().any(|row| row.0 == name);
    if is_reviewed { Some(OF_OTHER_VERSIONS) } else { find_refusal(refusals::ALL, name) }
}
