//! The catalogue entry of an engine as users see it.

use crate::{
    Action, amount, build::EngineBuild, cluster::ClusterMode, migration::MigrationProfile,
    open_enum::OpenEnum,
};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// What an engine is mainly used for: `databases`, `caches`, `analytics`, `messaging`, `identity`
/// or `infrastructure`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum EngineCategory {
    #[default]
    Databases,
    Caches,
    Analytics,
    Messaging,
    Identity,
    Infrastructure,
}

/// A database engine.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct EngineEntry {
    /// Name of the engine, for scripts.
    pub name: String,
    /// Display name of the engine.
    pub title: String,
    /// The engine whose client programs and libraries connect to this one, such as `postgres` for
    /// TimescaleDB. `null` for attached clusters.
    #[serde(default)]
    pub client_family: Option<String>,
    /// The name of the user in every cluster. `null` if the user is named after the cluster.
    #[serde(default)]
    pub fixed_user: Option<String>,
    /// What the download of a backup is, such as `one .rdb file`.
    #[serde(default)]
    pub download: String,
    /// What the engine is mainly used for.
    #[serde(default)]
    #[schema(value_type = EngineCategory)]
    pub category: OpenEnum<EngineCategory>,
    /// What the engine is for, in one sentence.
    #[serde(default)]
    pub purpose: String,
    /// What was and was not tested with an experimental engine. `null` if the engine is tested with
    /// its real server.
    #[serde(default)]
    pub experimental: Option<String>,
    /// Versions installed on this host, newest first.
    pub versions: Vec<String>,
    /// Whether at least one version is installed.
    pub available: bool,
    /// Builds of the engine that Mainstay has installed or can install.
    #[serde(default)]
    pub builds: Vec<EngineBuild>,
    /// How to install the engine.
    pub install_hint: String,
    /// Command that installs the engine on this host. Empty if there is none.
    #[serde(default)]
    pub install_command: String,
    /// Supported modes: `single`, `primary-replica` and `multi-primary`.
    #[schema(value_type = Vec<ClusterMode>)]
    pub modes: Vec<OpenEnum<ClusterMode>>,
    /// Guarantees and limitations of the mode `multi-primary`, one sentence each. Empty if the
    /// engine does not support this mode.
    #[serde(default)]
    pub multi_primary_notes: Vec<String>,
    /// What a backup of this engine contains and lacks. `null` if every backup contains all data.
    #[serde(default)]
    pub backup_note: Option<String>,
    /// What `backup_note` advises. Absent if it advises nothing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub backup_note_actions: Vec<Action>,
    /// Features that the engine supports. Possible values: `failover`, `synchronous`, `sessions`,
    /// `pooling`, `backups`, `stopped_backups` (a stopped cluster can be backed up, and a backup
    /// accepts `stop_nodes`), `accounts`,
    /// `point_in_time`, `terminal`, `extract`, `partial_restore` (one table or database is restored
    /// without the files of the others), `extensions`, `users`, `databases`, `slots`, `workload`
    /// (sessions and top queries), `query_plans` (plans of queries and advice on indexes),
    /// `jobs` (the data can have scheduled jobs, which do not run in a copy),
    /// `browse`, `log_filters`, `locale`, `scripts`, `migration`, `shards`, `quorum` (people call
    /// its mode `multi-primary` "cluster"), `auto_upgrade` (patch releases can be applied in a
    /// maintenance window), `attached` (its clusters run without Mainstay, which only backs them
    /// up), and `topics`, `queues` or `indices` (what it lists as the objects of a cluster).
    pub capabilities: Vec<String>,
    /// How data is migrated into the engine's clusters. `null` without the capability `migration`.
    #[serde(default)]
    pub migration: Option<MigrationProfile>,
    /// Default TCP port of the engine.
    pub default_port: u16,
    /// The common parameters of the newest version. The settings of a cluster list all that can be
    /// set in its version.
    pub parameters: Vec<Parameter>,
    /// How to set other parameters, such as parameters of a single database. `null` if there is no
    /// other way.
    #[serde(default)]
    pub other_parameters: Option<String>,
}

impl EngineEntry {
    /// Whether the engine's clusters run without Mainstay, which only backs them up.
    pub fn is_attached(&self) -> bool {
        self.capabilities.iter().any(|capability| capability == "attached")
    }

    /// The installed versions as the API shows them: each once, and without [their
    /// builds](crate::build).
    pub fn plain_versions(&self) -> Vec<String> {
        let mut versions: Vec<String> = self
            .versions
            .iter()
            .map(|version| crate::build::plain_version(version).into())
            .collect();
        versions.dedup();
        versions
    }

    /// A warning that the engine is experimental, with what was tested. `None` for other engines.
    pub fn experimental_note(&self) -> Option<String> {
        self.experimental.as_ref().map(|tested| format!("{} is experimental. {tested}", self.title))
    }
}

