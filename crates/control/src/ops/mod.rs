//! Durable operations, one file each: state, steps, and a function for each step.
//!
//! [`registry`] lists all of them. The fault tests run every operation in it.
//!
//! Each file declares its steps with `steps!`. A `db` step runs in the transaction of the journal,
//! and an `effect` step acts outside the database. `.no_return()` marks the point of no return.
//! From `.disrupts()` on, clients may be paused or refused. During `.diverges()`, the roles or data
//! of nodes may differ from what is stored. `.added()` marks a step that earlier releases lack.
//!
//! A *phase* is a status that an operation sets on a cluster or node. It overrides the status that
//! probes find, until it is set to `None`.

pub mod backups;
pub mod clusters;
pub mod features;
pub mod hosts;
pub mod listener;
pub mod monitoring;
pub mod nodes;
pub mod restores;
pub mod storages;
pub mod submit;

use crate::{
    App,
    ops::{
        backups::{delete_backup, delete_expired},
        clusters::{
            delete::{cluster, purge},
            start_stop::{restart, restart_node, start, start_empty, stop},
            upgrade::{finalize, major, minor, rehearse, undo},
        },
        nodes::promote::forced,
    },
};
use mainstay_operations::OperationRegistry;

pub fn registry() -> OperationRegistry<App> {
    OperationRegistry::default()
        .with(hosts::add_host::AddHost)
        .with(nodes::add_node::AddNode)
        .with(clusters::attach::AttachCluster)
        .with(backups::back_up::BackUp)
        .with(backups::back_up_group::BackUpGroup)
        .with(backups::back_up_with_stop::BackUpWithStop)
        .with(clusters::configure::Configure)
        .with(backups::copy_backup::CopyBackup)
        .with(clusters::create_cluster::CreateCluster)
        .with(delete_backup::DeleteBackup)
        .with(cluster::DeleteCluster)
        .with(hosts::with_machines::WithMachines(cluster::DeleteCluster))
        .with(hosts::destroy_machine::DestroyMachine)
        .with(backups::restore_test::Drill)
        .with(delete_expired::ExpireBackups)
        .with(restores::extract::Extract)
        .with(restores::missing_rows::AddMissingRows)
        .with(restores::undo_change::UndoChange)
        .with(restores::undo_drop::UndoDrop)
        .with(forced::ForcePromote)
        .with(hosts::install_engine::InstallEngine)
        .with(clusters::migrate::Migrate)
        .with(clusters::move_endpoint::MoveEndpoint)
        .with(nodes::move_node::MoveNode)
        .with(hosts::on_machines::OnMachines(nodes::add_node::AddNode))
        .with(hosts::on_machines::OnMachines(clusters::create_cluster::CreateCluster))
        .with(restores::open_backup::OpenBackup)
        .with(nodes::promote::Promote)
        .with(purge::PurgeCluster)
        .with(restores::recover_cluster::RecoverCluster)
        .with(storages::rekey_storage::RekeyStorage)
        .with(storages::undelete_storage::UndeleteStorage)
        .with(hosts::remove_engine::RemoveEngine)
        .with(hosts::update_engines::UpdateEngines)
        .with(nodes::remove_node::RemoveNode)
        .with(hosts::with_machines::WithMachines(nodes::remove_node::RemoveNode))
        .with(storages::repair_storage::RepairStorage)
        .with(clusters::resize::Resize)
        .with(restart::RestartCluster)
        .with(restart_node::RestartNode)
        .with(restores::restore_group::RestoreGroup)
        .with(restores::restore_in_place::RestoreInPlace)
        .with(restores::restore_delta::DeltaRestore)
        .with(restores::restore_new::RestoreNew)
        .with(restores::fresh_backup::WithFreshBackup(restores::restore_in_place::RestoreInPlace))
        .with(restores::fresh_backup::WithFreshBackup(restores::restore_new::RestoreNew))
        .with(nodes::resync::Resync)
        .with(nodes::resync_node::ResyncNode)
        .with(clusters::reindex::Reindex)
        .with(clusters::rotate_password::Rotate)
        .with(clusters::set_allow_list::SetAllowList)
        .with(clusters::set_database::SetDatabase)
        .with(clusters::set_db_user::SetDbUser)
        .with(clusters::set_pooling::SetPooling)
        .with(clusters::set_tls::SetTls)
        .with(clusters::set_extension::SetExtension)
        .with(clusters::set_extra_endpoint::SetExtraEndpoint)
        .with(backups::set_pitr::SetPitr)
        .with(restores::set_recovery_keys::SetRecoveryKeys)
        .with(nodes::shards::convert::ConvertToShards)
        .with(nodes::shards::promote::PromoteInShard)
        .with(nodes::shards::reshard::Reshard)
        .with(start::StartCluster)
        .with(start_empty::StartEmpty)
        .with(stop::StopCluster)
        .with(restores::undelete_cluster::UndeleteCluster)
        .with(restores::undo_restore::UndoRestore)
        .with(undo::UndoUpgrade)
        .with(finalize::FinalizeUpgrade)
        .with(major::UpgradeCluster)
        .with(minor::UpdateCluster)
        .with(rehearse::RehearseUpgrade)
        .with(hosts::upgrade_hosts::UpgradeHosts)
        .with(backups::verify::Verify)
}
