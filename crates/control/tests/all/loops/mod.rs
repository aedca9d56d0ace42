//! Fault injection: every operation is run with a fault at each of its fault points. The control
//! plane, agent and store are real. The drivers are fakes whose whole state is compared, and
//! clients write throughout.

mod auto_start;
mod backups;
mod bad_backups;
mod builds;
mod capabilities;
mod changes;
mod cluster_cache;
mod clusters;
mod cold_backups;
mod collations;
mod copies;
mod copy_expiry;
mod copy_retention;
mod db_users;
mod dry_run;
mod external_faults;
mod extract;
mod fails_over;
mod groups;
mod history;
mod host_tokens;
mod last_writes;
mod long_retention;
pub mod machines;
mod maintenance_windows;
mod masking;
mod migrations;
mod minor_upgrades;
mod multi_primary;
mod nodes;
mod object_lock;
mod pause_check;
mod pitr;
mod read_budget;
mod recycle_bin;
mod rekey;
mod released;
mod remedies;
mod repair;
mod replays;
mod resize;
mod restart_settings;
mod restores;
mod retention_fixture;
mod rewinds;
mod scenario;
mod seeded_random;
mod settings;
mod shards;
mod shared_damage;
mod soak;
mod staging;
mod start_empty;
mod storage_contents;
mod storage_health;
mod storage_space;
mod undelete_storage;
mod upgrades;
mod write_queue;
mod year;
use mainstay_control::ops::{self, clusters::set_db_user::Change};
use mainstay_model::migration::MigrationMethod;

use clusters::{Backups, State};
use cold_backups::{Cold, WithStop};
use scenario::{Shop, assert_survives_faults};
use shards::Sharded;
use std::{collections::BTreeSet, sync::Arc};

/// Defines a test for each scenario, and `kinds`, which lists the operations that they cover.
macro_rules! loops {
    ($($name:ident: $scenario:expr;)*) => {
        $(#[tokio::test]
        async fn $name() {
            assert_survives_faults(Arc::new($scenario)).await;
        })*
        fn kinds() -> Vec<&'static str> {
            vec![$(scenario::Scenario::kind(&$scenario)),*]
        }
    };
}

// The engine `memo` pauses writes for a promotion, and `ledger` stops its server.
const MEMO: Shop = Shop { engine: "memo", replicas: 0 };
const LEDGER: Shop = Shop { engine: "ledger", replicas: 0 };
const MEMOS: Shop = Shop { engine: "memo", replicas: 1 };
const LEDGERS: Shop = Shop { engine: "ledger", replicas: 1 };
const THREE: Shop = Shop { engine: "memo", replicas: 2 };