/// An engine parameter that can be set.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct Parameter {
    /// Name of the parameter.
    pub name: String,
    /// Type and allowed values.
    #[serde(with = "open_parameter_kind")]
    pub kind: ParameterKind,
    /// Default value.
    pub default: String,
    /// Whether a change takes effect only after a restart.
    pub needs_restart: bool,
    /// What the parameter does.
    pub description: String,
    /// Whether few people change the parameter, so that lists can leave it out at first.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub advanced: bool,
    /// Whether the parameter can be set only when a cluster is created.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub creation_only: bool,
    /// Whether the parameter belongs to the application, and not to the engine. Only admins see its
    /// value.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub custom: bool,
}

/// All parameters of one version of an engine. The caller also asks about some names, such as those
/// that a user wants to set, and the catalogue explains those that the engine lacks.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ParameterCatalogue {
    /// The engine's parameters, followed by those of the requested names that are an application's
    /// own parameters.
    pub parameters: Vec<Parameter>,
    /// Why a requested name cannot be set, if the engine knows a reason.
    pub refusals: BTreeMap<String, String>,
    /// The engine's own unit in bytes or milliseconds, for each size or duration that it counts in
    /// a larger unit.
    pub own_units: BTreeMap<String, u64>,
    /// Whether an application can have parameters of its own.
    pub accepts_custom: bool,
    /// How to set parameters that are not listed.
    pub other_parameters: Option<String>,
}

impl ParameterCatalogue {
    /// Finds a parameter by its name. Case does not matter.
    pub fn find(&self, name: &str) -> Option<&Parameter> {
        self.parameters.iter().find(|parameter| parameter.name.eq_ignore_ascii_case(name))
    }
}

impl From<&EngineEntry> for ParameterCatalogue {
    fn from(engine: &EngineEntry) -> ParameterCatalogue {
        ParameterCatalogue {
            parameters: engine.parameters.clone(),
            other_parameters: engine.other_parameters.clone(),
            ..ParameterCatalogue::default()
        }
    }
}

/// The settings of an engine, and which defaults apply to the parameters that are not set.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EngineConfig {
    /// The engine parameters that are set, by name.
    pub settings: BTreeMap<String, String>,
    /// Whether parameters that are not set use the database server's own defaults, instead of the
    /// values that earlier versions of Mainstay chose.
    #[serde(default)]
    pub server_defaults: bool,
}

impl EngineConfig {
    /// Lists the settings that differ from `other` as `name=value`, for display.
    pub fn describe_changes_from(&self, other: &EngineConfig) -> String {
        let names: BTreeSet<&String> = self.settings.keys().chain(other.settings.keys()).collect();
        let differs =
            names.into_iter().filter(|name| self.settings.get(*name) != other.settings.get(*name));
        let shown = |name: &String| {
            format!("{name}={}", self.settings.get(name).map_or("default", String::as_str))
        };
        differs.map(shown).collect::<Vec<_>>().join(", ")
    }
}

/// Settings that a node failed to start with, and the previous settings that it runs with instead.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RefusedSettings {
    /// The settings with which the node did not start.
    pub refused: EngineConfig,
    /// The previous settings, with which the node runs instead.
    pub runs_with: EngineConfig,
    /// The error of the failed start.
    pub why: String,
}

/// A database extension.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct Extension {
    /// Name of the extension.
    pub name: String,
    /// What the extension does.
    pub about: String,
    /// Version in the cluster's database. `null` if the extension is not created there.
    pub created: Option<String>,
    /// Version installed on this machine. `null` if the extension is not installed.
    pub available: Option<String>,
    /// How to install the extension. `null` if it is installed.
    pub install_hint: Option<String>,
    /// Whether the server must load the extension at startup. If so, a newly created extension
    /// takes effect after the next restart.
    pub preload: bool,
    /// The permission that the extension needs. Absent if it needs none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub permission: Option<ExtensionPermission>,
}

/// An administrator's permission to use an extension in a cluster. Creating the extension through
/// Mainstay grants it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct ExtensionPermission {
    /// The engine parameter that grants the permission with `on`, and withdraws it with `off`.
    pub setting: String,
    /// What the permission allows.
    pub allows: String,
    /// Whether the cluster has the permission.
    pub granted: bool,
}

/// The setting that lists the libraries that a server loads at startup. Users do not set it
/// directly.
pub const PRELOAD_SETTING: &str = "shared_preload_libraries";

/// A parameter value recommended for this machine.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct RecommendedSetting {
    /// Name of the parameter.
    pub name: String,
    /// Recommended value.
    pub value: String,
    /// Why this value is recommended.
    pub reason: String,
}

/// A changed parameter that takes effect after the next restart.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[schema(as = WaitingSetting)]
pub struct PendingSetting {
    /// Name of the parameter.
    pub name: String,
    /// Value after the restart.
    pub value: String,
    /// Value until the restart.
    pub in_force: String,
    /// Whether the primary must restart before the replicas. This is needed when lowering a limit
    /// that must not be lower on a replica than on the primary.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub primary_first: bool,
    /// Whether the replicas must restart before the primary. This is needed when raising such a
    /// limit.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub replicas_first: bool,
}

