//! Migration from a Redis or Valkey server that runs elsewhere, or from a snapshot file.
//!
//! Keys are read with `DUMP` and written with `RESTORE`, so the cluster stays a primary with its
//! replicas and runs no command of the source. The source is made read-only by setting
//! `min-replicas-to-write` higher than its number of replicas. [`to_dragonfly`] has what differs
//! for Dragonfly.

mod check;
mod copy;
mod driver;
mod file;
mod left_out;
mod login;
mod to_dragonfly;
mod tracking;
mod verify;

use crate::connect::Session;
use mainstay_drivers::Result;
use mainstay_model::{
    Error, ErrorCode,
    migration::{MigrationNouns, MigrationProfile},
};
use redis::cmd;
use std::collections::BTreeMap;

pub(crate) fn profile() -> MigrationProfile {
    MigrationProfile {
        nouns: MigrationNouns::new("keys", "keys"),
        database_label: None,
        needs_database: false,
        dump_formats: Some("An RDB file, also with gzip.".into()),
        ..MigrationProfile::default()
    }
}

/// Reads one setting with `CONFIG GET`.
pub(crate) async fn read_setting(session: &mut Session, name: &str) -> Result<String> {
    let mut found: BTreeMap<String, String> =
        session.query(&format!("reading {name}"), cmd("CONFIG").arg("GET").arg(name)).await?;
    found.remove(name).ok_or_else(|| {
        Error::failed(
            ErrorCode::SourceRefused,
            format!("the server does not have the setting {name}"),
        )
    })
}

const MIN_REPLICAS_SETTING: &str = "min-replicas-to-write";

async fn set_min_replicas(session: &mut Session, replicas: &str) -> Result<()> {
    session
        .query(
            &format!("setting {MIN_REPLICAS_SETTING}"),
            cmd("CONFIG").arg("SET").arg(MIN_REPLICAS_SETTING).arg(replicas),
        )
        .await
}
