//! Maps the name of each verb to the method that performs it. A verb is an RPC request; its struct
//! in `mainstay_rpc::verbs` documents its arguments and its reply.

use crate::{
    agent::{Agent, CallContext},
    text,
};
use async_trait::async_trait;
use futures::future::BoxFuture;
use mainstay_drivers::progress::Progress;
use mainstay_model::{Error, HostId, Result};
use mainstay_rpc::{
    CallStreams, IncomingCall, VerbHandler,
    verbs::{
        self, Verb,
        peers::{self, JoinBarrier, ProvideBuild, SendPackage, UseRepository},
    },
};
use std::pin::Pin;

/// Serializes the reply of a verb.
fn encode_reply<V: Verb>(result: Result<V::Reply>) -> Result<String> {
    serde_json::to_string(&result?).map_err(Error::internal)
}

#[async_trait]
impl VerbHandler for Agent {
    async fn perform(
        &self,
        call: IncomingCall,
        progress: Progress,
        streams: CallStreams,
    ) -> Result<String> {
        let context = CallContext { generation: call.generation, progress, streams };
        if self.is_from_leading_control_plane(&call) {
            self.last_contact.record_call();
        }
        let result = perform(self, &call, &context)
            .await
            .map_err(|e| text::sanitize_error(e, &call.arguments));
        // The control plane sets limits every few seconds, and the cluster's status already shows
        // that the host cannot set them. So that error is not logged.
        if let Err(e) = &result
            && e.code != mainstay_model::ErrorCode::NoCgroups
        {
            let detail = e.internal_detail.as_deref().unwrap_or_default();
            tracing::warn!(
                verb = call.verb,
                operation = call.operation,
                generation = call.generation,
                inside = detail,
                "a verb failed: {e}"
            );
        }
        result
    }
}

impl Agent {
    /// Whether the call shows that the current control plane is alive. The local verbs come
    /// from this host's command line, and a replaced control plane may still send `ShowClaim`, with
    /// its lower rank (`claim`).
    fn is_from_leading_control_plane(&self, call: &IncomingCall) -> bool {
        match call.verb.as_str() {
            verbs::GetLocalStatus::NAME
            | verbs::DetachNodeLocally::NAME
            | verbs::StartNodeLocally::NAME
            | verbs::StopNodeLocally::NAME => false,
            // The agent of a former leader has the control plane's certificate.
            verb if peers::HOST_TO_HOST.contains(&verb) || peers::ALL.contains(&verb) => false,
            verbs::ShowClaim::NAME => call.claim >= self.claims.highest.get(),
            _ => true,
        }
    }

    /// Performs a verb for another host. The caller has already authenticated that host.
    pub fn perform_for<'a>(
        &'a self,
        host: &'a HostId,
        call: IncomingCall,
        progress: Progress,
        streams: CallStreams,
    ) -> BoxFuture<'a, Result<String>> {
        Box::pin(async move {
            let context = CallContext { generation: 0, progress, streams };
            match call.verb.as_str() {
                verb if verbs::peers::HOST_TO_HOST.contains(&verb) => {
                    perform(self, &call, &context).await
                }
                // Only the first host performs the verbs below, and only there `first_host` is
                // unset.
                _ if self.first_host.get().is_some() => {
                    Err(Error::forbidden("other hosts are not allowed to do that"))
                }
                UseRepository::NAME => encode_reply::<UseRepository>(
                    Box::pin(self.use_repository(host, call.parse()?, &context)).await,
                ),
                ProvideBuild::NAME => encode_reply::<ProvideBuild>(
                    Box::pin(self.provide_build(call.parse()?, &context)).await,
                ),
                SendPackage::NAME => {
                    encode_reply::<SendPackage>(self.send_package(call.parse()?, &context).await)
                }
                JoinBarrier::NAME => {
                    encode_reply::<JoinBarrier>(self.join_barrier(call.parse()?, &context).await)
                }
                _ => Err(Error::forbidden("other hosts are not allowed to do that")),
            }
        })
    }
}

/// Boxes a verb's future, as every call would otherwise be as large as the largest one. This is a
/// separate function, because an unoptimised build would reserve stack for the futures of all verbs
/// in the caller.
fn start_boxed<V: Verb, F: Future>(
    call: &IncomingCall,
    method: impl FnOnce(V) -> F,
) -> Result<Pin<Box<F>>> {
    Ok(Box::pin(method(call.parse()?)))
}