/// Type and allowed values of an engine parameter.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum ParameterKind {
    /// A whole number.
    Integer {
        /// Lowest allowed value.
        min: i64,
        /// Highest allowed value.
        max: i64,
        /// Unit of the value. If set, a value can also be given as a size or duration, such as
        /// `10MB` or `5min`.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        unit: Option<ParameterUnit>,
    },
    /// A decimal number.
    Decimal {
        /// Lowest allowed value.
        min: f64,
        /// Highest allowed value.
        max: f64,
    },
    /// A size with a unit, such as `16MB`.
    Size {
        /// Lowest allowed value in bytes.
        min: u64,
        /// Highest allowed value in bytes.
        max: u64,
    },
    /// A duration with a unit, such as `500ms` or `5min`.
    Duration {
        /// Lowest allowed value in milliseconds.
        min: u64,
        /// Highest allowed value in milliseconds.
        max: u64,
    },
    /// `on` or `off`.
    Boolean,
    /// A host name, URL or directory, without quotes, `\\`, `$` or control characters. Empty means
    /// that it is not set.
    Text {
        /// What the text must be. Without it, any text is allowed.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        form: Option<TextForm>,
        /// Whether the text is any single line, which may also have quotes, `\\` and `$`.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        is_line: bool,
    },
    /// One value from a fixed list.
    OneOf {
        /// Allowed values.
        values: Vec<String>,
    },
    /// A type, unit or form that a later version has added, as it was sent.
    #[serde(skip)]
    Unknown(serde_json::Value),
}

/// Reads and writes a [`ParameterKind`] that may be [unknown](ParameterKind::Unknown).
mod open_parameter_kind {
    use super::ParameterKind;
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    pub fn serialize<S: Serializer>(kind: &ParameterKind, to: S) -> Result<S::Ok, S::Error> {
        match kind {
            ParameterKind::Unknown(json) => json.serialize(to),
            known => known.serialize(to),
        }
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<ParameterKind, D::Error> {
        let json = serde_json::Value::deserialize(from)?;
        let known = ParameterKind::deserialize(&json).ok();
        Ok(known.unwrap_or(ParameterKind::Unknown(json)))
    }
}

/// Required format of a text parameter: `host` (a host name or an address, without a port) or `url`
/// (a URL that begins with `http://` or `https://`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum TextForm {
    Host,
    Url,
}

/// Unit for a value that is given without a unit: `us` (microseconds), `ms` (milliseconds), `s`
/// (seconds), `min` (minutes) or `kB` (kilobytes).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
#[schema(as = Unit)]
pub enum ParameterUnit {
    #[serde(rename = "us")]
    Microseconds,
    #[serde(rename = "ms")]
    Milliseconds,
    #[serde(rename = "s")]
    Seconds,
    #[serde(rename = "min")]
    Minutes,
    #[serde(rename = "kB")]
    Kilobytes,
}

impl ParameterUnit {
    /// Parses a size or duration into a number of this unit. `None` if the text is invalid or not a
    /// whole number of this unit.
    pub fn parse_amount(self, text: &str) -> Option<i64> {
        // `parse_duration` returns milliseconds, and `parse_size` bytes.
        let whole_count = |total: u64, per_unit: u64| {
            total.is_multiple_of(per_unit).then(|| i64::try_from(total / per_unit).ok()).flatten()
        };
        match self {
            ParameterUnit::Microseconds => {
                whole_count(amount::parse_duration(text)?.checked_mul(1000)?, 1)
            }
            ParameterUnit::Milliseconds => whole_count(amount::parse_duration(text)?, 1),
            ParameterUnit::Seconds => whole_count(amount::parse_duration(text)?, 1000),
            ParameterUnit::Minutes => whole_count(amount::parse_duration(text)?, 60_000),
            ParameterUnit::Kilobytes => whole_count(amount::parse_size(text)?, 1024),
        }
    }

    /// Formats the number with this unit: `500ms`.
    pub fn format_amount(self, count: u64) -> String {
        let unit = match self {
            ParameterUnit::Microseconds => "us",
            ParameterUnit::Milliseconds => "ms",
            ParameterUnit::Seconds => "s",
            ParameterUnit::Minutes => "min",
            ParameterUnit::Kilobytes => "kB",
        };
        format!("{count}{unit}")
    }

    /// The unit's name and the other accepted form of a value, for messages.
    pub fn describe(self) -> &'static str {
        match self {
            ParameterUnit::Microseconds => "microseconds, or a duration such as 10ms",
            ParameterUnit::Milliseconds => "milliseconds, or a duration such as 500ms or 2s",
            ParameterUnit::Seconds => "seconds, or a duration such as 5min",
            ParameterUnit::Minutes => "minutes, or a duration such as 1h",
            ParameterUnit::Kilobytes => "kB, or a size such as 10MB",
        }
    }
}
