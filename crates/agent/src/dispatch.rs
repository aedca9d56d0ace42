//! Maps the name of each verb to the method that performs it.

use crate::{
    agent::{Act, Agent},
    text,
};
use async_trait::async_trait;
use mainstay_drivers::progress::Progress;
use mainstay_model::{Error, HostId, Result};
use mainstay_rpc::{
    Call, Out, Performer,
    verbs::{
        self, Verb,
        peers::{Meet, ProvideBuild, SendPackage, UseRepository},
    },
};
use std::pin::Pin;

/// The reply as it is sent.
fn reply<V: Verb>(done: Result<V::Reply>) -> Result<String> {
    serde_json::to_string(&done?).map_err(Error::internal)
}

#[async_trait]
impl Performer for Agent {
    async fn perform(&self, call: Call, progress: Progress, out: Out) -> Result<String> {
        let act = Act { generation: call.generation, progress, out };
        if self.is_from_leading_control_plane(&call) {
            self.calls.note();
        }
        let done = perform(self, &call, &act).await.map_err(|e| text::fit(e, &call.arguments));
        // Limits are asked for every few seconds, and the cluster itself shows that its host cannot
        // set them.
        if let Err(e) = &done
            && e.code != mainstay_model::ErrorCode::NoCgroups
        {
            let inside = e.inside.as_deref().unwrap_or_default();
            tracing::warn!(
                verb = call.verb,
                operation = call.operation,
                generation = call.generation,
                inside,
                "a verb failed: {e}"
            );
        }
        done
    }
}

impl Agent {
    fn is_from_leading_control_plane(&self, call: &Call) -> bool {
        match call.verb.as_str() {
            verbs::LocalStatus::NAME | verbs::OpenNode::NAME | verbs::CloseNode::NAME => false,
            verbs::ShowClaim::NAME => call.claim >= self.claims.highest.get(),
            _ => true,
        }
    }

    /// What a host does for another one. The caller has checked who that is.
    pub async fn perform_for(
        &self,
        host: &HostId,
        call: Call,
        progress: Progress,
        out: Out,
    ) -> Result<String> {
        let act = Act { generation: 0, progress, out };
        match call.verb.as_str() {
            verb if verbs::peers::OF_EVERY_HOST.contains(&verb) => perform(self, &call, &act).await,
            _ if self.first_host.get().is_some() => {
                Err(Error::forbidden("other hosts are not allowed to do that"))
            }
            UseRepository::NAME => reply::<UseRepository>(
                Box::pin(self.use_repository(host, call.read()?, &act)).await,
            ),
            ProvideBuild::NAME => {
                reply::<ProvideBuild>(Box::pin(self.provide_build(call.read()?, &act)).await)
            }
            SendPackage::NAME => reply::<SendPackage>(self.send_package(call.read()?, &act).await),
            Meet::NAME => reply::<Meet>(self.meet_for_member(call.read()?, &act).await),
            _ => Err(Error::forbidden("other hosts are not allowed to do that")),
        }
    }
}

/// Boxes the work, as every call would otherwise be as large as the largest one. It has a function
/// of its own, because an unoptimised build would reserve stack for the work of all verbs in the
/// caller.
fn begin<V: Verb, F: Future>(call: &Call, method: impl FnOnce(V) -> F) -> Result<Pin<Box<F>>> {
    Ok(Box::pin(method(call.read()?)))
}

macro_rules! table {
    ($($verb:ident => $method:ident,)*) => {
        /// The names of all verbs.
        #[cfg(test)]
        const PERFORMED: &[&str] = &[$(verbs::$verb::NAME),*];

        pub(crate) async fn perform(agent: &Agent, call: &Call, act: &Act) -> Result<String> {
            match call.verb.as_str() {
                $(verbs::$verb::NAME => reply::<verbs::$verb>(begin(call, |verb: verbs::$verb| agent.$method(verb, act))?.await),)*
                other => Err(Error::malformed(format!("this agent knows no verb \"{}\"", mainstay_model::error::shown(other)))),
            }
        }
    };
}

