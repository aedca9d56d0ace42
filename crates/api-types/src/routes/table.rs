//! The routes of the API, one row each. Those of users and signing in are in `sign_in.rs`.
//!
//! ```text
//! "tag" {
//!     name(path parameters) with Body -> reply: Method "path", "summary", PERMISSION options => module;
//! }
//! ```
//!
//! The route's function has the row's name. `module` is in `requests` of `control`, unless it begins
//! with `routes`, which is in `api`.
//!
//! The name in camel case is the operation ID in OpenAPI and the action in the audit log. The reply
//! and the options are methods of the server's `Endpoint`. `operation(T)` names the type of the
//! operation's result. A route that starts one of several operations names the type with the most
//! fields, which also reads the results of the others.

/// Calls a macro with all rows. This crate makes its request functions from them, and the server
/// its router.
#[macro_export]
macro_rules! with_routes { ($callback:ident) => { $crate::with_sign_in_routes! { $callback;
    "projects" {
        list_projects() -> list<Project>: Get "/projects", "List projects", KNOWN => list;
        create_project() with CreateProject -> created<Project>: Post "/projects", "Create a project", ADMINISTRATOR dry => create;
        show_project(id) -> reply<Project>: Get "/projects/{id}", "Show a project", VIEWER => show;
        export_recovery_key(id) -> reply<RecoveryKey>: Post "/projects/{id}/recovery-key", "Export the recovery key", OWNER => recovery_key;
        export_recovery_kit(id) -> reply<RecoveryKit>: Post "/projects/{id}/recovery-kit", "Export the project kit", OWNER => export_kit;
        list_recovery_keys(id) -> reply<RecoveryKeys>: Get "/projects/{id}/recovery-keys", "List recovery keys", ADMIN => keys;
        add_recovery_key(id) with AddRecoveryKey -> reply<RecoveryKeyMade>: Post "/projects/{id}/recovery-keys",
            "Add a recovery key", OWNER dry => add_key;
        rotate_recovery_key(id) -> reply<RecoveryKeyMade>: Post "/projects/{id}/recovery-keys/rotate",
            "Replace the first recovery key", OWNER dry => rotate_key;
        remove_recovery_key(id, name) -> operation(RecoveryKeysSet): Delete "/projects/{id}/recovery-keys/{name}",
            "Remove a recovery key", OWNER dry => remove_key;
    }
    "members" {
        list_members(id) -> list<Member>: Get "/projects/{id}/members", "List members of a project", VIEWER => list;
        add_member(id) with AddMember -> created<Member>: Post "/projects/{id}/members",
            "Add a user to a project", ADMINISTRATOR dry => add;
        set_member_role(id, user) with SetRole -> reply<Member>: Patch "/projects/{id}/members/{user}",
            "Change the role of a member", OWNER dry => set_role;
        remove_member(id, user) -> no_content: Delete "/projects/{id}/members/{user}",
            "Remove a member from a project", OWNER dry => remove;
        list_invitations(id) -> list<Invitation>: Get "/projects/{id}/invitations", "List open invitations", OWNER => invitations;
        invite_member(id) with Invite -> created<LinkMade>: Post "/projects/{id}/invitations",
            "Invite a user to a project", OWNER dry => invite;
        withdraw_invitation(id, invitation) -> no_content: Delete "/projects/{id}/invitations/{invitation}",
            "Revoke an invitation", OWNER dry => withdraw;
    }
    "engines" {
        list_engines() -> list<Engine>: Get "/engines", "List database engines", VIEWER => list;
        show_engine(name) -> reply<Engine>: Get "/engines/{name}", "Show a database engine", VIEWER => show;
    }
    "builds" {
        list_engine_builds() -> list<BuildOnHosts>: Get "/engine-builds", "List builds of engines", VIEWER => list;
        // Whoever may create a cluster may install what the catalogue lists. An upload brings
        // programs of its own to all hosts.
        install_engine() with InstallEngines -> operation(EngineInstalled): Post "/engine-builds",
            "Install builds of engines", ADMIN dry => install;
        update_engines() with UpdateEngines -> operation(EnginesUpdated): Post "/engine-updates",
            "Search the channel for newer builds of engines", ADMIN dry => update;
        verify_engine(id) -> reply<BuildChecks>: Post "/engine-builds/{id}/verify",
            "Verify the files of an installed build", ADMIN => verify;
        remove_engine(id) -> operation(EngineRemoved): Delete "/engine-builds/{id}",
            "Remove a build from all hosts", ADMINISTRATOR dry => remove;
        upload_engine(id) with DumpPart -> no_content: Put "/engine-uploads/{id}",
            "Upload part of a bundle or archive, under an ID of your choice", ADMINISTRATOR discreet silent => upload;
        import_engine(id) -> reply<ImportedBuilds>: Post "/engine-uploads/{id}/import",
            "Add the builds of an uploaded file", ADMINISTRATOR => import;
    }
    "plans" {
        list_plans() -> list<SizePlan>: Get "/plans", "List plans for new clusters", VIEWER => list;
    }
    "defaults" {
        show_defaults() -> reply<Defaults>: Get "/defaults", "Show default values", KNOWN => show;
    }
    "clusters" {
        list_clusters() -> list<Cluster>: Get "/clusters", "List clusters", VIEWER query(WITH_DELETED) for_copies => list;
        create_cluster() with CreateCluster -> operation(ClusterOutput): Post "/clusters", "Create a cluster", ADMIN dry => create;
        show_cluster(id) -> reply<Cluster>: Get "/clusters/{id}", "Show a cluster", VIEWER for_copies => show;
        show_activity(id) -> reply<ClusterEvents>: Get "/clusters/{id}/activity",
            "List recent events of a cluster", VIEWER for_copies => show_activity;
        patch_cluster(id) with PatchCluster -> reply<Cluster>: Patch "/clusters/{id}",
            "Change options of a cluster", ADMIN dry guarded => patch;
        delete_cluster(id) with DeleteCluster -> operation(ClusterDeleted): Delete "/clusters/{id}",
            "Delete a cluster", OWNER dry lossy guarded for_copies => delete;
        stop_cluster(id) -> operation(ClusterOutput): Post "/clusters/{id}/stop", "Stop a cluster", ADMIN dry lossy guarded => stop;
        start_cluster(id) -> operation(ClusterOutput): Post "/clusters/{id}/start", "Start a cluster", OPERATOR dry guarded => start;
        start_cluster_empty(id) with Confirm -> operation(ClusterOutput): Post "/clusters/{id}/start-empty",
            "Start a cluster whose data is lost, without data", ADMIN dry guarded => start_empty;
        restart_cluster(id) -> operation(ClusterOutput): Post "/clusters/{id}/restart", "Restart a cluster", OPERATOR dry lossy guarded => restart;
        reindex_cluster(id) -> operation(ClusterReindexed): Post "/clusters/{id}/reindex",
            "Rebuild indexes after a collation change", ADMIN dry guarded => reindex;
        rotate_credentials(id) -> operation(ClusterOutput): Post "/clusters/{id}/rotate",
            "Change the password of a cluster", ADMIN dry guarded => rotate;
        move_endpoint(id) -> operation(ClusterOutput): Post "/clusters/{id}/move-endpoint",
            "Move the endpoint to the default address", ADMIN dry guarded => move_endpoint;
        resync_cluster(id) with Resync -> operation(NodesResynced): Post "/clusters/{id}/resync",
            "Rebuild replicas from the primary", ADMIN dry lossy guarded => resync;
        show_credentials(id) -> reply<Credentials>: Get "/clusters/{id}/credentials",
            "Show credentials of a cluster", ADMIN audited for_copies => credentials;
        show_ca_certificate() -> file: Get "/ca-certificate",
            "Show the CA certificate for verifying endpoints", KNOWN media("application/x-pem-file") for_copies => ca_certificate;
    }
    "clusters" {
        // Attaching makes Mainstay read directories of its host, which belong to no project.
        attach_cluster() with AttachCluster -> operation(ClusterOutput): Post "/attachments",
            "Attach a cluster that runs without Mainstay", ADMINISTRATOR dry => attach;
        show_restore_steps(id) -> reply<RestoreSteps>: Get "/backups/{id}/steps",
            "Show the steps to restore an attached cluster", VIEWER => restore_steps;
    }
    "settings" {
        show_settings(id) -> reply<Settings>: Get "/clusters/{id}/settings", "Show engine parameters", VIEWER => show_settings;
        patch_settings(id) with PatchSettings -> operation(ClusterConfigured): Patch "/clusters/{id}/settings",
            "Change engine parameters", ADMIN dry guarded => patch_settings;
        show_allow_list(id) -> reply<AllowList>: Get "/clusters/{id}/allow-list", "Show the allow list", VIEWER => show_allow_list;
        set_allow_list(id) with SetAllowList -> operation(ClusterOutput): Put "/clusters/{id}/allow-list",
            "Set the allow list", ADMIN dry guarded => set_allow_list;
        set_pooling(id) with SetPooling -> operation(ClusterOutput): Put "/clusters/{id}/pooling",
            "Set connection pooling", ADMIN dry guarded => set_pooling;
        set_extra_endpoint(id) with SetExtraEndpoint -> operation(ClusterOutput): Put "/clusters/{id}/extra-endpoint",
            "Turn the extra endpoint on or off", ADMIN dry guarded => set_extra_endpoint;
    }
    "connections" {
        show_tls(id) -> reply<ClusterTls>: Get "/clusters/{id}/tls", "Show whether TLS is required", VIEWER => clusters::tls;
        set_tls(id) with SetTls -> operation(ClusterOutput): Put "/clusters/{id}/tls",
            "Require TLS or allow plain text", ADMIN dry guarded => clusters::tls;
        show_connection_log(id) -> reply<ConnectionLog>: Get "/clusters/{id}/connections",
            "Show the log of connections", VIEWER query(CONNECTION_FILTERS) => log;
    }
    "extensions" {
        list_extensions(id) -> list<Extension>: Get "/clusters/{id}/extensions",
            "List database extensions", VIEWER query(EXTENSION_DATABASE) => list;
        create_extension(id) with CreateExtension -> operation(ExtensionSet): Post "/clusters/{id}/extensions",
            "Create a database extension", ADMIN dry guarded => create;
        remove_extension(id, name) -> operation(ExtensionSet): Delete "/clusters/{id}/extensions/{name}",
            "Remove a database extension", ADMIN query(EXTENSION_DATABASE) dry guarded => remove;
    }
    "databases" {
        list_databases(id) -> list<Database>: Get "/clusters/{id}/databases", "List databases", VIEWER => list;
        create_database(id) with CreateDatabase -> operation(DatabaseSet): Post "/clusters/{id}/databases",
            "Create a database", ADMIN dry guarded => create;
        delete_database(id, database) with DeleteDatabase -> operation(DatabaseSet): Delete "/clusters/{id}/databases/{database}",
            "Delete a database", ADMIN dry lossy guarded => delete;
        list_slots(id) -> list<ReplicationSlot>: Get "/clusters/{id}/slots", "List replication slots", VIEWER => slots;
        delete_slot(id, slot) with Confirm -> no_content: Delete "/clusters/{id}/slots/{slot}",
            "Delete a replication slot", ADMIN dry => delete_slot;
    }
    "database users" {
        show_login(id) -> reply<ClusterLogin>: Get "/clusters/{id}/login",
            "Show the user and the database of a cluster, without the password", VIEWER => show_login;
        list_db_users(id) -> list<DbUser>: Get "/clusters/{id}/users", "List database users", VIEWER => list;
        create_db_user(id) with CreateDbUser -> operation(DbUserSet): Post "/clusters/{id}/users",
            "Create a database user", ADMIN dry guarded => create;
        show_db_user_credentials(id, user) -> reply<Credentials>: Get "/clusters/{id}/users/{user}/credentials",
            "Show credentials of a database user", ADMIN audited => show_credentials;
        set_db_user(id, user) with PatchDbUser -> operation(DbUserSet): Patch "/clusters/{id}/users/{user}",
            "Change the access or limits of a database user", ADMIN dry guarded => set;
        rotate_db_user(id, user) with RotateDbUser -> operation(DbUserSet): Post "/clusters/{id}/users/{user}/rotate",
            "Change the password of a database user", ADMIN dry guarded => rotate;
        end_db_user_overlap(id, user) -> operation(DbUserSet): Post "/clusters/{id}/users/{user}/end-overlap",
            "End the old password of a database user now", ADMIN dry guarded => end_overlap;
        disable_db_user(id, user) -> operation(DbUserSet): Post "/clusters/{id}/users/{user}/disable",
            "Disable a database user", ADMIN dry guarded => disable;
        enable_db_user(id, user) -> operation(DbUserSet): Post "/clusters/{id}/users/{user}/enable",
            "Enable a database user", ADMIN dry guarded => enable;
        delete_db_user(id, user) with Confirm -> operation(DbUserSet): Delete "/clusters/{id}/users/{user}",
            "Delete a database user", ADMIN dry guarded => delete;
    }
    "activity" {
        list_db_sessions(id) -> reply<DbSessions>: Get "/clusters/{id}/sessions", "List client sessions", VIEWER => sessions;
        cancel_query(id, node, session) -> no_content: Post "/clusters/{id}/nodes/{node}/sessions/{session}/cancel",
            "Cancel the query of a session", OPERATOR dry => cancel;
        terminate_session(id, node, session) -> no_content: Post "/clusters/{id}/nodes/{node}/sessions/{session}/terminate",
            "Terminate a session", OPERATOR dry => terminate;
        show_top_queries(id) -> reply<TopQueries>: Get "/clusters/{id}/top-queries",
            "Show top queries", VIEWER query(QUERY_PERIOD) => top_queries;
        show_query_trend(id, query) -> reply<QueryTrend>: Get "/clusters/{id}/top-queries/{query}",
            "Show the trend of a top query", VIEWER query(QUERY_PERIOD) => query_trend;
        explain_query(id, query) with ExplainQuery -> reply<QueryPlan>: Post "/clusters/{id}/top-queries/{query}/plan",
            "Show the plan of a top query", OPERATOR discreet => explain;
        show_index_advice(id) -> reply<IndexAdvice>: Get "/clusters/{id}/index-advice",
            "List unused, duplicate and invalid indexes, and scanned tables", VIEWER => index_advice;
        show_largest(id) -> reply<LargestItems>: Get "/clusters/{id}/largest", "Show the largest tables or keys", VIEWER => largest;
        list_cluster_objects(id) -> reply<ClusterObjects>: Get "/clusters/{id}/objects",
            "List topics, queues or indices", VIEWER query(OBJECT_FILTER) => list_objects;
        browse_data(id) -> reply<DataItems>: Get "/clusters/{id}/data", "List tables or keys", ADMIN query(DATA_PAGE) audited => items;
        browse_rows(id) -> reply<DataRows>: Get "/clusters/{id}/data/rows", "Show rows or a value", ADMIN query(ROW_PAGE) audited => rows;
    }
    "maintenance" {
        resize_cluster(id) with NodeSize -> operation(ClusterResized): Post "/clusters/{id}/resize",
            "Change the size of a cluster's nodes", ADMIN dry lossy guarded => resize_now;
        plan_maintenance(id) with PlanMaintenance -> no_content: Put "/clusters/{id}/maintenance",
            "Plan a restart or resize", OPERATOR dry guarded => plan;
        cancel_maintenance(id) -> no_content: Delete "/clusters/{id}/maintenance",
            "Cancel a planned restart or resize", OPERATOR dry => cancel;
    }
    "maintenance" {
        set_maintenance_window(id) with SetMaintenanceWindow -> reply<Cluster>: Patch "/clusters/{id}/maintenance-window",
            "Set the maintenance window of a cluster", ADMIN dry guarded => set;
    }
    "shards" {
        set_shards(id) with SetShards -> operation(ClusterResharded): Put "/clusters/{id}/shards",
            "Change the number of a cluster's shards", ADMIN dry guarded => set;
    }
    "upgrades" {
        upgrade_cluster(id) with UpgradeCluster -> operation(MajorUpgrade): Post "/clusters/{id}/upgrade",
            "Upgrade a cluster", ADMIN dry lossy guarded => upgrade;
        cancel_upgrade(id) -> no_content: Delete "/clusters/{id}/upgrade", "Cancel a planned upgrade", ADMIN dry => cancel;
        undo_upgrade(id) with Confirm -> operation(UpgradeUndone): Post "/clusters/{id}/undo-upgrade",
            "Undo the upgrade of a cluster", ADMIN dry lossy guarded => undo;
        finalize_upgrade(id) with Confirm -> operation(ClusterOutput): Post "/clusters/{id}/finalize-upgrade",
            "Finalize the upgrade of a cluster", ADMIN dry guarded => finalize;
    }
    "copies" {
        // A script may contain secrets.
        copy_cluster(id) with CopyCluster -> operation(RestoredToNew): Post "/clusters/{id}/copy",
            "Copy a cluster for tests", ADMIN dry discreet for_copies => copy;
        refresh_copy(id) -> operation(RestoredInPlace): Post "/clusters/{id}/refresh",
            "Refresh the data of a cluster copy", ADMIN dry guarded => refresh;
    }
    "point-in-time" {
        show_point_in_time(id) -> reply<PointInTime>: Get "/clusters/{id}/point-in-time",
            "Show point-in-time recovery (PITR)", VIEWER => show;
        set_point_in_time(id) with SetPointInTime -> operation(PitrSet): Put "/clusters/{id}/point-in-time",
            "Enable or disable point-in-time recovery (PITR)", ADMIN dry guarded => set;
    }
    "nodes" {
        list_nodes(id) -> list<Node>: Get "/clusters/{id}/nodes", "List nodes", VIEWER => list;
        add_node(id) with AddNode -> operation(NodeOutput): Post "/clusters/{id}/nodes", "Add a node", ADMIN dry guarded => add;
        show_node(id, node) -> reply<Node>: Get "/clusters/{id}/nodes/{node}", "Show a node", VIEWER => show;
        remove_node(id, node) with RemoveNode -> operation(NodeRemoved): Delete "/clusters/{id}/nodes/{node}",
            "Remove a node", ADMIN dry guarded => remove;
        promote_node(id, node) with PromoteNode -> operation(NodePromoted): Post "/clusters/{id}/nodes/{node}/promote",
            "Promote a replica to primary", ADMIN dry guarded => promote;
        move_node(id, node) with PlaceNode -> operation(NodeMoved): Post "/clusters/{id}/nodes/{node}/move",
            "Move a node to another host", ADMIN dry lossy guarded => move_to;
        reboot_node(id, node) with Confirm -> operation(NodeOutput): Post "/clusters/{id}/nodes/{node}/reboot",
            "Restart a node", OPERATOR dry lossy guarded => reboot;
        show_metrics(id, node) -> reply<NodeMetrics>: Get "/clusters/{id}/nodes/{node}/metrics",
            "Show current resource usage of a node", VIEWER => metrics;
    }
    "logs" {
        show_logs(id, node) -> reply<Logs>: Get "/clusters/{id}/nodes/{node}/logs",
            "Search the logs of a node", VIEWER query(LOG_PAGE) query(LOG_FILTERS) => show;
        download_logs(id, node) -> file: Get "/clusters/{id}/nodes/{node}/logs/download",
            "Download the logs of a node", VIEWER query(LOG_FILTERS) audited => download;
    }
    "hosts" {
        list_hosts() -> list<Host>: Get "/hosts", "List hosts", VIEWER => list;
        create_host_token() with CreateHostToken -> created<HostToken>: Post "/hosts/tokens",
            "Create a token to add a host", ADMINISTRATOR dry => token;
        show_host(id) -> reply<Host>: Get "/hosts/{id}", "Show a host", VIEWER => show;
        change_host(id) with ChangeHost -> reply<Host>: Patch "/hosts/{id}", "Change a host", ADMINISTRATOR dry => update;
        drain_host(id) -> reply<HostDrain>: Post "/hosts/{id}/drain", "Move all nodes off a host", ADMINISTRATOR dry => drain;
        replace_gateway(id) -> reply<Host>: Post "/hosts/{id}/replace-gateway",
            "End the gateways of other versions on a host, with their connections", ADMINISTRATOR dry => replace_gateway;
        replace_host(id) with ReplaceHost -> reply<HostReplacement>: Post "/hosts/{id}/replace",
            "Replace a host by another one", ADMINISTRATOR dry => replace;
        remove_host(id) with RemoveHost -> reply<HostRemoved>: Delete "/hosts/{id}", "Remove a host", ADMINISTRATOR dry => remove;
    }
    "hosts" {
        take_over() with Confirm -> no_content: Post "/system/take-over", "Make a replaced Mainstay lead again", ADMINISTRATOR => run;
    }
    "hosts" {
        add_host() with AddHost -> operation(HostOutput): Post "/hosts", "Set up a machine as a host", ADMINISTRATOR dry => add;
        upgrade_hosts() with UpgradeHosts -> operation: Post "/host-upgrades",
            "Give hosts the first host's version", ADMINISTRATOR dry => upgrade;
        show_ssh_key() -> reply<SshKey>: Get "/ssh-key", "Show the public SSH key of Mainstay", ADMINISTRATOR => key;
    }
    "providers" {
        list_providers() -> list<Provider>: Get "/providers", "List providers", ADMINISTRATOR => list;
        add_provider() with AddProvider -> created<Provider>: Post "/providers", "Add a provider", ADMINISTRATOR dry => add;
        change_provider(id) with ChangeProvider -> reply<Provider>: Patch "/providers/{id}",
            "Change a provider", ADMINISTRATOR dry => change;
        remove_provider(id) with RemoveProvider -> no_content: Delete "/providers/{id}",
            "Remove a provider", ADMINISTRATOR dry => remove;
        check_provider(id) -> reply<ProviderCheck>: Post "/providers/{id}/check",
            "Try the read-only calls of a provider", ADMINISTRATOR => check;
        list_provider_regions(id) -> list<ProviderRegion>: Get "/providers/{id}/regions",
            "List the regions of a provider", ADMINISTRATOR => regions;
        list_machine_plans(id) -> list<MachinePlan>: Get "/providers/{id}/plans",
            "List the plans of a provider, the cheapest first", ADMINISTRATOR query(REGION) => plans;
        list_machines() -> list<Machine>: Get "/machines", "List the machines at providers", ADMINISTRATOR query(PROVIDER) => list_machines;
        destroy_machine(id) with Confirm -> operation: Delete "/machines/{id}",
            "Destroy a machine that is not a host", ADMINISTRATOR dry => destroy;
    }
    "coordination" {
        show_coordination() -> reply<Coordination>: Get "/coordination", "Show the state of etcd", VIEWER => show;
        change_coordination() with ChangeCoordination -> reply<Coordination>: Patch "/coordination",
            "Change the lease of primaries", ADMINISTRATOR dry => change;
        rebuild_coordination() -> reply<Coordination>: Post "/coordination/rebuild", "Start etcd anew", ADMINISTRATOR => rebuild;
    }
    "system" {
        show_high_availability() -> reply<HighAvailability>: Get "/system/high-availability",
            "Show whether the control plane survives the loss of a host", VIEWER => show;
        change_high_availability() with ChangeHighAvailability -> reply<HighAvailability>: Patch "/system/high-availability",
            "Turn the control plane's high availability on or off", ADMINISTRATOR dry => change;
    }
    "metrics" {
        show_curves(id) -> reply<Curves>: Get "/clusters/{id}/metrics",
            "Show resource usage of a cluster", VIEWER query(METRICS_PERIOD) => show;
    }
    "disks" {
        list_disks() -> list<Disk>: Get "/disks", "List disks", VIEWER => list;
        // These two are not POST requests, which would first be recorded in the store, for which
        // there may be no space.
        release_reserve() -> reply<ReleasedReserve>: Delete "/disks/reserve", "Release the reserved disk space", OPERATOR => release;
        free_disk_space(id) with FreeDiskSpace -> reply<FreedDiskSpace>: Delete "/clusters/{id}/disk-use",
            "Free disk space of a cluster", ADMIN dry => free;
    }
    "terminal" {
        open_terminal(id, node) -> console: Get "/clusters/{id}/nodes/{node}/terminal",
            "Open a console on a node", ADMIN query(CONSOLE_OPTIONS) audited => open;
    }
    "backups" {
        list_backups() -> list<Backup>: Get "/backups", "List backups", VIEWER query(BACKUP_FILTERS) query(BACKUPS_OF_CLUSTER) => list;
        list_cluster_backups(id) -> list<Backup>: Get "/clusters/{id}/backups",
            "List backups of a cluster", VIEWER query(BACKUP_FILTERS) => of_cluster;
        show_latest_backup(id) -> reply<Backup>: Get "/clusters/{id}/backups/latest",
            "Show the newest good backup of a cluster", VIEWER => latest;
        create_backup(id) with CreateBackup -> operation(BackupOutput): Post "/clusters/{id}/backups",
            "Create a backup", OPERATOR dry lossy => create;
        show_backup(id) -> reply<Backup>: Get "/backups/{id}", "Show a backup", VIEWER => show;
        delete_backup(id) with Confirm -> operation(BackupDeleted): Delete "/backups/{id}", "Delete a backup", ADMIN dry guarded => delete;
        copy_backup(id) with CopyBackup -> operation(BackupOutput): Post "/backups/{id}/copies",
            "Copy a backup to another storage", OPERATOR dry => copy;
        verify_backup(id) -> operation(BackupOutput): Post "/backups/{id}/verify", "Verify a backup", OPERATOR dry guarded => verify;
        drill_backup(id) -> operation(RestoreTested): Post "/backups/{id}/drill", "Run a restore test", OPERATOR dry guarded => drill;
        undelete_backup(id) -> reply<Backup>: Post "/backups/{id}/undelete", "Undo the deletion of a backup", OPERATOR dry => undelete;
        pin_backup(id) -> reply<Backup>: Post "/backups/{id}/pin", "Pin a backup", OPERATOR dry => pin_it;
        unpin_backup(id) -> reply<Backup>: Post "/backups/{id}/unpin", "Unpin a backup", OPERATOR dry => unpin;
        download_backup(id) -> file: Get "/backups/{id}/download", "Download a backup", ADMIN audited => download;
        show_commands(id) -> reply<Commands>: Get "/backups/{id}/commands",
            "Show commands to restore a backup without Mainstay", VIEWER => commands;
    }
    "drills" {
        list_drills(id) -> list<DrillRun>: Get "/clusters/{id}/drills", "List restore tests of a cluster", VIEWER => list;
    }
    "assertions" {
        list_assertions(id) -> reply<Assertions>: Get "/clusters/{id}/assertions", "List assertions", VIEWER => list;
        set_assertions(id) with SetAssertions -> reply<Assertions>: Put "/clusters/{id}/assertions",
            "Set assertions", ADMIN dry guarded => set;
        try_assertions(id) with TryAssertions -> reply<TriedAssertions>: Post "/clusters/{id}/assertions/try",
            "Run assertions on the live data", ADMIN => try_now;
    }
    "restores" {
        plan_restore() with RestoreRequest -> reply<RestorePlan>: Post "/restores/plan", "Plan a restore", VIEWER silent => plan;
        list_restores() -> list<Restore>: Get "/restores", "List restores", VIEWER query(RESTORES_OF_CLUSTER) => list;
        run_restore() with RestoreRequest -> operation(RestoredInPlace): Post "/restores",
            "Restore a backup", OPERATOR dry lossy precondition(RESTORE_PLAN_HASH) => run;
        extract_table() with ExtractRequest -> operation(DataExtracted): Post "/restores/extract",
            "Restore one table or some keys", ADMIN dry => extract;
        add_missing_rows() with MissingRowsRequest -> operation(RowsRestored): Post "/restores/missing-rows",
            "Count or add the rows that live tables lack", ADMIN dry => missing_rows;
        show_restore(id) -> reply<Restore>: Get "/restores/{id}", "Show a restore", VIEWER => show;
        undo_restore(id) with Confirm -> operation(RestoreUndone): Post "/restores/{id}/undo", "Undo a restore", ADMIN dry lossy guarded => undo;
    }
    "opened-backups" {
        open_backup() with OpenBackup -> operation(BackupOutput): Post "/opened-backups", "Open a backup to browse it", ADMIN dry => open;
        show_backup_contents(id) -> reply<BackupContents>: Get "/opened-backups/{id}/contents",
            "List the tables of an opened backup", ADMIN query(BACKUP_DATABASE) => contents;
        query_backup(id) with QueryBackup -> reply<QueryResult>: Post "/opened-backups/{id}/query",
            "Query an opened backup", ADMIN discreet => query;
        export_table(id) -> file: Get "/opened-backups/{id}/file",
            "Download a table of an opened backup", ADMIN query(EXPORTED_TABLE) audited => file;
    }
    "migrations" {
        // Like storages and notification channels, a source decides where Mainstay connects to.
        check_migration() with MigrationRequest -> reply<MigrationPlan>: Post "/migrations/check",
            "Check whether a migration can start", OWNER => check;
        start_migration() with MigrationRequest -> operation(ClusterMigrated): Post "/migrations",
            "Migrate a database into a cluster", OWNER dry precondition(MIGRATION_HASH) => start;
        cut_over_migration(id) -> operation(ClusterMigrated): Post "/clusters/{id}/cutover",
            "Cut over a live migration to the cluster", OWNER dry => cut_over;
        upload_dump(id) with DumpPart -> no_content: Put "/clusters/{id}/dump",
            "Upload part of a dump for a migration", OWNER discreet silent => upload;
    }
    "retention" {
        show_backup_policy(id) -> reply<BackupPolicy>: Get "/clusters/{id}/backup-policy", "Show the backup policy", VIEWER => show;
        set_backup_policy(id) with SetBackupPolicy -> reply<BackupPolicy>: Put "/clusters/{id}/backup-policy",
            "Set the backup policy", ADMIN dry guarded => set;
        apply_backup_policy(id) with Confirm -> reply<AnnouncedDeletions>: Post "/clusters/{id}/backup-policy/apply",
            "Apply the backup policy now", ADMIN dry => apply;
        undelete_cluster(id) with UndeleteCluster -> operation(ClusterUndeleted): Post "/clusters/{id}/undelete",
            "Restore a deleted cluster", OWNER dry => undelete;
    }
    "groups" {
        list_groups() -> list<Group>: Get "/groups", "List groups", VIEWER => list;
        create_group() with CreateGroup -> created<Group>: Post "/groups", "Create a group", ADMIN dry => create;
        show_group(id) -> reply<Group>: Get "/groups/{id}", "Show a group", VIEWER => show;
        set_group(id) with PatchGroup -> reply<Group>: Patch "/groups/{id}", "Change the members of a group", ADMIN dry guarded => set;
        delete_group(id) -> no_content: Delete "/groups/{id}", "Delete a group", ADMIN dry guarded => delete;
        list_group_backups(id) -> list<GroupBackup>: Get "/groups/{id}/backups", "List backups of a group", VIEWER => backups;
        back_up_group(id) with CreateBackup -> operation(GroupBackupOutput): Post "/groups/{id}/backups",
            "Create a group backup", OPERATOR dry => back_up;
        show_group_backup(id) -> reply<GroupBackup>: Get "/group-backups/{id}", "Show a group backup", VIEWER => show_backup;
        pin_group_backup(id) -> reply<GroupBackup>: Post "/group-backups/{id}/pin", "Pin a group backup", OPERATOR dry => pin_it;
        unpin_group_backup(id) -> reply<GroupBackup>: Post "/group-backups/{id}/unpin", "Unpin a group backup", OPERATOR dry => unpin;
        restore_group(id) with RestoreGroup -> operation(GroupRestored): Post "/group-backups/{id}/restore",
            "Restore a group backup", OPERATOR dry lossy => restore;
    }
    "recoveries" {
        look_for_backups() with LookForBackups -> reply<FoundRepositories>: Post "/recoveries/look",
            "Search a storage for backups with a recovery key", OWNER => look;
        look_for_deletions() with LookForDeletions -> reply<StorageDeletions>: Post "/recoveries/deletions",
            "Search a bucket for deleted or overwritten backups", OWNER => deletions;
        recover_cluster() with Recover -> operation(RestoredToNew): Post "/recoveries",
            "Recover a cluster with a recovery key", OWNER dry => recover;
    }
    "system" {
        show_acme() -> reply<Acme>: Get "/system/acme", "Show the state of the public certificate", VIEWER => show;
    }
    "system" {
        list_control_plane_backups() -> reply<ControlPlaneBackups>: Get "/system/backups",
            "List backups of Mainstay's own data", ADMINISTRATOR => copies;
        back_up_control_plane() -> reply<ControlPlaneBackups>: Post "/system/backups",
            "Back up Mainstay's own data", ADMINISTRATOR => copy_now;
        delete_earlier_control_plane_backups() -> reply<ControlPlaneBackups>: Delete "/system/earlier-backups",
            "Delete Mainstay's own backups from before the recovery kit", ADMINISTRATOR => delete_earlier;
        export_control_plane_kit() -> reply<RecoveryKit>: Post "/system/recovery-kit",
            "Export the recovery kit", ADMINISTRATOR => export_kit;
        confirm_control_plane_kit() with ConfirmControlPlaneKit -> reply<ControlPlaneBackups>: Post "/system/recovery-kit/confirm",
            "Confirm that the recovery kit is saved", ADMINISTRATOR discreet => confirm_kit;
        rotate_control_plane_key() -> operation(RecoveryKeysSet): Post "/system/recovery-key/rotate",
            "Replace the key of the recovery kit", ADMINISTRATOR dry => rotate_key;
    }
    "system" {
        list_rehearsals() -> reply<Rehearsals>: Get "/system/rehearsals", "List rehearsals of the disaster recovery", ADMINISTRATOR => list;
        start_rehearsal() -> reply<Rehearsals>: Post "/system/rehearsals", "Start a rehearsal", ADMINISTRATOR dry => start;
        show_rehearsal_report(id) -> reply<RehearsalReport>: Get "/system/rehearsals/{id}/report",
            "Show the report of a rehearsal", ADMINISTRATOR => report;
        schedule_rehearsals() with SetRehearsalSchedule -> reply<Rehearsals>: Put "/system/rehearsal-schedule",
            "Schedule rehearsals", ADMINISTRATOR dry => schedule;
    }
    "schedules" {
        list_group_schedules(id) -> list<Schedule>: Get "/groups/{id}/schedules", "List schedules of a group", VIEWER => of_group;
        set_group_schedule(id) with SetSchedule -> reply<Schedule>: Post "/groups/{id}/schedules",
            "Create or change a schedule of a group", ADMIN => set_of_group;
        preview_group_schedule(id) with SetSchedule -> reply<SchedulePreview>: Post "/groups/{id}/schedules/preview",
            "Preview a schedule of a group", VIEWER silent query(RUN_COUNT) => preview_of_group;
        list_schedules() -> list<Schedule>: Get "/schedules", "List schedules", VIEWER query(SCHEDULE_FILTERS) => list;
        list_cluster_schedules(id) -> list<Schedule>: Get "/clusters/{id}/schedules", "List schedules of a cluster", VIEWER => of_cluster;
        set_schedule(id) with SetSchedule -> reply<Schedule>: Post "/clusters/{id}/schedules",
            "Create or change a schedule of a cluster", ADMIN => set;
        preview_schedule(id) with SetSchedule -> reply<SchedulePreview>: Post "/clusters/{id}/schedules/preview",
            "Preview a schedule of a cluster", VIEWER silent query(RUN_COUNT) => preview;
        show_schedule(id) -> reply<Schedule>: Get "/schedules/{id}", "Show a schedule", VIEWER => show;
        remove_schedule(id) -> no_content: Delete "/schedules/{id}", "Delete a schedule", ADMIN dry guarded => remove;
        pause_schedule(id) -> reply<Schedule>: Post "/schedules/{id}/pause", "Pause a schedule", ADMIN guarded dry => pause;
        resume_schedule(id) -> reply<Schedule>: Post "/schedules/{id}/resume", "Resume a schedule", ADMIN guarded dry => resume;
    }
    "storages" {
        list_storages() -> list<Storage>: Get "/storages", "List backup storages", VIEWER => list;
        add_storage() with AddStorage -> created<Storage>: Post "/storages", "Add a backup storage", OWNER dry => add;
        show_storage(id) -> reply<Storage>: Get "/storages/{id}", "Show a backup storage", VIEWER => show;
        set_storage(id) with PatchStorage -> reply<Storage>: Patch "/storages/{id}", "Change a backup storage", OWNER dry => set;
        rekey_storage(id) -> operation(StorageRekeyed): Post "/storages/{id}/rekey",
            "Change the encryption key of a backup storage", OWNER dry guarded => rekey;
        repair_storage(id) -> operation(StorageRepaired): Post "/storages/{id}/repair", "Repair a backup storage", ADMIN dry => repair;
        undelete_storage(id) with UndeleteStorage -> operation(StorageUndeleted): Post "/storages/{id}/undelete",
            "Get deleted backups back from old versions", OWNER dry => undelete;
        remove_storage(id) -> no_content: Delete "/storages/{id}", "Remove a backup storage", OWNER dry guarded => remove;
        check_storage(id) -> reply<StorageCheck>: Post "/storages/{id}/check", "Check a backup storage", OPERATOR => check;
    }
    "storages" {
        use_storage(id) with UseStorage -> operation(BackupOutput): Post "/clusters/{id}/storages",
            "Add a storage to a cluster and back it up there", ADMIN dry => add;
        retire_storage(id) with Confirm -> no_content: Post "/storages/{id}/retire", "Forget a lost backup storage", OWNER dry => retire;
    }
    "repair" {
        show_repair(id) -> reply<Repair>: Get "/clusters/{id}/repair", "Show the remedies of a cluster", VIEWER => show;
        repair_cluster(id) with PerformRemedy -> operation: Post "/clusters/{id}/repair", "Perform a remedy", OPERATOR lossy => perform;
    }
    "operations" {
        list_operations() -> list<Operation>: Get "/operations", "List operations", VIEWER query(OPERATION_FILTERS) => list;
        show_operation(id) -> reply<Operation>: Get "/operations/{id}", "Show an operation", VIEWER for_copies => show;
        watch_operation(id) -> reply<Operation>: Get "/operations/{id}/events",
            "Follow an operation", VIEWER media("text/event-stream") for_copies => events;
        cancel_operation(id) -> reply<Operation>: Post "/operations/{id}/cancel", "Cancel an operation", OPERATOR guarded => cancel;
        force_cancel_operation(id) -> reply<Operation>: Post "/operations/{id}/force-cancel",
            "Interrupt an operation where it is", ADMIN guarded => force_cancel;
        retry_operation(id) -> reply<Operation>: Post "/operations/{id}/retry",
            "Retry the failed step of an operation", OPERATOR guarded => retry;
        skip_operation(id) -> reply<Operation>: Post "/operations/{id}/skip", "Skip the failed step of an operation", ADMIN guarded => skip;
        abandon_operation(id) -> reply<Operation>: Post "/operations/{id}/abandon", "Abandon an operation", ADMIN guarded => abandon;
    }
    "events" {
        follow_changes() -> reply<Change>: Get "/events", "Stream changes", VIEWER media("text/event-stream") => follow;
    }
    "tokens" {
        list_tokens() -> list<Token>: Get "/tokens", "List API tokens", OWNER => list;
        create_token() with CreateToken -> created<TokenCreated>: Post "/tokens", "Create an API token", OWNER dry => create;
        revoke_token(id) -> no_content: Delete "/tokens/{id}", "Revoke an API token", OWNER dry => revoke;
    }
    "notifiers" {
        list_notifiers() -> list<Notifier>: Get "/notifiers", "List notification channels", VIEWER => list;
        add_notifier() with AddNotifier -> created<Notifier>: Post "/notifiers", "Add a notification channel", OWNER dry => add;
        show_notifier(id) -> reply<Notifier>: Get "/notifiers/{id}", "Show a notification channel", VIEWER => show;
        set_notifier(id) with PatchNotifier -> reply<Notifier>: Patch "/notifiers/{id}",
            "Change a notification channel", OWNER dry guarded => set;
        remove_notifier(id) -> no_content: Delete "/notifiers/{id}", "Remove a notification channel", OWNER dry guarded => remove;
        test_notifier(id) -> reply<NotifierTest>: Post "/notifiers/{id}/test", "Send a test notification", OPERATOR => test;
    }
    "alerts" {
        list_alerts() -> list<Alert>: Get "/alerts", "List alerts", VIEWER leading_query(ALERT_FILTERS) => list;
        show_thresholds() -> reply<Thresholds>: Get "/alerts/thresholds",
            "Show alert thresholds", VIEWER query(THRESHOLDS_OF_CLUSTER) => show_thresholds;
        patch_thresholds() with PatchThresholds -> reply<Thresholds>: Patch "/alerts/thresholds",
            "Change alert thresholds", ADMIN dry query(THRESHOLDS_OF_CLUSTER) => patch_thresholds;
        show_alert(id) -> reply<Alert>: Get "/alerts/{id}", "Show an alert", VIEWER => show;
        acknowledge_alert(id) -> reply<Alert>: Post "/alerts/{id}/acknowledge", "Acknowledge an alert", OPERATOR dry => acknowledge;
    }
    "doctor" {
        run_doctor() -> reply<DoctorReport>: Get "/doctor", "Check the readiness for production", VIEWER => show;
        accept_finding() with AcceptFinding -> no_content: Post "/doctor/accept", "Accept a finding", ADMIN dry => accept;
        reopen_finding() with ReopenFinding -> no_content: Post "/doctor/reopen", "Reopen an accepted finding", ADMIN dry => reopen;
    }
    "audit" {
        list_audit() -> list<AuditEntry>: Get "/audit", "List audit log entries", ADMIN query(AUDIT_FILTERS) => list;
        verify_audit() -> reply<AuditVerified>: Post "/audit/verify", "Verify the audit log", ADMINISTRATOR => verify;
    }
    "audit" {
        export_audit() -> file: Get "/audit/export",
            "Export the audit log", ADMIN media("text/csv, application/json") query(AUDIT_FORMAT) query(AUDIT_FILTERS) audited => export;
    }
}}}
