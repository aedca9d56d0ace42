//! The parameters that users can set, with types and limits. None of them names files, loads code,
//! opens the network or disables the binary log that replicas need.

pub(crate) mod catalogue;
pub(crate) mod charset;
pub(crate) mod lower_case;
pub(crate) mod refusals;
pub(crate) mod session_admin;

use crate::text_settings;
use mainstay_drivers::Result;
use mainstay_engine_support::Row;
use mainstay_model::{
    Error,
    amount::{format_size, parse_bool, parse_size},
    engine::{Parameter, ParameterKind, PendingSetting},
    error::sanitize,
};
use std::collections::BTreeMap;

/// The common parameters of each vendor, which [`Row::parse_table`] reads.
const MARIADB_COMMON_TABLE: &str = include_str!("parameters/mariadb_common.txt");
pub(super) const MYSQL_COMMON_TABLE: &str = include_str!("parameters/mysql_common.txt");
/// The further parameters of each vendor, in the same form.
pub(super) const MARIADB_TABLE: &str = include_str!("parameters/mariadb.txt");
pub(super) const MYSQL_TABLE: &str = include_str!("parameters/mysql.txt");

/// Returns MariaDB's common parameters.
pub(super) fn parameter_table() -> Vec<Row> {
    Row::parse_table(MARIADB_COMMON_TABLE, None)
}

pub(super) fn describe(rows: Vec<Row>) -> Vec<Parameter> {
    rows.into_iter().map(Parameter::from).collect()
}

/// One parameter as the server reads and shows it.
pub(super) struct MySqlSetting {
    pub name: &'static str,
    /// The name in `SET` and `SHOW VARIABLES`.
    pub variable: &'static str,
    kind: ParameterKind,
    /// The chosen value, or else the default.
    pub value: String,
    pub is_chosen: bool,
    pub needs_restart: bool,
}

/// Returns the value that each parameter should have. Fails if a chosen value is invalid.
pub(super) fn wanted_settings(
    rows: Vec<Row>,
    settings: &BTreeMap<String, String>,
) -> Result<Vec<MySqlSetting>> {
    let setting = |Row(name, kind, default, needs_restart, _)| {
        let chosen = settings.get(name);
        let text = chosen.map_or(default, String::as_str);
        let value = to_server_value(name, &kind, text).ok_or_else(|| {
            Error::invalid(
                name,
                format!(
                    "\"{}\" is not a valid value for {name}; the default is {default}",
                    sanitize(text)
                ),
            )
        })?;
        Ok(MySqlSetting {
            name,
            variable: name,
            kind,
            value,
            is_chosen: chosen.is_some(),
            needs_restart,
        })
    };
    rows.into_iter().map(setting).collect()
}

/// Returns the chosen values as lines for the configuration file. An unknown name or an invalid
/// value never reaches the file, even if it is in the plan.
pub(super) fn chosen_lines(
    rows: Vec<Row>,
    settings: &BTreeMap<String, String>,
) -> Vec<(&'static str, String)> {
    rows.into_iter()
        .filter_map(|Row(name, kind, ..)| {
            let chosen = settings.get(name)?;
            Some((name, to_server_value(name, &kind, chosen)?))
        })
        .collect()
}

impl MySqlSetting {
    /// Whether the value is a string. The server normalises strings: it sorts SQL modes, and
    /// expands combination modes.
    pub fn is_text(&self) -> bool {
        matches!(self.kind, ParameterKind::Text { .. })
    }

    /// Returns `name = value` for a `SET` statement.
    pub fn assignment(&self, value: &str) -> String {
        // The server reads a number as the position in a list of values, and not as a name.
        let is_name =
            matches!(self.kind, ParameterKind::OneOf { .. }) && value.parse::<u64>().is_err();
        format!(
            "{} = {}",
            self.variable,
            if self.is_text() || is_name {
                format!("'{}'", value.replace(['\\', '\''], ""))
            } else {
                value.into()
            }
        )
    }