table! {
    Describe => describe,
    NameAccounts => name_accounts,
    CheckTarget => check_target,
    CheckSettings => check_settings,
    RecommendSettings => recommend_settings,
    ShowSettings => show_settings,
    TrySettings => try_settings,
    ListExtensions => list_extensions,
    SetExtension => set_extension,
    ListExtensionsIn => list_extensions_in,
    SetExtensionIn => set_extension_in,
    Reindex => reindex,
    FindPort => find_port,
    LastActs => last_acts,
    ExamineHost => examine_host,
    CheckEngine => check_engine,
    ListBuilds => list_builds,
    BuildLacks => build_lacks,
    InstallBuild => install_build,
    VerifyBuild => verify_build,
    RemoveBuild => remove_build,
    SearchBuilds => search_builds,
    ResolveBuild => resolve_build,
    ShareBuilds => share_builds,
    StoreUpload => store_upload,
    ImportUpload => import_upload,
    SetTunnels => set_tunnels,
    SetStandby => set_standby,
    SetWatch => set_watch,
    CoversFirstHost => covers_first_host,
    LocalStatus => local_status,
    ShowClaim => show_claim,
    ListHostedNodes => list_hosted_nodes,
    OpenNode => open_node,
    CloseNode => close_node,
    SetCertificate => set_certificate,
    PrepareNode => prepare_node,
    BootstrapNode => bootstrap_node,
    JoinNode => join_node,
    StartNode => start_node,
    BeginCluster => begin_cluster,
    LastPosition => last_position,
    MayStop => may_stop,
    FindSoleCopies => find_sole_copies,
    EvacuateNode => evacuate_node,
    EndEvacuation => end_evacuation,
    ResumeNode => resume_node,
    LimitNode => limit_node,
    StopNode => stop_node,
    TakeOwnUser => take_own_user,
    FenceNode => fence_node,
    ReleaseFence => release_fence,
    RemoveNode => remove_node,
    LeaveNode => leave_node,
    ConfigureNode => configure_node,
    SetNodeCertificate => set_node_certificate,
    EnsureAccounts => ensure_accounts,
    RefuseClients => refuse_clients,
    PrepareStop => prepare_stop,
    StopWrites => stop_writes,
    ResumeWrites => resume_writes,
    WaitFor => wait_for,
    TakeLog => take_log,
    AllowRewind => allow_rewind,
    RewindNode => rewind_node,
    StartRewound => start_rewound,
    Promote => promote,
    Follow => follow,
    SetCoordination => set_coordination,
    CheckEtcd => check_etcd,
    InstallEtcd => install_etcd,
    SetMembers => set_members,
    BeginLead => begin_lead,
    PauseLead => pause_lead,
    Leaders => leaders,
    NoteKey => take_key,
    Promise => promise,
    Seal => seal,
    ReplicasData => replicas_data,
    CopyNode => copy_node,
    CheckConversion => check_conversion,
    PrepareConversion => prepare_conversion,
    ClaimSlots => claim_slots,
    MeetNodes => meet_nodes,
    ForgetNodes => forget_nodes,
    TakeOverShard => take_over_shard,
    IncomingSlots => incoming_slots,
    MoveSlots => move_slots,
    CloseSlots => close_slots,
    EndMove => end_move,
    FindLargeKeys => find_large_keys,
    Probe => probe,
    PollNodes => poll_nodes,
    PollKeys => poll_keys,
    PollRoutes => poll_routes,
    UnloggedTables => unlogged_tables,
    NodeUsage => node_usage,
    Measure => measure,
    NodeLogs => node_logs,
    Disks => disks,
    KeepReserve => keep_reserve,
    GiveReserve => give_reserve,
    MeasureDiskUse => measure_disk_use,
    LimitDiskUse => limit_disk_use,
    OpenConsole => open_console,
    TellConsole => tell_console,
    InterruptConsole => interrupt_console,
    SetRoute => set_route,
    RemoveRoute => remove_route,
    SessionVerifiers => session_verifiers,
    PauseSessions => pause_sessions,
    CountSessions => count_sessions,
    ListConnections => list_connections,
    DescribeGateway => describe_gateway,
    EndOldConnections => end_old_connections,
    ReplaceGateway => replace_gateway,
    CheckPooler => check_pooler,
    PoolerUsers => pooler_users,
    KeepPooler => keep_pooler,
    RouteStatuses => route_statuses,
    AdmitDirectory => admit_directory,
    CheckStorage => check_storage,
    LimitStorage => limit_storage,
    StorageTraffic => storage_traffic,
    Capture => capture,
    CopySnapshot => copy_snapshot,
    VerifySnapshot => verify_snapshot,
    LockSnapshot => lock_snapshot,
    CopyLog => copy_log,
    ScrubRepository => scrub_repository,
    RepairRepository => repair_repository,
    PruneRepository => prune_repository,
    NewDamage => new_damage,
    SnapshotFacts => snapshot_facts,
    ListSnapshots => list_snapshots,
    DeleteSnapshots => delete_snapshots,
    RemoveRepository => remove_repository,
    EnsureKeys => ensure_keys,
    RepositoryUsage => repository_usage,
    DiscoverStorage => discover_storage,
    FindDeletions => find_deletions,
    UndeleteObjects => undelete_objects,
    AdoptRepository => adopt_repository,
    CheckKey => check_key,
    ExportKey => export_key,
    StoreControlPlane => store_control_plane,
    StoreTests => store_tests,
    ReclaimNode => reclaim_node,
    DownloadSnapshot => download_snapshot,
    ManualCommands => manual_commands,
    ExamineAttached => examine_attached,
    RestoreSteps => restore_steps,
    RestoreBeside => restore_beside,
    CheckAssertions => check_assertions,
    Assert => assert_all,
    CheckDelta => check_delta,
    RestoreDelta => restore_delta,
    ReserveLog => reserve_log,
    RestoreReplica => restore_replica,
    SwapData => swap_data,
    SwapBack => swap_back,
    DropBeside => drop_beside,
    CheckPart => check_part,
    RestorePart => restore_part,
    CopyPart => copy_part,
    PlacePart => place_part,
    KeepOpen => keep_open,
    ListContents => list_contents,
    QueryOpened => query_opened,
    ExportPart => export_part,
    MaskBeside => mask_beside,
    PlanUpgrade => plan_upgrade,
    UpgradeBeside => upgrade_beside,
    KeepLog => keep_log,
    StoreLog => store_log,
    ReleaseLog => release_log,
    HoldLog => hold_log,
    ResumeLog => resume_log,
    SendSpool => send_spool,
    ReceiveSpool => receive_spool,
    CheckMigration => check_migration,
    StoreDump => store_dump,
    DropDump => drop_dump,
    StopSourceWrites => stop_source_writes,
    AllowSourceWrites => allow_source_writes,
    CopySource => copy_source,
    EmptyDatabase => empty_database,
    CountDatabase => count_database,
    CompareSource => compare_source,
    FollowSource => follow_source,
    SourceLag => source_lag,
    VerifySource => verify_source,
    TakeOverSource => take_over_source,
    LeaveSource => leave_source,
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
    SetDatabase => set_database,
    ListSlots => list_slots,
    KeepSlots => keep_slots,
    SyncedSlots => synced_slots,
    RemoveSlot => remove_slot,
    ListSessions => list_sessions,
    ListPrepared => list_prepared,
    EndSession => end_session,
    TopQueries => top_queries,
    ListLargest => list_largest,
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
