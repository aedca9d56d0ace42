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
        list_projects() -> list<Project>: Get "/projects", "List projects", KNOWN => people::projects;
        create_project() with CreateProject -> created<Project>: Post "/projects", "Create a project", ADMINISTRATOR dry => people::projects;
        show_project(id) -> reply<Project>: Get "/projects/{id}", "Show a project", VIEWER => people::projects;
        export_recovery_key(id) -> reply<RecoveryKey>: Post "/projects/{id}/recovery-key", "Export the recovery key", OWNER => restores::recovery_keys;
        export_recovery_kit(id) -> reply<RecoveryKit>: Post "/projects/{id}/recovery-kit", "Export the project kit", OWNER => restores::recovery_kit;
        list_recovery_keys(id) -> reply<RecoveryKeys>: Get "/projects/{id}/recovery-keys", "List recovery keys", ADMIN => restores::recovery_keys;
        add_recovery_key(id) with AddRecoveryKey -> reply<RecoveryKeyMade>: Post "/projects/{id}/recovery-keys",
            "Add a recovery key", OWNER dry => restores::recovery_keys;
        rotate_recovery_key(id) -> reply<RecoveryKeyMade>: Post "/projects/{id}/recovery-keys/rotate",
            "Replace the first recovery key", OWNER dry => restores::recovery_keys;
        remove_recovery_key(id, name) -> operation(RecoveryKeysSet): Delete "/projects/{id}/recovery-keys/{name}",
            "Remove a recovery key", OWNER dry => restores::recovery_keys;
    }
    "members" {
        list_members(id) -> list<Member>: Get "/projects/{id}/members", "List members of a project", VIEWER => people::members;
        add_member(id) with AddMember -> created<Member>: Post "/projects/{id}/members",
            "Add a user to a project", ADMINISTRATOR dry => people::members;
        set_member_role(id, user) with SetRole -> reply<Member>: Patch "/projects/{id}/members/{user}",
            "Change the role of a member", OWNER dry => people::members;
        remove_member(id, user) -> no_content: Delete "/projects/{id}/members/{user}",
            "Remove a member from a project", OWNER dry => people::members;
        list_invitations(id) -> list<Invitation>: Get "/projects/{id}/invitations", "List open invitations", OWNER => people::links;
        invite_member(id) with Invite -> created<LinkMade>: Post "/projects/{id}/invitations",
            "Invite a user to a project", OWNER dry => people::links;
        withdraw_invitation(id, invitation) -> no_content: Delete "/projects/{id}/invitations/{invitation}",
            "Revoke an invitation", OWNER dry => people::links;
    }
    "engines" {
        list_engines() -> list<Engine>: Get "/engines", "List database engines", VIEWER => catalogue;
        show_engine(name) -> reply<Engine>: Get "/engines/{name}", "Show a database engine", VIEWER => catalogue;
    }
    "builds" {
        list_engine_builds() -> list<BuildOnHosts>: Get "/engine-builds", "List builds of engines", VIEWER => hosts::builds;
        // Whoever may create a cluster may install what the catalogue lists. An upload brings
        // programs of its own to all hosts.
        install_engine() with InstallEngines -> operation(EngineInstalled): Post "/engine-builds",
            "Install builds of engines", ADMIN dry => hosts::builds;
        update_engines() with UpdateEngines -> operation(EnginesUpdated): Post "/engine-updates",
            "Search the channel for newer builds of engines", ADMIN dry => hosts::build_updates;
        verify_engine(id) -> reply<BuildChecks>: Post "/engine-builds/{id}/verify",
            "Verify the files of an installed build", ADMIN => hosts::builds;
        remove_engine(id) -> operation(EngineRemoved): Delete "/engine-builds/{id}",
            "Remove a build from all hosts", ADMINISTRATOR dry => hosts::builds;
        upload_engine(id) with DumpPart -> no_content: Put "/engine-uploads/{id}",
            "Upload part of a bundle or archive, under an ID of your choice", ADMINISTRATOR discreet silent => hosts::builds;
        import_engine(id) -> reply<ImportedBuilds>: Post "/engine-uploads/{id}/import",
            "Add the builds of an uploaded file", ADMINISTRATOR => hosts::builds;
    }
    "plans" {
        list_plans() -> list<SizePlan>: Get "/plans", "List plans for new clusters", VIEWER => catalogue;
    }
    "defaults" {
        show_defaults() -> reply<Defaults>: Get "/defaults", "Show default values", KNOWN => catalogue;
    }
    "clusters" {
        list_clusters() -> list<Cluster>: Get "/clusters", "List clusters", VIEWER query(WITH_DELETED) for_copies => clusters::listing;
        create_cluster() with CreateCluster -> operation(ClusterOutput): Post "/clusters", "Create a cluster", ADMIN dry => clusters::create;
        show_cluster(id) -> reply<Cluster>: Get "/clusters/{id}", "Show a cluster", VIEWER for_copies => clusters::listing;
        show_activity(id) -> reply<ClusterEvents>: Get "/clusters/{id}/activity",
            "List recent events of a cluster", VIEWER for_copies => monitoring::activity;
        patch_cluster(id) with PatchCluster -> reply<Cluster>: Patch "/clusters/{id}",
            "Change options of a cluster", ADMIN dry guarded => clusters::options;
        delete_cluster(id) with DeleteCluster -> operation(ClusterDeleted): Delete "/clusters/{id}",
            "Delete a cluster", OWNER dry lossy guarded for_copies => clusters::deletion_plan;
        stop_cluster(id) -> operation(ClusterOutput): Post "/clusters/{id}/stop", "Stop a cluster", ADMIN dry lossy guarded => clusters::start_stop;
        start_cluster(id) -> operation(ClusterOutput): Post "/clusters/{id}/start", "Start a cluster", OPERATOR dry guarded => clusters::start_stop;
        start_cluster_empty(id) with Confirm -> operation(ClusterOutput): Post "/clusters/{id}/start-empty",
            "Start a cluster whose data is lost, without data", ADMIN dry guarded => clusters::start_empty;
        restart_cluster(id) -> operation(ClusterOutput): Post "/clusters/{id}/restart", "Restart a cluster", OPERATOR dry lossy guarded => clusters::start_stop;
        reindex_cluster(id) -> operation(ClusterReindexed): Post "/clusters/{id}/reindex",
            "Rebuild indexes after a collation change", ADMIN dry guarded => clusters::reindex;
        rotate_credentials(id) -> operation(ClusterOutput): Post "/clusters/{id}/rotate",
            "Change the password of a cluster", ADMIN dry guarded => clusters::login;
        move_endpoint(id) -> operation(ClusterOutput): Post "/clusters/{id}/move-endpoint",
            "Move the endpoint to the default address", ADMIN dry guarded => clusters::endpoint;
        resync_cluster(id) with Resync -> operation(NodesResynced): Post "/clusters/{id}/resync",
            "Rebuild replicas from the primary", ADMIN dry lossy guarded => clusters::resync;
        show_credentials(id) -> reply<Credentials>: Get "/clusters/{id}/credentials",
            "Show credentials of a cluster", ADMIN audited for_copies => clusters::login;
        show_ca_certificate() -> file: Get "/ca-certificate",
            "Show the CA certificate for verifying endpoints", KNOWN media("application/x-pem-file") for_copies => routes::ca_certificate;
    }
    "clusters" {
        // Attaching makes Mainstay read directories of its host, which belong to no project.
        attach_cluster() with AttachCluster -> operation(ClusterOutput): Post "/attachments",
            "Attach a cluster that runs without Mainstay", ADMINISTRATOR dry => clusters::attach;
        show_restore_steps(id) -> reply<RestoreSteps>: Get "/backups/{id}/steps",
            "Show the steps to restore an attached cluster", VIEWER => clusters::attach;
    }
    "settings" {
        show_settings(id) -> reply<Settings>: Get "/clusters/{id}/settings", "Show engine parameters", VIEWER => clusters::settings;
        patch_settings(id) with PatchSettings -> operation(ClusterConfigured): Patch "/clusters/{id}/settings",
            "Change engine parameters", ADMIN dry guarded => clusters::settings;
        show_allow_list(id) -> reply<AllowList>: Get "/clusters/{id}/allow-list", "Show the allow list", VIEWER => clusters::allow_list;
        set_allow_list(id) with SetAllowList -> operation(ClusterOutput): Put "/clusters/{id}/allow-list",
            "Set the allow list", ADMIN dry guarded => clusters::allow_list;
        set_pooling(id) with SetPooling -> operation(ClusterOutput): Put "/clusters/{id}/pooling",
            "Set connection pooling", ADMIN dry guarded => clusters::pooling;
        set_extra_endpoint(id) with SetExtraEndpoint -> operation(ClusterOutput): Put "/clusters/{id}/extra-endpoint",
            "Turn the extra endpoint on or off", ADMIN dry guarded => clusters::extra_endpoint;
    }
    "connections" {
        show_tls(id) -> reply<ClusterTls>: Get "/clusters/{id}/tls", "Show whether TLS is required", VIEWER => clusters::tls;
        set_tls(id) with SetTls -> operation(ClusterOutput): Put "/clusters/{id}/tls",
            "Require TLS or allow plain text", ADMIN dry guarded => clusters::tls;
        show_connection_log(id) -> reply<ConnectionLog>: Get "/clusters/{id}/connections",
            "Show the log of connections", VIEWER query(CONNECTION_FILTERS) => monitoring::connections;
    }
    "extensions" {
        list_extensions(id) -> list<Extension>: Get "/clusters/{id}/extensions",
            "List database extensions", VIEWER query(EXTENSION_DATABASE) => clusters::extensions;
        create_extension(id) with CreateExtension -> operation(ExtensionSet): Post "/clusters/{id}/extensions",
            "Create a database extension", ADMIN dry guarded => clusters::extensions;
        remove_extension(id, name) -> operation(ExtensionSet): Delete "/clusters/{id}/extensions/{name}",
            "Remove a database extension", ADMIN query(EXTENSION_DATABASE) dry guarded => clusters::extensions;
    }
    "databases" {
        list_databases(id) -> list<Database>: Get "/clusters/{id}/databases", "List databases", VIEWER => clusters::databases;
        create_database(id) with CreateDatabase -> operation(DatabaseSet): Post "/clusters/{id}/databases",
            "Create a database", ADMIN dry guarded => clusters::databases;
        delete_database(id, database) with DeleteDatabase -> operation(DatabaseSet): Delete "/clusters/{id}/databases/{database}",
            "Delete a database", ADMIN dry lossy guarded => clusters::databases;
        list_slots(id) -> list<ReplicationSlot>: Get "/clusters/{id}/slots", "List replication slots", VIEWER => clusters::databases;
        delete_slot(id, slot) with Confirm -> no_content: Delete "/clusters/{id}/slots/{slot}",
            "Delete a replication slot", ADMIN dry => clusters::databases;
    }
    "database users" {
        show_login(id) -> reply<ClusterLogin>: Get "/clusters/{id}/login",
            "Show the user and the database of a cluster, without the password", VIEWER => clusters::login;
        list_db_users(id) -> list<DbUser>: Get "/clusters/{id}/users", "List database users", VIEWER => clusters::db_users;
        create_db_user(id) with CreateDbUser -> operation(DbUserSet): Post "/clusters/{id}/users",
            "Create a database user", ADMIN dry guarded => clusters::db_users;
        show_db_user_credentials(id, user) -> reply<Credentials>: Get "/clusters/{id}/users/{user}/credentials",
            "Show credentials of a database user", ADMIN audited => clusters::login;
        set_db_user(id, user) with PatchDbUser -> operation(DbUserSet): Patch "/clusters/{id}/users/{user}",
            "Change the access or limits of a database user", ADMIN dry guarded => clusters::db_users;
        rotate_db_user(id, user) with RotateDbUser -> operation(DbUserSet): Post "/clusters/{id}/users/{user}/rotate",
            "Change the password of a database user", ADMIN dry guarded => clusters::db_users;
        end_db_user_overlap(id, user) -> operation(DbUserSet): Post "/clusters/{id}/users/{user}/end-overlap",
            "End the old password of a database user now", ADMIN dry guarded => clusters::db_users;
        disable_db_user(id, user) -> operation(DbUserSet): Post "/clusters/{id}/users/{user}/disable",
            "Disable a database user", ADMIN dry guarded => clusters::db_users;
        enable_db_user(id, user) -> operation(DbUserSet): Post "/clusters/{id}/users/{user}/enable",
            "Enable a database user", ADMIN dry guarded => clusters::db_users;
        delete_db_user(id, user) with Confirm -> operation(DbUserSet): Delete "/clusters/{id}/users/{user}",
            "Delete a database user", ADMIN dry guarded => clusters::db_users;
    }
    "activity" {
        list_db_sessions(id) -> reply<DbSessions>: Get "/clusters/{id}/sessions", "List client sessions", VIEWER => monitoring::inspect;
        cancel_query(id, node, session) -> no_content: Post "/clusters/{id}/nodes/{node}/sessions/{session}/cancel",
            "Cancel the query of a session", OPERATOR dry => monitoring::inspect;
        terminate_session(id, node, session) -> no_content: Post "/clusters/{id}/nodes/{node}/sessions/{session}/terminate",
            "Terminate a session", OPERATOR dry => monitoring::inspect;
        show_top_queries(id) -> reply<TopQueries>: Get "/clusters/{id}/top-queries",
            "Show top queries", VIEWER query(QUERY_PERIOD) => monitoring::inspect;
        show_query_trend(id, query) -> reply<QueryTrend>: Get "/clusters/{id}/top-queries/{query}",
            "Show the trend of a top query", VIEWER query(QUERY_PERIOD) => monitoring::query_analysis;
        explain_query(id, query) with ExplainQuery -> reply<QueryPlan>: Post "/clusters/{id}/top-queries/{query}/plan",
            "Show the plan of a top query", OPERATOR discreet => monitoring::query_analysis;
        show_index_advice(id) -> reply<IndexAdvice>: Get "/clusters/{id}/index-advice",
            "List unused, duplicate and invalid indexes, and scanned tables", VIEWER => monitoring::query_analysis;
        show_largest(id) -> reply<LargestItems>: Get "/clusters/{id}/largest", "Show the largest tables or keys", VIEWER => monitoring::inspect;
        list_cluster_objects(id) -> reply<ClusterObjects>: Get "/clusters/{id}/objects",
            "List topics, queues or indices", VIEWER query(OBJECT_FILTER) => monitoring::objects;
        browse_data(id) -> reply<DataItems>: Get "/clusters/{id}/data", "List tables or keys", ADMIN query(DATA_PAGE) audited => monitoring::inspect;
        browse_rows(id) -> reply<DataRows>: Get "/clusters/{id}/data/rows", "Show rows or a value", ADMIN query(ROW_PAGE) audited => monitoring::inspect;
    }
    "maintenance" {
        resize_cluster(id) with NodeSize -> operation(ClusterResized): Post "/clusters/{id}/resize",
            "Change the size of a cluster's nodes", ADMIN dry lossy guarded => clusters::resize;
        plan_maintenance(id) with PlanMaintenance -> no_content: Put "/clusters/{id}/maintenance",
            "Plan a restart or resize", OPERATOR dry guarded => clusters::resize;
        cancel_maintenance(id) -> no_content: Delete "/clusters/{id}/maintenance",
            "Cancel a planned restart or resize", OPERATOR dry => clusters::resize;
    }
    "maintenance" {
        set_maintenance_window(id) with SetMaintenanceWindow -> reply<Cluster>: Patch "/clusters/{id}/maintenance-window",
            "Set the maintenance window of a cluster", ADMIN dry guarded => clusters::maintenance_window;
    }
    "shards" {
        set_shards(id) with SetShards -> operation(ClusterResharded): Put "/clusters/{id}/shards",
            "Change the number of a cluster's shards", ADMIN dry guarded => nodes::shard_count;
    }
    "upgrades" {
        upgrade_cluster(id) with UpgradeCluster -> operation(MajorUpgrade): Post "/clusters/{id}/upgrade",
            "Upgrade a cluster", ADMIN dry lossy guarded => clusters::upgrades;
        cancel_upgrade(id) -> no_content: Delete "/clusters/{id}/upgrade", "Cancel a planned upgrade", ADMIN dry => clusters::upgrades;
        undo_upgrade(id) with Confirm -> operation(UpgradeUndone): Post "/clusters/{id}/undo-upgrade",
            "Undo the upgrade of a cluster", ADMIN dry lossy guarded => clusters::upgrades;
        finalize_upgrade(id) with Confirm -> operation(ClusterOutput): Post "/clusters/{id}/finalize-upgrade",
            "Finalize the upgrade of a cluster", ADMIN dry guarded => clusters::minor_upgrades;
    }
    "copies" {
        // A script may contain secrets.
        copy_cluster(id) with CopyCluster -> operation(RestoredToNew): Post "/clusters/{id}/copy",
            "Copy a cluster for tests", ADMIN dry discreet for_copies => clusters::copy_creation;
        refresh_copy(id) -> operation(RestoredInPlace): Post "/clusters/{id}/refresh",
            "Refresh the data of a cluster copy", ADMIN dry guarded => clusters::test_copies;
    }
    "point-in-time" {
        show_point_in_time(id) -> reply<PointInTime>: Get "/clusters/{id}/point-in-time",
            "Show point-in-time recovery (PITR)", VIEWER => backups::pitr;
        set_point_in_time(id) with SetPointInTime -> operation(PitrSet): Put "/clusters/{id}/point-in-time",
            "Enable or disable point-in-time recovery (PITR)", ADMIN dry guarded => backups::pitr;
    }
    "nodes" {
        list_nodes(id) -> list<Node>: Get "/clusters/{id}/nodes", "List nodes", VIEWER => nodes::view;
        add_node(id) with AddNode -> operation(NodeOutput): Post "/clusters/{id}/nodes", "Add a node", ADMIN dry guarded => nodes::addition;
        show_node(id, node) -> reply<Node>: Get "/clusters/{id}/nodes/{node}", "Show a node", VIEWER => nodes::view;
        remove_node(id, node) with RemoveNode -> operation(NodeRemoved): Delete "/clusters/{id}/nodes/{node}",
            "Remove a node", ADMIN dry guarded => nodes::removal;
        promote_node(id, node) with PromoteNode -> operation(NodePromoted): Post "/clusters/{id}/nodes/{node}/promote",
            "Promote a replica to primary", ADMIN dry guarded => nodes::promotion;
        move_node(id, node) with PlaceNode -> operation(NodeMoved): Post "/clusters/{id}/nodes/{node}/move",
            "Move a node to another host", ADMIN dry lossy guarded => nodes::moves;
        reboot_node(id, node) with Confirm -> operation(NodeOutput): Post "/clusters/{id}/nodes/{node}/reboot",
            "Restart a node", OPERATOR dry lossy guarded => nodes;
        show_metrics(id, node) -> reply<NodeMetrics>: Get "/clusters/{id}/nodes/{node}/metrics",
            "Show current resource usage of a node", VIEWER => nodes::view;
    }
    "logs" {
        show_logs(id, node) -> reply<Logs>: Get "/clusters/{id}/nodes/{node}/logs",
            "Search the logs of a node", VIEWER query(LOG_PAGE) query(LOG_FILTERS) => monitoring::node_logs;
        download_logs(id, node) -> file: Get "/clusters/{id}/nodes/{node}/logs/download",
            "Download the logs of a node", VIEWER query(LOG_FILTERS) audited => routes::node_logs;
    }
    "hosts" {
        list_hosts() -> list<Host>: Get "/hosts", "List hosts", VIEWER => hosts;
        create_host_token() with CreateHostToken -> created<HostToken>: Post "/hosts/tokens",
            "Create a token to add a host", ADMINISTRATOR dry => hosts::join;
        show_host(id) -> reply<Host>: Get "/hosts/{id}", "Show a host", VIEWER => hosts;
        change_host(id) with ChangeHost -> reply<Host>: Patch "/hosts/{id}", "Change a host", ADMINISTRATOR dry => hosts;
        drain_host(id) -> reply<HostDrain>: Post "/hosts/{id}/drain", "Move all nodes off a host", ADMINISTRATOR dry => hosts;
        replace_gateway(id) -> reply<Host>: Post "/hosts/{id}/replace-gateway",
            "End the gateways of other versions on a host, with their connections", ADMINISTRATOR dry => hosts;
        replace_host(id) with ReplaceHost -> reply<HostReplacement>: Post "/hosts/{id}/replace",
            "Replace a host by another one", ADMINISTRATOR dry => hosts::remove;
        remove_host(id) with RemoveHost -> reply<HostRemoved>: Delete "/hosts/{id}", "Remove a host", ADMINISTRATOR dry => hosts::remove;
    }
    "hosts" {
        take_over() with Confirm -> no_content: Post "/system/take-over", "Make a replaced Mainstay lead again", ADMINISTRATOR => hosts::claims;
    }
    "hosts" {
        add_host() with AddHost -> operation(HostOutput): Post "/hosts", "Set up a machine as a host", ADMINISTRATOR dry => hosts::add;
        upgrade_hosts() with UpgradeHosts -> operation: Post "/host-upgrades",
            "Give hosts the first host's version", ADMINISTRATOR dry => hosts::upgrade;
        show_ssh_key() -> reply<SshKey>: Get "/ssh-key", "Show the public SSH key of Mainstay", ADMINISTRATOR => hosts::add;
    }
    "providers" {
        list_providers() -> list<Provider>: Get "/providers", "List providers", ADMINISTRATOR => hosts::provider_accounts;
        add_provider() with AddProvider -> created<Provider>: Post "/providers", "Add a provider", ADMINISTRATOR dry => hosts::provider_accounts;
        change_provider(id) with ChangeProvider -> reply<Provider>: Patch "/providers/{id}",
            "Change a provider", ADMINISTRATOR dry => hosts::provider_accounts;
        remove_provider(id) with RemoveProvider -> no_content: Delete "/providers/{id}",
            "Remove a provider", ADMINISTRATOR dry => hosts::provider_accounts;
        check_provider(id) -> reply<ProviderCheck>: Post "/providers/{id}/check",
            "Try the read-only calls of a provider", ADMINISTRATOR => hosts::provider_accounts;
        list_provider_regions(id) -> list<ProviderRegion>: Get "/providers/{id}/regions",
            "List the regions of a provider", ADMINISTRATOR => hosts::provider_accounts;
        list_machine_plans(id) -> list<MachinePlan>: Get "/providers/{id}/plans",
            "List the plans of a provider, the cheapest first", ADMINISTRATOR query(REGION) => hosts::provider_accounts;
        list_machines() -> list<Machine>: Get "/machines", "List the machines at providers", ADMINISTRATOR query(PROVIDER) => hosts::machines;
        destroy_machine(id) with Confirm -> operation: Delete "/machines/{id}",
            "Destroy a machine that is not a host", ADMINISTRATOR dry => hosts::machines;
    }
    "coordination" {
        show_coordination() -> reply<Coordination>: Get "/coordination", "Show the state of etcd", VIEWER => hosts::coordination;
        change_coordination() with ChangeCoordination -> reply<Coordination>: Patch "/coordination",
            "Change the lease of primaries", ADMINISTRATOR dry => hosts::coordination;
        rebuild_coordination() -> reply<Coordination>: Post "/coordination/rebuild", "Start etcd anew", ADMINISTRATOR => hosts::coordination;
    }
    "system" {
        show_high_availability() -> reply<HighAvailability>: Get "/system/high-availability",
            "Show whether the control plane survives the loss of a host", VIEWER => hosts::high_availability;
        change_high_availability() with ChangeHighAvailability -> reply<HighAvailability>: Patch "/system/high-availability",
            "Turn the control plane's high availability on or off", ADMINISTRATOR dry => hosts::high_availability;
    }
    "metrics" {
        show_curves(id) -> reply<Curves>: Get "/clusters/{id}/metrics",
            "Show resource usage of a cluster", VIEWER query(METRICS_PERIOD) => monitoring::metrics;
    }
    "disks" {
        list_disks() -> list<Disk>: Get "/disks", "List disks", VIEWER => hosts::disk_use;
        // These two are not POST requests, which would first be recorded in the store, for which
        // there may be no space.
        release_reserve() -> reply<ReleasedReserve>: Delete "/disks/reserve", "Release the reserved disk space", OPERATOR => hosts::disk_use;
        free_disk_space(id) with FreeDiskSpace -> reply<FreedDiskSpace>: Delete "/clusters/{id}/disk-use",
            "Free disk space of a cluster", ADMIN dry => hosts::disk_use;
    }
    "terminal" {
        open_terminal(id, node) -> console: Get "/clusters/{id}/nodes/{node}/terminal",
            "Open a console on a node", ADMIN query(CONSOLE_OPTIONS) audited => routes::terminal;
    }
    "backups" {
        list_backups() -> list<Backup>: Get "/backups", "List backups", VIEWER query(BACKUP_FILTERS) query(BACKUPS_OF_CLUSTER) => backups;
        list_cluster_backups(id) -> list<Backup>: Get "/clusters/{id}/backups",
            "List backups of a cluster", VIEWER query(BACKUP_FILTERS) => backups;
        show_latest_backup(id) -> reply<Backup>: Get "/clusters/{id}/backups/latest",
            "Show the newest good backup of a cluster", VIEWER => backups;
        create_backup(id) with CreateBackup -> operation(BackupOutput): Post "/clusters/{id}/backups",
            "Create a backup", OPERATOR dry lossy => backups;
        show_backup(id) -> reply<Backup>: Get "/backups/{id}", "Show a backup", VIEWER => backups;
        delete_backup(id) with Confirm -> operation(BackupDeleted): Delete "/backups/{id}", "Delete a backup", ADMIN dry guarded => backups;
        copy_backup(id) with CopyBackup -> operation(BackupOutput): Post "/backups/{id}/copies",
            "Copy a backup to another storage", OPERATOR dry => backups::copy_to_storage;
        verify_backup(id) -> operation(BackupOutput): Post "/backups/{id}/verify", "Verify a backup", OPERATOR dry guarded => backups;
        drill_backup(id) -> operation(RestoreTested): Post "/backups/{id}/drill", "Run a restore test", OPERATOR dry guarded => backups;
        undelete_backup(id) -> reply<Backup>: Post "/backups/{id}/undelete", "Undo the deletion of a backup", OPERATOR dry => backups;
        pin_backup(id) -> reply<Backup>: Post "/backups/{id}/pin", "Pin a backup", OPERATOR dry => backups;
        unpin_backup(id) -> reply<Backup>: Post "/backups/{id}/unpin", "Unpin a backup", OPERATOR dry => backups;
        download_backup(id) -> file: Get "/backups/{id}/download", "Download a backup", ADMIN audited => routes::backups;
        show_commands(id) -> reply<Commands>: Get "/backups/{id}/commands",
            "Show commands to restore a backup without Mainstay", VIEWER => backups;
    }
    "drills" {
        list_drills(id) -> list<DrillRun>: Get "/clusters/{id}/drills", "List restore tests of a cluster", VIEWER => backups::restore_tests;
    }
    "assertions" {
        list_assertions(id) -> reply<Assertions>: Get "/clusters/{id}/assertions", "List assertions", VIEWER => backups::assertions;
        set_assertions(id) with SetAssertions -> reply<Assertions>: Put "/clusters/{id}/assertions",
            "Set assertions", ADMIN dry guarded => backups::assertions;
        try_assertions(id) with TryAssertions -> reply<TriedAssertions>: Post "/clusters/{id}/assertions/try",
            "Run assertions on the live data", ADMIN => backups::assertions;
    }
    "restores" {
        plan_restore() with RestoreRequest -> reply<RestorePlan>: Post "/restores/plan", "Plan a restore", VIEWER silent => restores::restore;
        list_restores() -> list<Restore>: Get "/restores", "List restores", VIEWER query(RESTORES_OF_CLUSTER) => restores::restore;
        run_restore() with RestoreRequest -> operation(RestoredInPlace): Post "/restores",
            "Restore a backup", OPERATOR dry lossy precondition(RESTORE_PLAN_HASH) => restores::restore;
        extract_table() with ExtractRequest -> operation(DataExtracted): Post "/restores/extract",
            "Restore one table or some keys", ADMIN dry => restores::extract;
        add_missing_rows() with MissingRowsRequest -> operation(RowsRestored): Post "/restores/missing-rows",
            "Count or add the rows that live tables lack", ADMIN dry => restores::missing_rows;
        show_restore(id) -> reply<Restore>: Get "/restores/{id}", "Show a restore", VIEWER => restores::restore;
        undo_restore(id) with Confirm -> operation(RestoreUndone): Post "/restores/{id}/undo", "Undo a restore", ADMIN dry lossy guarded => restores::undo;
    }
    "changes" {
        list_changes(id) -> reply<ChangeList>: Get "/clusters/{id}/changes",
            "List or search the changes of a cluster's data", VIEWER query(CHANGE_FILTERS) => restores::changes;
        show_change(id) -> reply<DataChange>: Get "/changes/{id}", "Show a change", VIEWER => restores::changes;
        list_changed_rows(id) -> list<ChangedRow>: Get "/changes/{id}/rows",
            "List rows of a change that was counted or undone in the last hour", ADMIN query(CHANGED_ROWS) audited => restores::changes;
        undo_change(id) with UndoChange -> operation(ChangeUndone): Post "/changes/{id}/undo",
            "Undo a change, or count what that would do", ADMIN dry => restores::undo_change;
    }
    "opened-backups" {
        open_backup() with OpenBackup -> operation(BackupOutput): Post "/opened-backups", "Open a backup to browse it", ADMIN dry => restores::open;
        show_backup_contents(id) -> reply<BackupContents>: Get "/opened-backups/{id}/contents",
            "List the tables of an opened backup", ADMIN query(BACKUP_DATABASE) => restores::open;
        query_backup(id) with QueryBackup -> reply<QueryResult>: Post "/opened-backups/{id}/query",
            "Query an opened backup", ADMIN discreet => restores::open;
        export_table(id) -> file: Get "/opened-backups/{id}/file",
            "Download a table of an opened backup", ADMIN query(EXPORTED_TABLE) audited => routes::opened_backups;
    }
    "migrations" {
        // Like storages and notification channels, a source decides where Mainstay connects to.
        check_migration() with MigrationRequest -> reply<MigrationPlan>: Post "/migrations/check",
            "Check whether a migration can start", OWNER => clusters::migrations;
        start_migration() with MigrationRequest -> operation(ClusterMigrated): Post "/migrations",
            "Migrate a database into a cluster", OWNER dry precondition(MIGRATION_HASH) => clusters::migrations;
        cut_over_migration(id) -> operation(ClusterMigrated): Post "/clusters/{id}/cutover",
            "Cut over a live migration to the cluster", OWNER dry => clusters::migrations;
        upload_dump(id) with DumpPart -> no_content: Put "/clusters/{id}/dump",
            "Upload part of a dump for a migration", OWNER discreet silent => clusters::migrations;
    }
    "retention" {
        show_backup_policy(id) -> reply<BackupPolicy>: Get "/clusters/{id}/backup-policy", "Show the backup policy", VIEWER => backups::policy;
        set_backup_policy(id) with SetBackupPolicy -> reply<BackupPolicy>: Put "/clusters/{id}/backup-policy",
            "Set the backup policy", ADMIN dry guarded => backups::policy;
        apply_backup_policy(id) with Confirm -> reply<AnnouncedDeletions>: Post "/clusters/{id}/backup-policy/apply",
            "Apply the backup policy now", ADMIN dry => backups::policy;
        undelete_cluster(id) with UndeleteCluster -> operation(ClusterUndeleted): Post "/clusters/{id}/undelete",
            "Restore a deleted cluster", OWNER dry => restores::recycle_bin;
    }
    "groups" {
        list_groups() -> list<Group>: Get "/groups", "List groups", VIEWER => backups::groups;
        create_group() with CreateGroup -> created<Group>: Post "/groups", "Create a group", ADMIN dry => backups::groups;
        show_group(id) -> reply<Group>: Get "/groups/{id}", "Show a group", VIEWER => backups::groups;
        set_group(id) with PatchGroup -> reply<Group>: Patch "/groups/{id}", "Change the members of a group", ADMIN dry guarded => backups::groups;
        delete_group(id) -> no_content: Delete "/groups/{id}", "Delete a group", ADMIN dry guarded => backups::groups;
        list_group_backups(id) -> list<GroupBackup>: Get "/groups/{id}/backups", "List backups of a group", VIEWER => backups::groups;
        back_up_group(id) with CreateBackup -> operation(GroupBackupOutput): Post "/groups/{id}/backups",
            "Create a group backup", OPERATOR dry => backups::groups;
        show_group_backup(id) -> reply<GroupBackup>: Get "/group-backups/{id}", "Show a group backup", VIEWER => backups::groups;
        pin_group_backup(id) -> reply<GroupBackup>: Post "/group-backups/{id}/pin", "Pin a group backup", OPERATOR dry => backups::groups;
        unpin_group_backup(id) -> reply<GroupBackup>: Post "/group-backups/{id}/unpin", "Unpin a group backup", OPERATOR dry => backups::groups;
        restore_group(id) with RestoreGroup -> operation(GroupRestored): Post "/group-backups/{id}/restore",
            "Restore a group backup", OPERATOR dry lossy => backups::group_restores;
    }
    "recoveries" {
        look_for_backups() with LookForBackups -> reply<FoundRepositories>: Post "/recoveries/look",
            "Search a storage for backups with a recovery key", OWNER => restores::recovery;
        look_for_deletions() with LookForDeletions -> reply<StorageDeletions>: Post "/recoveries/deletions",
            "Search a bucket for deleted or overwritten backups", OWNER => restores::recovery;
        recover_cluster() with Recover -> operation(RestoredToNew): Post "/recoveries",
            "Recover a cluster with a recovery key", OWNER dry => restores::recovery;
    }
    "system" {
        show_acme() -> reply<Acme>: Get "/system/acme", "Show the state of the public certificate", VIEWER => monitoring::public_certificate;
    }
    "system" {
        list_control_plane_backups() -> reply<ControlPlaneBackups>: Get "/system/backups",
            "List backups of Mainstay's own data", ADMINISTRATOR => restores::control_plane_kit;
        back_up_control_plane() -> reply<ControlPlaneBackups>: Post "/system/backups",
            "Back up Mainstay's own data", ADMINISTRATOR => restores::control_plane_kit;
        delete_earlier_control_plane_backups() -> reply<ControlPlaneBackups>: Delete "/system/earlier-backups",
            "Delete Mainstay's own backups from before the recovery kit", ADMINISTRATOR => restores::control_plane_kit;
        export_control_plane_kit() -> reply<RecoveryKit>: Post "/system/recovery-kit",
            "Export the recovery kit", ADMINISTRATOR => restores::control_plane_kit;
        confirm_control_plane_kit() with ConfirmControlPlaneKit -> reply<ControlPlaneBackups>: Post "/system/recovery-kit/confirm",
            "Confirm that the recovery kit is saved", ADMINISTRATOR discreet => restores::control_plane_kit;
        rotate_control_plane_key() -> operation(RecoveryKeysSet): Post "/system/recovery-key/rotate",
            "Replace the key of the recovery kit", ADMINISTRATOR dry => restores::control_plane_kit;
    }
    "system" {
        list_rehearsals() -> reply<Rehearsals>: Get "/system/rehearsals", "List rehearsals of the disaster recovery", ADMINISTRATOR => restores::rehearsals;
        start_rehearsal() -> reply<Rehearsals>: Post "/system/rehearsals", "Start a rehearsal", ADMINISTRATOR dry => restores::rehearsals;
        show_rehearsal_report(id) -> reply<RehearsalReport>: Get "/system/rehearsals/{id}/report",
            "Show the report of a rehearsal", ADMINISTRATOR => restores::rehearsals;
        schedule_rehearsals() with SetRehearsalSchedule -> reply<Rehearsals>: Put "/system/rehearsal-schedule",
            "Schedule rehearsals", ADMINISTRATOR dry => restores::rehearsals;
    }
    "schedules" {
        list_group_schedules(id) -> list<Schedule>: Get "/groups/{id}/schedules", "List schedules of a group", VIEWER => backups::schedules;
        set_group_schedule(id) with SetSchedule -> reply<Schedule>: Post "/groups/{id}/schedules",
            "Create or change a schedule of a group", ADMIN => backups::schedules;
        preview_group_schedule(id) with SetSchedule -> reply<SchedulePreview>: Post "/groups/{id}/schedules/preview",
            "Preview a schedule of a group", VIEWER silent query(RUN_COUNT) => backups::schedules;
        list_schedules() -> list<Schedule>: Get "/schedules", "List schedules", VIEWER query(SCHEDULE_FILTERS) => backups::schedules;
        list_cluster_schedules(id) -> list<Schedule>: Get "/clusters/{id}/schedules", "List schedules of a cluster", VIEWER => backups::schedules;
        set_schedule(id) with SetSchedule -> reply<Schedule>: Post "/clusters/{id}/schedules",
            "Create or change a schedule of a cluster", ADMIN => backups::schedules;
        preview_schedule(id) with SetSchedule -> reply<SchedulePreview>: Post "/clusters/{id}/schedules/preview",
            "Preview a schedule of a cluster", VIEWER silent query(RUN_COUNT) => backups::schedules;
        show_schedule(id) -> reply<Schedule>: Get "/schedules/{id}", "Show a schedule", VIEWER => backups::schedules;
        remove_schedule(id) -> no_content: Delete "/schedules/{id}", "Delete a schedule", ADMIN dry guarded => backups::schedules;
        pause_schedule(id) -> reply<Schedule>: Post "/schedules/{id}/pause", "Pause a schedule", ADMIN guarded dry => backups::schedules;
        resume_schedule(id) -> reply<Schedule>: Post "/schedules/{id}/resume", "Resume a schedule", ADMIN guarded dry => backups::schedules;
    }
    "storages" {
        list_storages() -> list<Storage>: Get "/storages", "List backup storages", VIEWER => storages::view;
        add_storage() with AddStorage -> created<Storage>: Post "/storages", "Add a backup storage", OWNER dry => storages;
        show_storage(id) -> reply<Storage>: Get "/storages/{id}", "Show a backup storage", VIEWER => storages::view;
        set_storage(id) with PatchStorage -> reply<Storage>: Patch "/storages/{id}", "Change a backup storage", OWNER dry => storages::change;
        rekey_storage(id) -> operation(StorageRekeyed): Post "/storages/{id}/rekey",
            "Change the encryption key of a backup storage", OWNER dry guarded => storages::rekey;
        repair_storage(id) -> operation(StorageRepaired): Post "/storages/{id}/repair", "Repair a backup storage", ADMIN dry => storages::repair;
        undelete_storage(id) with UndeleteStorage -> operation(StorageUndeleted): Post "/storages/{id}/undelete",
            "Get deleted backups back from old versions", OWNER dry => storages::deleted;
        remove_storage(id) -> no_content: Delete "/storages/{id}", "Remove a backup storage", OWNER dry guarded => storages;
        check_storage(id) -> reply<StorageCheck>: Post "/storages/{id}/check", "Check a backup storage", OPERATOR => storages;
    }
    "storages" {
        use_storage(id) with UseStorage -> operation(BackupOutput): Post "/clusters/{id}/storages",
            "Add a storage to a cluster and back it up there", ADMIN dry => clusters::storages;
        retire_storage(id) with Confirm -> no_content: Post "/storages/{id}/retire", "Forget a lost backup storage", OWNER dry => storages::retire;
    }
    "repair" {
        show_repair(id) -> reply<Repair>: Get "/clusters/{id}/repair", "Show the remedies of a cluster", VIEWER => clusters::remedies;
        repair_cluster(id) with PerformRemedy -> operation: Post "/clusters/{id}/repair", "Perform a remedy", OPERATOR lossy => clusters::remedies;
    }
    "operations" {
        list_operations() -> list<Operation>: Get "/operations", "List operations", VIEWER query(OPERATION_FILTERS) => operations;
        show_operation(id) -> reply<Operation>: Get "/operations/{id}", "Show an operation", VIEWER for_copies => operations;
        watch_operation(id) -> reply<Operation>: Get "/operations/{id}/events",
            "Follow an operation", VIEWER media("text/event-stream") for_copies => routes::operations;
        cancel_operation(id) -> reply<Operation>: Post "/operations/{id}/cancel", "Cancel an operation", OPERATOR guarded => operations;
        force_cancel_operation(id) -> reply<Operation>: Post "/operations/{id}/force-cancel",
            "Interrupt an operation where it is", ADMIN guarded => operations;
        retry_operation(id) -> reply<Operation>: Post "/operations/{id}/retry",
            "Retry the failed step of an operation", OPERATOR guarded => operations;
        skip_operation(id) -> reply<Operation>: Post "/operations/{id}/skip", "Skip the failed step of an operation", ADMIN guarded => operations;
        abandon_operation(id) -> reply<Operation>: Post "/operations/{id}/abandon", "Abandon an operation", ADMIN guarded => operations;
    }
    "events" {
        follow_changes() -> reply<Change>: Get "/events", "Stream changes", VIEWER media("text/event-stream") => routes::events;
    }
    "tokens" {
        list_tokens() -> list<Token>: Get "/tokens", "List API tokens", OWNER => people::project_tokens;
        create_token() with CreateToken -> created<TokenCreated>: Post "/tokens", "Create an API token", OWNER dry => people::project_tokens;
        revoke_token(id) -> no_content: Delete "/tokens/{id}", "Revoke an API token", OWNER dry => people::project_tokens;
    }
    "notifiers" {
        list_notifiers() -> list<Notifier>: Get "/notifiers", "List notification channels", VIEWER => monitoring::notifiers;
        add_notifier() with AddNotifier -> created<Notifier>: Post "/notifiers", "Add a notification channel", OWNER dry => monitoring::notifiers;
        show_notifier(id) -> reply<Notifier>: Get "/notifiers/{id}", "Show a notification channel", VIEWER => monitoring::notifiers;
        set_notifier(id) with PatchNotifier -> reply<Notifier>: Patch "/notifiers/{id}",
            "Change a notification channel", OWNER dry guarded => monitoring::notifiers;
        remove_notifier(id) -> no_content: Delete "/notifiers/{id}", "Remove a notification channel", OWNER dry guarded => monitoring::notifiers;
        test_notifier(id) -> reply<NotifierTest>: Post "/notifiers/{id}/test", "Send a test notification", OPERATOR => monitoring::notifiers;
    }
    "alerts" {
        list_alerts() -> list<Alert>: Get "/alerts", "List alerts", VIEWER leading_query(ALERT_FILTERS) => monitoring::alerts;
        show_thresholds() -> reply<Thresholds>: Get "/alerts/thresholds",
            "Show alert thresholds", VIEWER query(THRESHOLDS_OF_CLUSTER) => monitoring::thresholds;
        patch_thresholds() with PatchThresholds -> reply<Thresholds>: Patch "/alerts/thresholds",
            "Change alert thresholds", ADMIN dry query(THRESHOLDS_OF_CLUSTER) => monitoring::thresholds;
        show_alert(id) -> reply<Alert>: Get "/alerts/{id}", "Show an alert", VIEWER => monitoring::alerts;
        acknowledge_alert(id) -> reply<Alert>: Post "/alerts/{id}/acknowledge", "Acknowledge an alert", OPERATOR dry => monitoring::alerts;
    }
    "doctor" {
        run_doctor() -> reply<DoctorReport>: Get "/doctor", "Check the readiness for production", VIEWER => monitoring::doctor;
        accept_finding() with AcceptFinding -> no_content: Post "/doctor/accept", "Accept a finding", ADMIN dry => monitoring::doctor;
        reopen_finding() with ReopenFinding -> no_content: Post "/doctor/reopen", "Reopen an accepted finding", ADMIN dry => monitoring::doctor;
    }
    "audit" {
        list_audit() -> list<AuditEntry>: Get "/audit", "List audit log entries", ADMIN query(AUDIT_FILTERS) => people::audit_log;
        verify_audit() -> reply<AuditVerified>: Post "/audit/verify", "Verify the audit log", ADMINISTRATOR => people::audit_log;
    }
    "audit" {
        export_audit() -> file: Get "/audit/export",
            "Export the audit log", ADMIN media("text/csv, application/json") query(AUDIT_FORMAT) query(AUDIT_FILTERS) audited => routes::audit_export;
    }
}}}
