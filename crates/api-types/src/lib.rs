//! Routes, requests and responses of the REST API, shared by server, client and the OpenAPI
//! document. Scripts rely on the field names: fields are added, never renamed or removed.
//!
//! The doc comments are the descriptions in the OpenAPI document. Each must be understandable on
//! its own.
//!
//! Times are RFC 3339 in UTC, sizes are in bytes and durations in seconds. Requests with unknown
//! fields are refused.

pub mod alert;
pub mod assertion;
pub mod attached;
mod audit;
pub mod backup;
pub mod build;
pub mod certificate;
pub mod change;
pub mod cli_login;
pub mod cluster;
pub mod cluster_event;
pub mod connection;
pub mod copy;
pub mod db_user;
pub mod defaults;
pub mod disk;
pub mod doctor;
pub mod event;
pub mod extra_endpoint;
pub mod group;
pub mod host;
pub mod maintenance;
pub mod migration;
pub mod node;
pub mod notifier;
pub mod offsite;
pub mod operation;
pub mod people;
pub mod pitr;
pub mod pooling;
pub mod problem;
pub mod provider;
pub mod recovery;
pub mod rehearsal;
pub mod repair;
pub mod request;
pub mod resize;
pub mod restore;
pub mod restore_test;
pub mod routes;
pub mod schedule;
pub mod second_factor;
pub mod shard;
pub mod sso;
pub mod storage;
pub mod token;
pub mod workload;

pub use alert::*;
pub use assertion::*;
pub use attached::*;
pub use audit::*;
pub use backup::*;
pub use build::*;
pub use certificate::*;
pub use change::*;
pub use cli_login::*;
pub use cluster::*;
pub use cluster_event::*;
pub use connection::*;
pub use copy::*;
pub use db_user::*;
pub use defaults::*;
pub use disk::*;
pub use doctor::*;
pub use event::*;
pub use extra_endpoint::*;
pub use group::*;
pub use host::*;
pub use mainstay_model::backup_contents::BackupContents;
pub use mainstay_model::console::*;
pub use mainstay_model::engine::{EngineEntry as Engine, Extension};
pub use mainstay_model::output;
pub use mainstay_model::size_plan::SizePlan;
pub use maintenance::*;
pub use migration::*;
pub use node::*;
pub use notifier::*;
pub use offsite::*;
pub use operation::*;
pub use people::*;
pub use pitr::*;
pub use pooling::*;
pub use problem::*;
pub use provider::*;
pub use recovery::*;
pub use rehearsal::*;
pub use repair::*;
pub use resize::*;
pub use restore::*;
pub use restore_test::*;
pub use schedule::*;
pub use second_factor::*;
pub use shard::*;
pub use sso::*;
pub use storage::*;
pub use token::*;
pub use workload::*;

use mainstay_model::Message;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;

/// A page of a list.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct List<T> {
    /// Objects on this page.
    pub items: Vec<T>,
    /// Cursor of the next page, to send as `?cursor=`. `null` on the last page.
    pub next: Option<String>,
}

/// What a request would do: the response to `?dry_run=true`.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct Plan {
    /// Kind of the operation that would run.
    pub kind: String,
    /// What would happen, one sentence each.
    pub summary: Vec<String>,
    /// The texts of `summary` in the same order, each with its actions and times.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub summary_messages: Vec<Message>,
    /// Steps that would run, in order.
    pub steps: Vec<PlannedStep>,
    /// Risks to consider before running the request, one sentence each.
    pub warnings: Vec<String>,
    /// The texts of `warnings` in the same order, each with its actions and times.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warning_messages: Vec<Message>,
    /// Expected impact. Only the relevant keys are present: `connections_cut`, `bytes_to_copy`,
    /// `replicas_left`, `backups_left`, `backups_removed`, `slots_to_move`, `keys_to_move` (an
    /// estimate), `primaries_without_room`, `bytes_lost` and `seconds_unseen`. `bytes_lost` is how
    /// far the replica is behind the last known position of the primary. `seconds_unseen` is the
    /// time since Mainstay last reached the primary; writes during that time are not included in
    /// `bytes_lost`. In a planned promotion, `connections_cut` is an upper limit. A value is `null`
    /// if it is unknown.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub numbers: BTreeMap<String, Option<u64>>,
    /// What the new cluster would get, with the defaults filled in. Only in the plan of
    /// `POST /clusters`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub new_cluster: Option<PlannedCluster>,
}

/// The options that a new cluster would get.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct PlannedCluster {
    /// Version of the engine.
    pub version: String,
    /// Whether clients that do not use TLS are refused.
    pub require_tls: bool,
    /// Times of day at which backups run, such as `03:00`, in the schedule's time zone.
    pub backup_times: Vec<String>,
    /// Number of days for which each scheduled backup is kept. `null` if other rules decide.
    pub backup_keep_days: Option<i64>,
    /// Names of the storages for scheduled backups.
    pub backup_storages: Vec<String>,
    /// Number of days that point-in-time recovery covers. `null` if it is off.
    pub pitr_keep_days: Option<i64>,
    /// Maintenance window. `null` if the cluster gets none.
    pub maintenance_window: Option<MaintenanceWindow>,
    /// Engine parameters that Mainstay chooses for the size of the nodes, one sentence each.
    pub recommended_settings: Vec<String>,
}

/// A step of an operation that would run.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct PlannedStep {
    /// Name of the step, for scripts.
    pub name: String,
    /// Description of the step.
    pub title: String,
    /// Whether the operation can no longer be rolled back once this step starts.
    pub point_of_no_return: bool,
}

/// Confirmation of a request that deletes or interrupts something.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Confirm {
    /// Name of the object, as confirmation. For a backup, use its ID. Required by requests that
    /// delete or replace data.
    #[serde(default)]
    pub confirm: Option<String>,
}
