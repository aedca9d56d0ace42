//! Descriptions of routes for the document, in addition to their summaries.

/// Descriptions by operation ID.
const ROWS: &[(&str, &str)] = &[
    ("checkMigration", "Connects to the source database and does not change it."),
    (
        "startMigration",
        "Copies the data of the source and then allows client connections to the cluster. The `source_effect` of the checks says \
         whether the source is made read-only, is unchanged or is emptied. If the migration fails or is cancelled, a read-only source \
         accepts writes again and the cluster is empty.",
    ),
    (
        "cutOverMigration",
        "The source database becomes read-only. After the cutover, applications must connect to the cluster.",
    ),
    ("uploadDump", "The dump is deleted when its migration ends."),
    (
        "createDbUser",
        "When the operation has succeeded, the user's `credentials` have the password and the connection URL.",
    ),
    (
        "setDbUser",
        "A change of access, databases or keys closes the user's connections. Limits apply to new connections.",
    ),
    (
        "rotateDbUser",
        "In PostgreSQL, a rotation with an overlap also changes the name to log in with. The user's `credentials` have it.",
    ),
    ("deleteDbUser", "In PostgreSQL, the cluster's user becomes the owner of the user's tables."),
    (
        "deleteDatabase",
        "Backs up the cluster first, unless `skip_backup` is set. The database in the cluster's connection URL cannot be deleted.",
    ),
    ("deleteSlot", "The consumer of the slot misses the changes that it has not read yet."),
    ("listDbSessions", "Viewers get no query texts."),
    ("showTopQueries", "Figures are kept for 7 days. Viewers get no query texts."),
    ("showQueryTrend", "Figures are kept for 7 days. Viewers get no query text."),
    (
        "explainQuery",
        "Asks the primary for its plan, as the cluster's user in a read-only transaction. The query is not run. If `needs_values` is \
         set, repeat the request with `values`. `values` and `statement` require the role `admin`, as does any plan of an engine \
         that puts the values of rows into its plans.",
    ),
    (
        "showIndexAdvice",
        "Asks every node, and changes nothing. No index is listed as unused unless all nodes have answered.",
    ),
    (
        "listClusterObjects",
        "Asks the engine for Kafka's topics and consumer lag, RabbitMQ's queues or OpenSearch's indices. A figure that could not be read is `null`.",
    ),
    ("browseData", "Reads from the primary, and changes nothing."),
    (
        "showLogs",
        "Searches the server's log and its slow log, including rotated files. Viewers get entries without queries.",
    ),
    (
        "resizeCluster",
        "Settings that Mainstay chose follow the size. If they need a restart, the replicas restart first and one is promoted.",
    ),
    (
        "setShards",
        "Backs up the cluster, then moves slots while clients continue. A cluster without shards is converted.",
    ),
    (
        "planMaintenance",
        "Replaces the restart or resize that was planned before. It runs once, in the next window.",
    ),
    (
        "setMaintenanceWindow",
        "If the window is open when it is changed, its work starts at once. `GET /clusters/{id}` shows the values.",
    ),
    ("listAlerts", "Newest first. Shows open alerts unless `state` is given."),
    (
        "showThresholds",
        "Shows the limits at which alerts are raised, for the project or for one cluster.",
    ),
    (
        "patchThresholds",
        "Changes the alert thresholds for the project, or for one cluster if `cluster` is given.",
    ),
    ("acknowledgeAlert", "The alert stays open until the problem is gone."),
    (
        "runDoctor",
        "Without `project`, checks all projects that the caller can see. Only administrators see hosts and the installation.",
    ),
    (
        "acceptFinding",
        "The finding stays accepted until it is reopened. Findings of hosts and the installation require an administrator.",
    ),
    ("listAudit", "Newest first."),
    (
        "exportAudit",
        "Returns a CSV or JSON file with at most 50,000 entries. If there are more entries, select a shorter period with `since` and \
         `until`.",
    ),
    ("verifyAudit", "Checks the hash chain, which shows whether entries were changed or removed."),
    ("listBackups", "Newest first."),
    ("deleteBackup", "The backup is deleted immediately. This cannot be undone."),
    ("downloadBackup", "Returns the data as one file. The file is not encrypted."),
    (
        "drillBackup",
        "Restores the backup into a temporary instance and checks the data. The cluster is not affected.",
    ),
    ("pinBackup", "Retention policies do not delete pinned backups."),
    (
        "undeleteBackup",
        "Cancels the deletion of a backup that a retention policy marked for deletion, and pins the backup. Possible until the time in \
         `deleting_until`.",
    ),
    ("unpinBackup", "Retention policies can delete the backup again."),
    ("verifyBackup", "Reads all data of the backup and checks it."),
    (
        "deleteCluster",
        "Makes a final backup first. The cluster can be restored from the recycle bin.",
    ),
    ("showActivity", "Operations, alerts and crashes, newest first."),
    ("showAllowList", "IP addresses and networks that can connect to the cluster."),
    (
        "setAllowList",
        "Replaces the list of IP addresses and networks that can connect to the cluster. Open connections from other addresses are closed.",
    ),
    (
        "setTls",
        "Requiring TLS closes the open connections without it. The warnings of a dry run name the clients that use plain text.",
    ),
    (
        "showConnectionLog",
        "Each host keeps its newest 1,500 entries and 2,000 entries of logins for 30 days, and the last login of each user. Failed logins are not in this log.",
    ),
    (
        "setPooling",
        "Turns connection pooling on or off, or changes it. Pooled connections use a second port of the endpoint.",
    ),
    (
        "setExtraEndpoint",
        "Opens or closes a further port of the cluster, for RabbitMQ's management page or ClickHouse's native protocol.",
    ),
    ("listAssertions", "Queries that every restore test of the cluster runs on the restored data."),
    (
        "setAssertions",
        "Replaces the queries that every restore test of the cluster runs on the restored data.",
    ),
    (
        "setBackupPolicy",
        "Replaces the backup settings of the cluster. Schedules have their own retention.",
    ),
    (
        "applyBackupPolicy",
        "Marks all backups for deletion that the retention rules no longer keep, even above the deletion limit. The limit is exceeded by \
         more than 50 good backups at once, or by more than 3 if they are over a quarter of all good backups. \
         `POST /backups/{id}/undelete` can cancel a deletion within 72 hours.",
    ),
    ("listClusterBackups", "Newest first."),
    ("showCredentials", "Access is recorded in the audit log."),
    ("listDrills", "Newest first."),
    (
        "listExtensions",
        "Lists the extensions that are created in a database of the cluster, and the extensions that are available.",
    ),
    ("removeExtension", "Also removes all database objects that belong to the extension."),
    (
        "showCurves",
        "Shows the usage of each node for a period of 15 minutes to 30 days, up to now.",
    ),
    (
        "moveEndpoint",
        "Moves the endpoint to the default address for new clusters: the address set with `up --endpoint-address`, or the loopback \
         address. The address of the cluster changes and open connections are closed. A move from loopback to a network address also \
         requires TLS.",
    ),
    (
        "openTerminal",
        "Opens a WebSocket to the console of the database engine, as the cluster's database user. The client sends `ConsoleAsked` messages \
         and receives `ConsoleSaid` messages, each as JSON in a text frame. The audit log records when the console is opened and closed. \
         It does not record the input.",
    ),
    ("showPointInTime", "Shows the settings and the recovery window."),
    (
        "restartCluster",
        "Restarts the nodes one at a time. If possible, a replica takes over before the primary restarts.",
    ),
    ("resyncCluster", "Deletes the data of the replicas and copies it again from the primary."),
    (
        "reindexCluster",
        "Resolves the alert `collation_changed`. Fails, and names the values, if a unique index has duplicates by now.",
    ),
    ("rotateCredentials", "Creates a new password. Open connections are not closed."),
    ("listClusterSchedules", "Oldest first."),
    ("previewSchedule", "Shows when the schedule would run. Nothing is saved."),
    (
        "copyCluster",
        "Creates a cluster from the newest backup, or with `latest` from the present data. If the SQL in `script` fails, nothing is created.",
    ),
    (
        "refreshCopy",
        "Replaces the data of a cluster copy with the newest backup of the original cluster, or with its present data if the copy was \
         made with `latest`. The copy keeps its address, credentials and allow list.",
    ),
    (
        "upgradeCluster",
        "A minor upgrade restarts the nodes one at a time. A major upgrade is first tested with the newest backup; then client connections \
         are paused while a copy of the data is upgraded.",
    ),
    (
        "undoUpgrade",
        "Returns to the old version, with the data from just before the upgrade. Possible for 3 days. Data written since the upgrade is \
         saved separately; a second undo returns to that data. While `pending_upgrade.can_undo` is true, the nodes only restart with \
         the old version and keep all data.",
    ),
    (
        "finalizeUpgrade",
        "Enables the features of the new minor version: raises Kafka's `metadata.version`, or enables RabbitMQ's stable feature flags. \
         This cannot be undone.",
    ),
    ("patchSettings", "Some parameters take effect after the next restart."),
    (
        "undeleteCluster",
        "Restores a cluster from the recycle bin with the data of its latest good backup.",
    ),
    ("listDisks", "Disks that hold clusters or backup storages of the project."),
    (
        "freeDiskSpace",
        "Deletes the WAL or binary logs of running nodes that no replica, WAL archive or consumer of changes needs.",
    ),
    (
        "releaseReserve",
        "Mainstay reserves some disk space that you can release when a disk is full.",
    ),
    ("listEngines", "Shows which versions are installed and how to install others."),
    (
        "listPlans",
        "The first plan lets nodes share the whole machine. The other plans come from `plans.toml` in the data directory, or are the \
         default plans. If the file has an error, the header `X-Mainstay-Warning` reports the error and the previous plans stay in use.",
    ),
    (
        "followChanges",
        "Sends server-sent events: `message` with a changed object, `reset` if the client must reload all objects, `hello` at the start \
         and `heartbeat` every 5 seconds. Send the ID of the last event as `Last-Event-ID` to continue after an interruption.",
    ),
    ("pinGroupBackup", "Retention policies do not delete any part of a pinned group backup."),
    ("restoreGroup", "Restores all members together."),
    (
        "unpinGroupBackup",
        "Retention policies can delete the group backup again, with all its parts.",
    ),
    ("listGroups", "Sorted by name."),
    (
        "createGroup",
        "The clusters of a group are backed up together, at one consistent point in time.",
    ),
    ("deleteGroup", "Also deletes the group's schedules. Backups of the member clusters are kept."),
    ("setGroup", "Takes effect with the next backup of the group."),
    ("listGroupBackups", "Newest first."),
    ("backUpGroup", "Backs up all members at one consistent point in time."),
    ("listGroupSchedules", "Oldest first."),
    ("setGroupSchedule", "Each run backs up all members of the group."),
    ("previewGroupSchedule", "Shows when the schedule would run. Nothing is saved."),
    ("showMe", "Also shows the user's role in each project."),
    ("changePassword", "All other sessions of the user end."),
    ("listSessions", "Newest first."),
    ("showNotifier", "Also shows notifications that were not delivered."),
    ("removeNotifier", "Notifications that were not sent yet are discarded."),
    ("listOperations", "Newest first."),
    (
        "abandonOperation",
        "Ends a stuck operation in its current state and releases its lock. Nothing is rolled back.",
    ),
    (
        "cancelOperation",
        "Rolls back the steps that have run. Not possible if `point_of_no_return_passed` is `true`.",
    ),
    (
        "watchOperation",
        "Sends the operation as a server-sent event whenever it changes, until it ends or gets stuck.",
    ),
    ("skipOperation", "The operation continues with the next step."),
    ("listProjects", "Projects that the user or token can access."),
    ("createProject", "The user who creates the project becomes its owner."),
    ("inviteMember", "Returns an invitation link. The link is shown only once."),
    (
        "exportRecoveryKey",
        "The recovery key is a restic password that opens every backup repository of the project.",
    ),
    (
        "listRecoveryKeys",
        "Recovery keys open the project's backups without Mainstay. The key values are not shown.",
    ),
    ("addRecoveryKey", "The key is shown only once."),
    (
        "rotateRecoveryKey",
        "The new key is shown only once. The old key no longer opens the repositories.",
    ),
    (
        "exportRecoveryKit",
        "Contains the recovery key and the credentials of all backup storages: everything that is needed to recover the project's clusters.",
    ),
    (
        "recoverCluster",
        "Restores a backup from a storage to a new cluster and adds the other backups in its repository to the project.",
    ),
    ("listRestores", "Newest first."),
    (
        "runRestore",
        "First create a plan with `POST /restores/plan`, and send its hash as `If-Match`.",
    ),
    ("planRestore", "Shows what a restore would do. Nothing is changed."),
    (
        "extractTable",
        "Starts the backup as a temporary instance and copies the data from that instance. Other data in the cluster is not changed.",
    ),
    (
        "addMissingRows",
        "Adds the rows of the backup whose primary keys the live tables lack, in one transaction. No live row is changed or deleted. The \
         operation's result has the counts. A dry run checks only the live tables; to get the counts first, use `count_only`.",
    ),
    (
        "openBackup",
        "Runs the backup as a temporary instance for 30 minutes. When the operation reaches the step `open`, use the operation's ID in the \
         other `/opened-backups` routes. Cancel the operation to close the backup earlier.",
    ),
    ("queryBackup", "Runs one query as the cluster's database user. The query cannot change data."),
    ("undoRestore", "Returns to the data that the restore replaced."),
    ("listSchedules", "Oldest first."),
    ("removeSchedule", "Backups made by the schedule are kept."),
    ("resumeSchedule", "Runs that were missed during the pause are not run later."),
    (
        "setSso",
        "The provider's configuration is read first. Another issuer or client ID signs out all linked users.",
    ),
    (
        "removeSso",
        "Confirm with the name of the provider. Linked users are signed out, and their API tokens stop working.",
    ),
    (
        "requireSso",
        "Single sign-on can be required only after an administrator has signed in with it.",
    ),
    (
        "startSsoTest",
        "A person has 10 minutes to sign in at `url`, which creates no user and no session. The test replaces the last one.",
    ),
    ("startSsoSignIn", "Sets a cookie that binds the sign-in to this browser for 10 minutes."),
    (
        "startSsoLink",
        "When the sign-in is finished, the user is linked to the identity provider and no longer has a password.",
    ),
    ("signInWithSso", "Needs the cookie from the start of the sign-in. Sets the session cookie."),
    ("addStorage", "The storage is tested before it is added."),
    (
        "removeStorage",
        "Only possible if the storage holds no backups. Files in the storage are not deleted.",
    ),
    ("setStorage", "Changes limits, credentials or the region label."),
    (
        "repairStorage",
        "Reads all data, rebuilds the index, and copies damaged data from other storages. Fails with a list of what stays damaged.",
    ),
    (
        "undeleteStorage",
        "For S3 buckets with versioning or object lock. Makes the objects of a past time current again. Newer objects stay.",
    ),
    (
        "rekeyStorage",
        "Starts new repositories with new master keys. Existing backups stay in the old repositories.",
    ),
    (
        "backUpControlPlane",
        "Starts a backup of Mainstay's own data (the control plane). `GET /system/backups` shows when the backup is finished.",
    ),
    (
        "exportControlPlaneKit",
        "Contains the key of Mainstay's own backups, which hold the secrets of all projects, and their storages.",
    ),
    (
        "confirmControlPlaneKit",
        "Ends the alert `control_plane_key_unsaved`. Send it after the exported kit is stored safely.",
    ),
    (
        "rotateControlPlaneKey",
        "The old key no longer opens the backups: export the kit again. The operation is in the project `default`.",
    ),
    ("listTokens", "The token values are not shown."),
    ("createToken", "The token is shown only once."),
    (
        "createFirstLink",
        "Only possible while there are no users. Use the administrator token from the file `admin.token` in the data directory. The link \
         is shown only once.",
    ),
    ("showUser", "`id` can also be a user name or an e-mail address."),
    ("deleteUser", "Also deletes the user's sessions, memberships and API tokens."),
    ("createPasswordLink", "The link is shown only once."),
    (
        "acceptLink",
        "Creates the first administrator, accepts an invitation or sets a new password, depending on the link. A user who has or needs \
         a second factor is not signed in by it: `session` is then `null`.",
    ),
    (
        "signIn",
        "Sets the session cookie. With the right password, the error `code_needed` asks for `code`, and `second_factor_required` \
         for `POST /session/second-factor` first.",
    ),
    (
        "setUpRequiredSecondFactor",
        "The next sign-in with a code of the app confirms the second factor.",
    ),
    (
        "setSecondFactorPolicy",
        "When the requirement begins, users with a password and no second factor are signed out.",
    ),
    (
        "startCliLogin",
        "For `mainstay login`. A signed-in user enters the code in the dashboard within 10 minutes.",
    ),
    ("pollCliLogin", "Returns the session of a command line once a user has approved its login."),
    (
        "approveCliLogin",
        "The command line gets a session of the current user, which expires when the current session does.",
    ),
    ("lookAtLink", "For links of the form `/welcome#token=…`."),
];

/// Description of a route. Empty if the summary is enough.
pub fn of(operation: &str) -> &'static str {
    ROWS.iter().find(|(id, _)| *id == operation).map_or("", |(_, description)| description)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_description_belongs_to_a_route() {
        let endpoints = crate::endpoints();
        for (id, _) in ROWS {
            assert!(endpoints.iter().any(|e| e.id == *id), "{id}");
        }
    }
}
