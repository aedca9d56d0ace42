//! The query parameters and `If-Match` headers that routes accept, with their descriptions.

type Query = &'static [(&'static str, &'static str)];

pub const WITH_DELETED: Query = &[("deleted", "`true` includes deleted clusters.")];
pub const QUERY_PERIOD: Query = &[
    ("since", "Start of the period. Default: one hour before its end."),
    ("until", "End of the period. Default: now."),
];
pub const OBJECT_FILTER: Query = &[(
    "filter",
    "A part of the name of a topic, consumer group, queue, virtual host or index, in upper or lower case. Default: all.",
)];
pub const DATA_PAGE: Query = &[
    ("database", "Name of the database. Default: the one in the cluster's connection URL."),
    (
        "pattern",
        "A part of the name of a table, or a pattern of keys such as `user:*`. Default: all.",
    ),
    ("cursor", "Value of `next_cursor` on the previous page."),
];
pub const ROW_PAGE: Query = &[
    ("database", "Name of the database. Default: the one in the cluster's connection URL."),
    ("name", "Name of the table or key."),
    (
        "filter",
        "Conditions that the rows of a table must meet, such as `total >= 100 and note contains 'gift card'`. The operators are `=`, \
         `!=`, `<`, `<=`, `>`, `>=`, `contains`, `is null` and `is not null`.",
    ),
    (
        "sort",
        "Columns to sort the rows of a table by, such as `total desc, name`. Default: the primary key.",
    ),
    ("cursor", "Value of `next_cursor` on the previous page."),
];
pub const LOG_PAGE: Query = &[
    ("lines", "Number of entries, 1 to 5000. Default: 100."),
    ("cursor", "Only entries written since the reply that had this `cursor`."),
];
pub const LOG_FILTERS: Query = &[
    ("grep", "Only entries that contain this text, in upper or lower case."),
    ("since", "Only entries from this time on."),
    ("until", "Only entries up to this time."),
    ("severity", "Only entries of this or a higher severity: `info`, `warning` or `error`."),
    ("slow", "`true`: only slow queries or commands."),
];
pub const CONNECTION_FILTERS: Query = &[
    ("address", "Only connections from this IP address."),
    ("refused", "`true`: only connections that were not accepted."),
    ("lines", "Number of entries, 1 to 5000. Default: 100."),
];
pub const EXTENSION_DATABASE: Query =
    &[("database", "Name of the database. Default: the cluster's database.")];
pub const REGION: Query = &[("region", "Name of the region. Required.")];
pub const PROVIDER: Query = &[("provider", "Name or ID of a provider. Default: all providers.")];
pub const METRICS_PERIOD: Query = &[
    (
        "range",
        "`15m` (one value every 5 s), `1h` (every 15 s), `24h` (every 5 min), `7d` or `30d` (every hour). Default: `1h`.",
    ),
    ("since", "Start of any period in the last 31 days, instead of `range`."),
    ("until", "End of that period. Default: now."),
];
pub const CONSOLE_OPTIONS: Query = &[
    (
        "confirm",
        "`true`: ask for confirmation before a statement that deletes a whole table, schema or database, such as \
                     `DROP TABLE`, `TRUNCATE`, `DELETE` without `WHERE`, or `FLUSHALL`.",
    ),
    ("database", "Database to connect to. Default: the one in the cluster's connection URL."),
    ("full", "`true`: send results in full, and the output of `COPY … TO STDOUT` as `data`."),
];
pub const BACKUP_FILTERS: Query = &[
    ("status", "Only backups with this status."),
    ("kind", "Only backups of this kind, such as `manual`."),
];
pub const BACKUPS_OF_CLUSTER: Query = &[("cluster", "Only backups of this cluster (name or ID).")];
pub const RESTORES_OF_CLUSTER: Query =
    &[("cluster", "Only restores to this cluster (name or ID).")];
pub const BACKUP_DATABASE: Query =
    &[("database", "Name of the database. Default: the cluster's database.")];
pub const EXPORTED_TABLE: Query = &[
    ("database", "Name of the database. Default: the cluster's database."),
    ("name", "Name of the table, with or without its schema."),
    ("as", "`csv` or `sql`. Default: `csv`."),
    (
        "exact",
        "`true` for a CSV file to load into a database. Otherwise, text that a spreadsheet would run as a formula gets an apostrophe in front.",
    ),
];
pub const CHANGE_FILTERS: Query = &[
    (
        "table",
        "Search all changes of this table. Without this, `since` and `until`, only notable changes are listed.",
    ),
    ("since", "Search all changes from this time on."),
    ("until", "Search all changes up to this time."),
    ("notable", "`true`: only notable changes, also in a search."),
    ("limit", "Number of changes on a page."),
    ("cursor", "Value of `next` on the previous page."),
];
pub const CHANGED_ROWS: Query = &[(
    "kept",
    "`true`: all rows that the last count or undo has kept as they are. Default: a sample of the rows before and after the change.",
)];
pub const RUN_COUNT: Query = &[("count", "Number of runs to show, 1 to 100. Default: 5.")];
pub const SCHEDULE_FILTERS: Query = &[
    ("cluster", "Only schedules of this cluster (name or ID)."),
    ("group", "Only schedules of this group (name or ID)."),
];
pub const OPERATION_FILTERS: Query = &[
    ("cluster", "Only operations of this cluster (name or ID)."),
    ("status", "Only operations with this status."),
    ("kind", "Only operations of this kind, such as `create_cluster`."),
    ("active", "`true`: only operations that have not ended."),
];
pub const ALERT_FILTERS: Query = &[
    ("state", "`open`, `cleared` or `all`. Default: `open`."),
    ("cluster", "Only alerts of this cluster (name or ID)."),
];
pub const THRESHOLDS_OF_CLUSTER: Query = &[(
    "cluster",
    "Name or ID of a cluster. The cluster's thresholds override the project's thresholds.",
)];
pub const AUDIT_FILTERS: Query = &[
    ("actor", "Only entries of this user or token, such as `user:ada` or `token:ci`, or its ID."),
    ("action", "Only entries with this action, such as `createCluster`."),
    ("object", "Only entries about this object: its ID or its name, also a former one."),
    ("result", "Only entries with this result: `done`, `refused` or `failed`."),
    ("from", "Only requests from this IP address."),
    ("since", "Only entries at or after this time, such as `2026-11-30T12:00:00Z`."),
    ("until", "Only entries before this time."),
];
pub const AUDIT_FORMAT: Query = &[("format", "`csv` or `json`. Default: `csv`.")];

pub const RESTORE_PLAN_HASH: &str = "Hash of the plan. Required without `dry_run`. The request fails with 428 if the hash is missing, and with 412 if \
                     the plan has changed.";
pub const MIGRATION_HASH: &str = "Hash from `POST /migrations/check`. Required without `dry_run`. The request fails with 428 if the hash is missing, \
                     and with 412 if the check results have changed.";
