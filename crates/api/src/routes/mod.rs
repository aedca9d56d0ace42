//! The routes, with one file per object type. [`all`] lists them.

pub mod alerts;
pub mod answers;
pub mod assertions;
pub mod attached;
pub mod audit;
pub mod audit_export;
pub mod backups;
mod builds;
pub mod clusters;
pub mod coordination;
mod databases;
mod db_users;
pub mod disks;
pub mod drills;
pub mod engines;
pub mod events;
pub mod extensions;
pub mod groups;
mod host_setup;
pub mod hosts;
pub mod log;
pub mod me;
pub mod members;
pub mod metrics;
pub mod migrations;
mod node_logs;
pub mod nodes;
pub mod notifiers;
pub mod on_cluster;
pub mod opened_backups;
pub mod operations;
pub mod plans;
pub mod projects;
mod providers;
pub mod recovery;
mod resize;
pub mod restores;
pub mod retention;
pub mod schedules;
pub mod session;
pub mod settings;
mod shards;
pub mod staging;
pub mod storages;
pub mod terminal;
pub mod tokens;
pub mod upgrades;
pub mod users;
mod workload;

pub(crate) use members::view as member;
pub(crate) use notifiers::view as notifier;
pub(crate) use on_cluster::host;
pub(crate) use schedules::view as schedule;
pub use storages::new_storage;

use crate::endpoint::Noun;

pub fn all() -> Vec<Noun> {
    vec![
        session::routes(),
        me::routes(),
        projects::routes(),
        members::routes(),
        users::routes(),
        engines::routes(),
        builds::routes(),
        plans::routes(),
        clusters::routes(),
        attached::routes(),
        settings::routes(),
        extensions::routes(),
        databases::routes(),
        db_users::routes(),
        workload::routes(),
        resize::routes(),
        shards::routes(),
        upgrades::routes(),
        staging::routes(),
        log::routes(),
        nodes::routes(),
        node_logs::routes(),
        hosts::routes(),
        host_setup::routes(),
        providers::routes(),
        coordination::routes(),
        metrics::routes(),
        disks::routes(),
        terminal::routes(),
        backups::routes(),
        drills::routes(),
        assertions::routes(),
        restores::routes(),
        opened_backups::routes(),
        migrations::routes(),
        retention::routes(),
        groups::routes(),
        recovery::routes(),
        recovery::system(),
        schedules::routes(),
        storages::routes(),
        operations::routes(),
        events::routes(),
        tokens::routes(),
        notifiers::routes(),
        alerts::routes(),
        audit::routes(),
    ]
}