// Generates `perform` from a list of `Verb => method` pairs. A new verb needs a line in that list.
macro_rules! table {
    ($($verb:ident => $method:ident,)*) => {
        /// The names of all verbs.
        #[cfg(test)]
        const PERFORMED: &[&str] = &[$(verbs::$verb::NAME),*];

        pub(crate) async fn perform(agent: &Agent, call: &IncomingCall, context: &CallContext) -> Result<String> {
            match call.verb.as_str() {
                $(verbs::$verb::NAME => encode_reply::<verbs::$verb>(start_boxed(call, |verb: verbs::$verb| agent.$method(verb, context))?.await),)*
                other => Err(Error::malformed(format!("this agent knows no verb \"{}\"", mainstay_model::error::sanitize(other)))),
            }
        }
    };
}

table! {
    DescribeAgent => describe_agent,
    NameAccounts => name_accounts,
    CheckRestoreTarget => check_restore_target,
    CheckSettings => check_settings,
    RecommendSettings => recommend_settings,
    ListParameters => list_parameters,
    ShowSettings => show_settings,
    CheckSettingsFit => check_settings_fit,
    ListExtensions => list_extensions,
    SetExtension => set_extension,
    ListExtensionsIn => list_extensions_in,
    SetExtensionIn => set_extension_in,
    UpdateExtensions => update_extensions,
    CreateExtensionInSchema => create_extension_in_schema,
    RebuildIndexes => rebuild_indexes,
    FindPort => find_port,
    GetAgentRecords => get_agent_records,
    ExamineHost => examine_host,
    CheckEngine => check_engine,
    ListBuilds => list_builds,
    ListMissingBuilds => list_missing_builds,
    InstallBuild => install_build,
    VerifyBuild => verify_build,
    RemoveBuild => remove_build,
    SearchBuilds => search_builds,
    ResolveBuild => resolve_build,
    ProbeBuild => probe_build,
    ResolveRecipes => resolve_recipes,
    StoreBundles => store_bundles,
    FetchBundle => fetch_bundle,
    ShareBuilds => share_builds,
    StoreUpload => store_upload,
    ImportUpload => import_upload,
    SetTunnels => set_tunnels,
    SetStandby => set_standby,
    CheckStorageReach => check_storage_reach,
    SetFirstHostWatch => set_first_host_watch,
    IsFirstHostAlertHandled => is_first_host_alert_handled,
    GetLocalStatus => get_local_status,
    ShowClaim => show_claim,
    ListHostedNodes => list_hosted_nodes,
    DetachNodeLocally => detach_node_locally,
    StartNodeLocally => start_node_locally,
    StopNodeLocally => stop_node_locally,
    SetCertificate => set_certificate,
    PrepareNode => prepare_node,
    BootstrapNode => bootstrap_node,
    JoinNode => join_node,
    StartNode => start_node,
    RebootstrapCluster => rebootstrap_cluster,
    GetLastPosition => get_last_position,
    CheckCanStop => check_can_stop,
    FindSoleCopies => find_sole_copies,
    EvacuateNode => evacuate_node,
    EndEvacuation => end_evacuation,
    TakeOverJobs => take_over_jobs,
    ResumeNode => resume_node,
    LimitNode => limit_node,
    RestartInPlace => restart_in_place,
    StopNode => stop_node,
    SwitchOsUser => switch_os_user,
    FenceNode => fence_node,
    ReleaseFence => release_fence,
    RemoveNode => remove_node,
    RemoveMember => remove_member,
    ConfigureNode => configure_node,
    SetNodeCertificate => set_node_certificate,
    ShareNodeCertificates => share_node_certificates,
    EnsureAccounts => ensure_accounts,
    RefuseClients => refuse_clients,
    PrepareStop => prepare_stop,
    StopWrites => stop_writes,
    ResumeWrites => resume_writes,
    WaitForPosition => wait_for_position,
    SalvageWal => salvage_wal,
    AllowRewind => allow_rewind,
    RewindNode => rewind_node,
    StartRewound => start_rewound,
    ScanPages => scan_pages,
    ComparePages => compare_pages,
    MarkVerified => mark_verified,
    PromoteReplica => promote_replica,
    FollowPrimary => follow_primary,
    SetCoordination => set_coordination,
    CheckEtcd => check_etcd,
    RestartEtcd => restart_etcd,
    InstallEtcd => install_etcd,
    SetMembers => set_members,
    EnableFailover => enable_failover,
    PauseFailover => pause_failover,
    GiveUpPrimary => give_up_primary,
    ListLeaders => list_leaders,
    NoteLeaderRecord => note_leader_record,
    DeferTakeover => defer_takeover,
    PollReplica => poll_replica,
    SealReplica => seal_replica,
    GetReplicaPositions => get_replica_positions,
    StreamNodeData => stream_node_data,
    CheckConversion => check_conversion,
    PrepareConversion => prepare_conversion,
    AssignSlots => assign_slots,
    MeetNodes => meet_nodes,
    ForgetNodes => forget_nodes,
    TakeOverShard => take_over_shard,
    ListIncomingSlots => list_incoming_slots,
    MoveSlots => move_slots,
    CloseSlots => close_slots,
    EndMove => end_move,
    FindLargeKeys => find_large_keys,
    ProbeNodes => probe_nodes,
    PollNodes => poll_nodes,
    PollLeaders => poll_leaders,
    PollRoutes => poll_routes,
    ListUnloggedTables => list_unlogged_tables,
    FindVolatileData => find_volatile_data,
    GetNodeUsage => get_node_usage,
    MeasureNodes => measure_nodes,
    GetNodeLogs => get_node_logs,
    ListDisks => list_disks,
    AllocateReserve => allocate_reserve,
    ReleaseReserve => release_reserve,
    MeasureDiskUse => measure_disk_use,
    LimitDiskUse => limit_disk_use,
    OpenConsole => open_console,
    SendConsoleLine => send_console_line,
    InterruptConsole => interrupt_console,
    SetRoute => set_route,
    RemoveRoute => remove_route,
    GetSessionVerifiers => get_session_verifiers,
    PauseSessions => pause_sessions,
    CountMovedSessions => count_moved_sessions,
    ListConnections => list_connections,
    DescribeGateway => describe_gateway,
    EndOldConnections => end_old_connections,
    ReplaceGateway => replace_gateway,
    CheckPooler => check_pooler,
    GetPoolerUsers => get_pooler_users,
    EnsurePooler => ensure_pooler,
    ListRouteStatuses => list_route_statuses,
    CheckStorageDirectory => check_storage_directory,
    CheckStorage => check_storage,
    LimitStorage => limit_storage,
    GetStorageTraffic => get_storage_traffic,
    CaptureBackup => capture_backup,
    CheckColdBackup => check_cold_backup,
    CopyStoppedData => copy_stopped_data,
    RemoveStoppedCopy => remove_stopped_copy,
    CopySnapshot => copy_snapshot,
    ShortenReplicaBackup => shorten_replica_backup,
    VerifySnapshot => verify_snapshot,
    LockSnapshot => lock_snapshot,
    CopyWalPart => copy_wal_part,
    ScrubRepository => scrub_repository,
    RepairRepository => repair_repository,
    PruneRepository => prune_repository,
    ListNewDamage => list_new_damage,
    GetBackupMetadata => get_backup_metadata,
    ListSnapshots => list_snapshots,
    DeleteSnapshots => delete_snapshots,
    RemoveRepository => remove_repository,
    EnsureKeys => ensure_keys,
    GetRepositoryUsage => get_repository_usage,
    DiscoverStorage => discover_storage,
    DescribeSnapshots => describe_snapshots,
    FindDeletions => find_deletions,
    UndeleteObjects => undelete_objects,
    AdoptRepository => adopt_repository,
    CheckKey => check_key,
    ExportKey => export_key,
    StoreControlPlane => store_control_plane,
    StoreTestResults => store_test_results,
    ReclaimNode => reclaim_node,
    DownloadSnapshot => download_snapshot,
    GetManualCommands => get_manual_commands,
    CheckAttached => check_attached,
    GetRestoreSteps => get_restore_steps,
    StageRestore => stage_restore,
    CheckAssertions => check_assertions,
    RunAssertions => run_assertions,
    CheckDelta => check_delta,
    CompareAhead => compare_ahead,
    DiscardComparison => discard_comparison,
    RestoreDelta => restore_delta,
    ReserveWal => reserve_wal,
    RestoreReplica => restore_replica,
    StageClone => stage_clone,
    VerifyClone => verify_clone,
    StageRaisedRevision => stage_raised_revision,
    SwapData => swap_data,
    HasInactiveData => has_inactive_data,
    SwapBack => swap_back,
    RemoveInactiveData => remove_inactive_data,
    CheckExtract => check_extract,
    StagePartialRestore => stage_partial_restore,
    CopyExtract => copy_extract,
    ApplyExtractAction => apply_extract_action,
    CheckMissingRows => check_missing_rows,
    FindMissingRows => find_missing_rows,
    CommitMissingRows => commit_missing_rows,
    EndMissingRows => end_missing_rows,
    SearchChanges => search_changes,
    CheckUndo => check_undo,
    HasChangedRows => has_changed_rows,
    SaveChangedRows => save_changed_rows,
    ReadChangedRows => read_changed_rows,
    UndoChange => undo_change,
    CommitUndo => commit_undo,
    EndUndo => end_undo,
    OpenStagedData => open_staged_data,
    ListContents => list_contents,
    QueryStagedData => query_staged_data,
    ExportTable => export_table,
    MaskStagedData => mask_staged_data,
    PlanUpgrade => plan_upgrade,
    StageUpgrade => stage_upgrade,
    CheckFeatureLevel => check_feature_level,
    RaiseFeatureLevel => raise_feature_level,
    SpoolWal => spool_wal,
    SpoolShardWal => spool_shard_wal,
    StreamShardWal => stream_shard_wal,
    ReleaseShardWal => release_shard_wal,
    StoreWalPart => store_wal_part,
    ReleaseWal => release_wal,
    RetainWal => retain_wal,
    ResumeWalArchiving => resume_wal_archiving,
    SendSpool => send_spool,
    ReceiveSpool => receive_spool,
    CheckMigration => check_migration,
    TryDefinitions => try_definitions,
    RemoveScratchServer => remove_scratch_server,
    OpenMigratedDatabase => open_migrated_database,
    ListImportedLogins => list_imported_logins,
    StoreDump => store_dump,
    DropDump => drop_dump,
    StopSourceWrites => stop_source_writes,
    AllowSourceWrites => allow_source_writes,
    CopySource => copy_source,
    EmptyDatabase => empty_database,
    CountDatabase => count_database,
    CompareSource => compare_source,
    DrainSource => drain_source,
    FollowSource => follow_source,
    GetSourceLag => get_source_lag,
    VerifySource => verify_source,
    CutOverSource => cut_over_source,
    DetachSource => detach_source,
    CleanSource => clean_source,
    CheckUser => check_user,
    CheckUserChange => check_user_change,
    NameSecondLogin => name_second_login,
    CheckUserRemoval => check_user_removal,
    ApplyUser => apply_user,
    EnforceUser => enforce_user,
    DisconnectUser => disconnect_user,
    UpdateReplicationRights => update_replication_rights,
    ListDatabases => list_databases,
    CheckDatabase => check_database,
    FingerprintDatabase => fingerprint_database,
    SetDatabase => set_database,
    ListReplicationSlots => list_replication_slots,
    EnableSlotFailover => enable_slot_failover,
    ListSyncedSlots => list_synced_slots,
    DropReplicationSlot => drop_replication_slot,
    ListSessions => list_sessions,
    ListPrepared => list_prepared,
    EndSession => end_session,
    ListTopQueries => list_top_queries,
    GetQueryTrend => get_query_trend,
    GetQueryPlan => get_query_plan,
    GetIndexAdvice => get_index_advice,
    ListLargest => list_largest,
    ListObjects => list_objects,
    BrowseItems => browse_items,
    BrowseRows => browse_rows,
    SearchLogs => search_logs,
    DownloadLogs => download_logs,
    CheckSize => check_size,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_verb_of_the_contract_is_performed() {
        let mut performed = PERFORMED.to_vec();
        let mut all = verbs::all();
        performed.sort_unstable();
        all.sort_unstable();
        assert_eq!(performed, all);
    }
}
