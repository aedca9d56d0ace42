//! Durable operations, one file each: state, steps, and a function for each step.
//!
//! [`registry`] lists all of them. The fault tests run every operation in it.

pub mod add_host;
pub mod add_node;
pub mod attach;
pub mod back_up;
pub mod back_up_group;
pub mod child_backup;
pub mod configure;
pub mod copy_backup;
pub mod create_cluster;
pub mod delete;
pub mod destroy_machine;
pub mod drill;
pub mod extract;
pub mod install_engine;
pub mod last_wal;
pub mod machine;
pub mod members;
pub mod migrate;
pub mod move_endpoint;
pub mod move_node;
pub mod notices;
pub mod on_machines;
pub mod open_backup;
pub mod placing;
pub mod promote;
pub mod readable;
pub mod recover_cluster;
pub mod reindex;
pub mod rekey_storage;
pub mod remove_engine;
pub mod remove_node;
pub mod repair_storage;
pub mod resize;
pub mod restore_group;
pub mod restore_in_place;
pub mod restore_new;
pub mod resync;
pub mod resync_node;
pub mod rotate;
pub mod serving;
pub mod set_allow_list;
pub mod set_database;
pub mod set_db_user;
pub mod set_extension;
pub mod set_pitr;
pub mod set_pooling;
pub mod set_recovery_keys;
pub mod sharded;
pub mod shards;
pub mod siblings;
pub mod start_stop;
pub mod submit;
pub mod together;
pub mod undelete_cluster;
pub mod undelete_storage;
pub mod undo_restore;
pub mod upgrade;
pub mod upgrade_hosts;
pub mod verify;

use crate::{
    App,
    ops::{
        delete::{backup, cluster, expired, purge},
        promote::forced,
        start_stop::{restart, restart_node, start, stop},
        upgrade::{major, minor, rehearse, undo},
    },
};
use mainstay_operations::Registry;

#[expect(clippy::too_many_lines, reason = "one line for each operation")]
pub fn registry() -> Registry<App> {
    Registry::default()
        .with(add_host::AddHost)
        .with(add_node::AddNode)
        .with(attach::AttachCluster)
        .with(back_up::BackUp)
        .with(back_up_group::BackUpGroup)
        .with(configure::Configure)
        .with(copy_backup::CopyBackup)
        .with(create_cluster::CreateCluster)
        .with(backup::DeleteBackup)
        .with(cluster::DeleteCluster)
        .with(destroy_machine::DestroyMachine)
        .with(drill::Drill)
        .with(expired::ExpireBackups)
        .with(extract::Extract)
        .with(forced::ForcePromote)
        .with(install_engine::InstallEngine)
        .with(migrate::Migrate)
        .with(move_endpoint::MoveEndpoint)
        .with(move_node::MoveNode)
        .with(on_machines::OnMachines(add_node::AddNode))
        .with(on_machines::OnMachines(create_cluster::CreateCluster))
        .with(open_backup::OpenBackup)
        .with(promote::Promote)
        .with(purge::PurgeCluster)
        .with(recover_cluster::RecoverCluster)
        .with(rekey_storage::RekeyStorage)
        .with(undelete_storage::UndeleteStorage)
        .with(remove_engine::RemoveEngine)
        .with(remove_node::RemoveNode)
        .with(repair_storage::RepairStorage)
        .with(resize::Resize)
        .with(restart::RestartCluster)
        .with(restart_node::RestartNode)
        .with(restore_group::RestoreGroup)
        .with(restore_in_place::RestoreInPlace)
        .with(restore_new::RestoreNew)
        .with(resync::Resync)
        .with(resync_node::ResyncNode)
        .with(reindex::Reindex)
        .with(rotate::Rotate)
        .with(set_allow_list::SetAllowList)
        .with(set_database::SetDatabase)
        .with(set_db_user::SetDbUser)
        .with(set_pooling::SetPooling)
        .with(set_extension::SetExtension)
        .with(set_pitr::SetLog)
        .with(set_recovery_keys::SetRecoveryKeys)
        .with(shards::convert::ConvertToShards)
        .with(shards::promote::PromoteInShard)
        .with(shards::reshard::Reshard)
        .with(start::StartCluster)
        .with(stop::StopCluster)
        .with(undelete_cluster::UndeleteCluster)
        .with(undo_restore::UndoRestore)
        .with(undo::UndoUpgrade)
        .with(major::UpgradeCluster)
        .with(minor::UpdateCluster)
        .with(rehearse::RehearseUpgrade)
        .with(upgrade_hosts::UpgradeHosts)
        .with(verify::Verify)
}