    /// Formats a value that the server reports for people, such as `128MB` for a size.
    pub fn display_value(&self, reported: &str) -> String {
        match self.kind {
            ParameterKind::Size { .. } => {
                reported.parse().map_or_else(|_| reported.into(), format_size)
            }
            ParameterKind::Boolean => reported.to_ascii_lowercase(),
            ParameterKind::Decimal { .. } => {
                reported.parse::<f64>().map_or_else(|_| reported.into(), |n| n.to_string())
            }
            _ => reported.into(),
        }
    }

    /// Returns the pending change if the server's value in `current` is not the wanted one.
    pub fn pending_change(&self, current: &BTreeMap<String, String>) -> Option<PendingSetting> {
        let reported = current.get(self.name).filter(|reported| **reported != self.value)?;
        let value = self.display_value(&self.value);
        let in_force = self.display_value(reported);
        Some(PendingSetting {
            name: self.name.into(),
            value,
            in_force,
            primary_first: false,
            replicas_first: false,
        })
    }
}

/// Converts a value into the form that the server reads and reports. `None` if it is invalid.
fn to_server_value(name: &str, kind: &ParameterKind, value: &str) -> Option<String> {
    match kind {
        ParameterKind::Size { .. } => Some(parse_size(value)?.to_string()),
        ParameterKind::Integer { .. } => Some(value.trim().parse::<i64>().ok()?.to_string()),
        ParameterKind::Boolean => parse_bool(value).map(|on| if on { "ON" } else { "OFF" }.into()),
        ParameterKind::OneOf { values } => values.iter().any(|v| v == value).then(|| value.into()),
        ParameterKind::Decimal { .. } => {
            value.trim().parse::<f64>().ok().filter(|n| n.is_finite()).map(|n| format!("{n:.6}"))
        }
        ParameterKind::Text { .. } | ParameterKind::Unknown(_) => {
            text_settings::to_server_value(name, value)
        }
        ParameterKind::Duration { .. } => None,
    }
}

/// The name and value of an option in a configuration file.
pub(super) type ConfigLine = (&'static str, String);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mysql;

    fn settings(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
        pairs.iter().map(|(k, v)| (k.to_string(), v.to_string())).collect()
    }

    #[test]
    fn names_are_unique_and_harmless_and_defaults_are_values() {
        for rows in [parameter_table, mysql::parameters::parameter_table] {
            let all = describe(rows());
            let names: std::collections::HashSet<_> = all.iter().map(|p| p.name.as_str()).collect();
            assert_eq!(names.len(), all.len());
            for part in [
                "dir",
                "plugin",
                "bind",
                "port",
                "ssl",
                "init_file",
                "read_only",
                "log_bin",
                "slave",
                "gtid",
                "secure",
            ] {
                assert!(!names.iter().any(|n| n.contains(part)), "{part}");
            }
            assert_eq!(wanted_settings(rows(), &BTreeMap::new()).unwrap().len(), all.len());
        }
    }

    #[test]
    fn every_line_of_the_tables_is_read_and_has_a_valid_default() {
        for table in [MARIADB_COMMON_TABLE, MYSQL_COMMON_TABLE, MARIADB_TABLE, MYSQL_TABLE] {
            let lines = table.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
            let defaults = wanted_settings(Row::parse_table(table, None), &BTreeMap::new());
            assert_eq!(defaults.unwrap().len(), lines.count());
        }
    }

    #[test]
    fn what_is_not_listed_or_no_value_is_not_written() {
        let given = settings(&[
            ("sort_buffer_size", "4MB"),
            ("datadir", "/etc"),
            ("max_connections", "10\nread_only=0"),
        ]);
        assert_eq!(
            chosen_lines(parameter_table(), &given),
            [("sort_buffer_size", "4194304".to_string())]
        );
        assert_eq!(
            wanted_settings(parameter_table(), &settings(&[("wait_timeout", "soon")]))
                .err()
                .and_then(|e| e.field)
                .as_deref(),
            Some("wait_timeout")
        );
    }
}