loops! {
    cluster_restart_pair: clusters::Restart(LEDGERS);
    cluster_restart_single: clusters::Restart(MEMO);
    cluster_attach: clusters::Attach;
    cluster_create_pair: clusters::Create(LEDGERS);
    cluster_create_single: clusters::Create(MEMO);
    cluster_delete_and_backups: clusters::Delete(LEDGER, State::Running, Backups::GivenUp);
    cluster_delete_but_backups: clusters::Delete(MEMOS, State::Stopped, Backups::Kept);
    cluster_delete_but_final_backup: clusters::Delete(MEMO, State::Running, Backups::OnlyFinal);
    cluster_delete_with_final_backup: clusters::Delete(LEDGERS, State::Running, Backups::Final);
    cluster_purge: recycle_bin::Purge(LEDGER);
    cluster_undelete_pair: recycle_bin::Undelete(MEMOS);
    cluster_undelete_single: recycle_bin::Undelete(LEDGER);
    cluster_start: clusters::Start(MEMOS, State::Stopped);
    cluster_start_empty: start_empty::StartEmpty(MEMOS);
    cluster_start_running: clusters::Start(LEDGERS, State::Running);
    cluster_stop: clusters::Stop(LEDGERS, State::Running);
    cluster_stop_stopped: clusters::Stop(MEMOS, State::Stopped);
    backup_copy: copies::Copy(MEMO);
    backup_create_pair: backups::BackUp(MEMOS);
    backup_create_single: backups::BackUp(LEDGER);
    backup_with_stop_single: Cold(WithStop(MEMO));
    backup_with_stop_voting: Cold(multi_primary::voting(WithStop(THREE)));
    cluster_delete_with_cold_backup: Cold(clusters::Delete(MEMO, State::Running, Backups::Final));
    backup_delete: backups::Delete(MEMO);
    backup_expire: backups::Expire(MEMO);
    backup_expire_copies: copy_retention::Expire(MEMO);
    backup_drill: backups::Drill(LEDGER);
    backup_verify: backups::Verify(LEDGER);
    group_backup: groups::BackUp;
    group_restore: groups::Restore;
    log_off: pitr::Off(LEDGER);
    cluster_create_protected: pitr::CreateProtected(LEDGER);
    log_on: pitr::On(LEDGER);
    log_on_pair: pitr::On(LEDGERS);
    pooling_off: settings::PoolingOff(MEMOS);
    endpoint_move: settings::MoveEndpoint(MEMOS);
    extra_endpoint_off: settings::ExtraEndpointOff(MEMOS);
    migrate_drain: migrations::Drain(LEDGER);
    migrate_further: migrations::FurtherDatabase(LEDGER);
    migrate_live: migrations::Migration(MEMO, MigrationMethod::Live);
    migrate_once: migrations::Migration(LEDGER, MigrationMethod::Once);
    moment_in_place: pitr::Moment::in_place(LEDGER);
    moment_new: pitr::Moment::new_cluster(LEDGER);
    equals_cluster_restart: multi_primary::equals(clusters::Restart(THREE));
    equals_cluster_start: multi_primary::equals(clusters::Start(THREE, State::Stopped));
    equals_cluster_stop: multi_primary::equals(clusters::Stop(THREE, State::Running));
    equals_node_add: multi_primary::equals(nodes::Add(THREE));
    equals_node_remove: multi_primary::equals(nodes::Remove(THREE));
    equals_node_restart: multi_primary::equals(nodes::Restart(THREE, "shop-1"));
    equals_restore_in_place: multi_primary::equals(restores::InPlace(THREE, "shop"));
    voting_cluster_start: multi_primary::voting(clusters::Start(THREE, State::Stopped));
    voting_node_add: multi_primary::voting(nodes::Add(THREE));
    voting_node_remove: multi_primary::voting(nodes::Remove(THREE));
    voting_restore_in_place: multi_primary::voting(restores::InPlace(THREE, "shop"));
    voting_restore_undo: multi_primary::voting(restores::Undo(THREE));
    shards_backup: Sharded(backups::BackUp(MEMO), ["ab"; 2]);
    shards_cluster_create: shards::Create;
    shards_cluster_restart: Sharded(clusters::Restart(MEMOS), ["ab"; 2]);
    shards_cluster_start: Sharded(clusters::Start(MEMOS, State::Stopped), ["ab"; 2]);
    shards_convert: shards::Set(MEMOS, 0, 2);
    shards_convert_archived: shards::Archived(shards::Set(MEMO, 0, 2));
    shards_drill: Sharded(backups::Drill(MEMO), ["ab"; 2]);
    shards_grow: shards::Set(MEMOS, 1, 2);
    shards_grow_archived: shards::Archived(shards::Set(MEMO, 1, 2));
    shards_node_add: Sharded(nodes::Add(MEMO), ["ab"; 2]);
    shards_node_remove: Sharded(nodes::Remove(MEMOS), ["ab"; 2]);
    shards_node_resync: Sharded(nodes::ResyncNode(MEMOS), ["ab"; 2]);
    shards_promote: shards::Promote(MEMOS);
    shards_restore_in_place: Sharded(restores::InPlace(MEMO, "shop"), ["ab", "a"]);
    shards_restore_new: shards::RestoreAnew(MEMO);
    shards_restore_undo: Sharded(restores::Undo(MEMO), ["ac", "ab"]);
    shards_shrink: shards::Set(MEMO, 3, 2);
    node_add_to_pair: nodes::Add(LEDGERS);
    node_add_to_single: nodes::Add(MEMO);
    node_force_promote_pair: nodes::Force(LEDGERS);
    node_force_promote_three: nodes::Force(Shop { engine: "memo", replicas: 2 });
    node_move_single: nodes::Move(MEMO);
    node_promote_halting: nodes::Promote(LEDGERS);
    node_promote_pausing: nodes::Promote(MEMOS);
    node_remove: nodes::Remove(MEMOS);
    node_restart_primary: nodes::Restart(LEDGERS, "shop-1");
    node_restart_replica: nodes::Restart(MEMOS, "shop-2");
    node_resync: nodes::ResyncNode(LEDGERS);
    node_rewind: nodes::Rewind(LEDGERS);
    nodes_resync: nodes::Resync(MEMOS);
    recover_from_storage: restores::Recover(LEDGER);
    restore_delta: restores::Delta(LEDGERS);
    restore_in_place_of_another: restores::InPlace(LEDGER, "other");
    restore_in_place_stopped: restores::InPlaceStopped(LEDGERS);
    restore_in_place_pair: restores::InPlace(MEMOS, "shop");
    restore_new: restores::New(LEDGERS);
    restore_copy_latest: staging::Latest::Copy;
    restore_refresh_latest: staging::Latest::Refresh;
    restore_refresh_upgraded: staging::RefreshUpgraded(LEDGER);
    restore_undo: restores::Undo(MEMOS);
    reindex: collations::Reindex(LEDGERS);
    storage_rekey: rekey::Rekey(MEMO);
    storage_repair: repair::Repair(MEMO);
    storage_undelete: undelete_storage::Undelete;
    set_allow_list: settings::SetAllowList(MEMO, State::Running);
    set_allow_list_stopped: settings::SetAllowList(LEDGER, State::Stopped);
    set_password_halting: settings::Rotate(LEDGERS, Default::default());
    set_password_pausing: settings::Rotate(MEMOS, Default::default());
    set_recovery_keys: settings::Keys(MEMO);
    set_settings: settings::Configure(MEMOS);
    set_tls: settings::RequireTls(MEMO);
    db_user_create_in_data: db_users::User(LEDGERS, Change::Create);
    db_user_create_on_nodes: db_users::User(MEMOS, Change::Create);
    db_user_set: db_users::User(LEDGER, Change::Set);
    db_user_rotate: db_users::User(MEMOS, Change::Rotate);
    db_user_delete: db_users::User(LEDGER, Change::Delete);
    database_create: db_users::Database(LEDGER, true);
    database_delete: db_users::Database(LEDGER, false);
    resize_pair: resize::Resize(LEDGERS);
    backup_open: extract::Open(MEMO);
    machine_add_host: machines::Rented::Host;
    machine_add_node: machines::Rented::Node;
    machine_create_cluster: machines::Rented::Cluster;
    machine_delete_cluster: machines::Vacated::Cluster;
    machine_remove_node: machines::Vacated::Node;
    machine_destroy: machines::Rented::Destroy;
    machine_upgrade: machines::Rented::Upgrade;
    engine_install: builds::Install;
    engine_remove: builds::Remove;
    engine_update: builds::Update;
    extract_row: extract::Extract(LEDGER);
    undo_change: changes::Undo(LEDGER, "delete k");
    undo_drop: changes::Undo(LEDGER, "drop k");
    extract_missing_rows: extract::MissingRows(LEDGER);
    extension_create: restart_settings::Extend(LEDGERS, true);
    extension_remove: restart_settings::Extend(MEMO, false);
    upgrade_pair: upgrades::Upgrade(LEDGERS);
    upgrade_single: upgrades::Upgrade(MEMO);
    upgrade_minor: upgrades::Update(MEMO);
    upgrade_next_minor: minor_upgrades::NextMinor(MEMO);
    upgrade_finalize: minor_upgrades::Finalize(MEMO);
    upgrade_patch_pair: upgrades::Patch(MEMOS);
    upgrade_rehearse: upgrades::Rehearse(LEDGER);
    upgrade_undo: upgrades::Undo(MEMOS);
}

#[test]
fn every_operation_has_a_scenario() {
    let covered: BTreeSet<_> = kinds().into_iter().collect();
    let registry = ops::registry();
    assert_eq!(covered, registry.kinds().collect::<BTreeSet<_>>());
}
