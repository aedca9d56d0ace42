//! Preflight checks for a migration. Each check that finds a problem says how to fix it.

use super::{
    FROM_USER_TABLES, KeylessTable, OriginalSource,
    access::SourceAccess,
    database,
    hypertables::Hypertables,
    jobs,
    locale::{self, Locale},
    logical_readiness,
    login::{self, query_text},
    psql_session::PsqlSession,
    server_settings,
    target::installed_extensions,
};
use crate::{edition, extensions, icu, monitoring::STAT_STATEMENTS};
use mainstay_drivers::{
    Result,
    engine::Node,
    migration::{MigrationPreflight, SourceDatabase},
};
use mainstay_engine_support::{
    migrating::{
        PREFLIGHT_TIMEOUT, SOURCE, disk_space_check, preflight_with_checks, source_timeout_check,
    },
    version_key,
};
use mainstay_model::{
    ActionKind, Error, ErrorCode, build::is_pinned, error::sanitize, migration::MigrationCheck,
    text::pluralize,
};
use serde::Deserialize;
use tokio::time::timeout;

/// The oldest major version that the tools of supported servers can read.
const OLDEST_MAJOR: u32 = 10;

/// The first safe minor release of each major version. A malicious source can make earlier tools
/// run programs.
const SAFE_TOOLS: [(u32, u32); 4] = [(15, 20), (16, 16), (17, 12), (18, 7)];

/// A condition: whether this role may terminate the session `a` of `pg_stat_activity`. It may end
/// its own sessions, those of roles it belongs to, and with `pg_signal_backend` all but a
/// superuser's.
pub(super) const MAY_TERMINATE: &str =
    "(pg_has_role(a.usesysid, 'USAGE') OR pg_has_role('pg_signal_backend', 'USAGE')
    AND NOT EXISTS (SELECT FROM pg_roles r WHERE r.oid = a.usesysid AND r.rolsuper))";

/// Returns a query for the roles that may write and have a session that cannot be terminated. Such
/// a session does not become read-only. The superusers with which managed services monitor every
/// database are left out, and so are the schedulers of jobs.
pub(super) fn unstoppable_writers_query() -> String {
    format!(
        "SELECT usename
         FROM (
             SELECT DISTINCT a.usename, a.usesysid
             FROM pg_stat_activity a
             WHERE a.datname = current_database()
                 AND a.pid <> pg_backend_pid()
                 AND a.usesysid IS NOT NULL
                 AND NOT {MAY_TERMINATE}
                 AND a.usename NOT IN (
                     'rdsadmin', 'cloudsqladmin', 'azuresu', 'azure_superuser', 'supabase_admin',
                     'cloud_admin'
                 )
                 AND a.application_name NOT IN (
                     'TimescaleDB Background Worker Scheduler', 'pg_cron scheduler'
                 )
                 AND a.pid NOT IN (SELECT pid FROM pg_stat_replication)
         ) s
         WHERE EXISTS (
             SELECT
             {FROM_USER_TABLES} AND has_table_privilege(s.usesysid, c.oid, 'INSERT, UPDATE, DELETE')
         )
         LIMIT 10"
    )
}

/// Selects the [`SourceInfo`]. `mine` has the tables, materialized views and sequences that a dump
/// reads. Those of extensions come with the extensions. `substr(s, 31)` is the value after
/// `default_transaction_read_only=`.
const SOURCE_INFO_QUERY: &str = "
WITH mine AS (
    SELECT
        c.oid,
        c.oid::regclass::text AS name,
        c.relkind,
        has_table_privilege(c.oid, 'SELECT') AND has_schema_privilege(n.oid, 'USAGE') AS readable
    FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
    WHERE c.relkind IN ('r', 'm', 'S')
        AND n.nspname !~ '^pg_'
        AND n.nspname <> 'information_schema'
        AND NOT EXISTS (
            SELECT
            FROM pg_depend d
            WHERE d.classid = 'pg_class'::regclass AND d.objid = c.oid AND d.deptype = 'e'
        )
)
SELECT json_build_object(
    'bytes', pg_database_size(d.oid),
    'locale', {locale},
    'uses_icu', {uses_icu},
    'owned_by', CASE WHEN NOT pg_has_role(d.datdba, 'USAGE') THEN pg_get_userbyid(d.datdba) END,
    'standby', pg_is_in_recovery(),
    'tables', (
        SELECT count(*) FROM mine WHERE relkind = 'r' AND name !~ '^_timescaledb_internal[.]'
    ),
    'unreadable', (
        SELECT coalesce(json_agg(name), '[]')
        FROM (SELECT name FROM mine WHERE NOT readable ORDER BY name LIMIT 10) x
    ),
    'unreadable_large_objects', (
        SELECT count(*)
        FROM pg_largeobject_metadata l
        WHERE NOT pg_has_role(l.lomowner, 'USAGE')
            AND current_setting('lo_compat_privileges') = 'off'
            AND NOT EXISTS (
                SELECT
                FROM aclexplode(CASE WHEN cardinality(l.lomacl) > 0 THEN l.lomacl END) a
                WHERE a.privilege_type = 'SELECT'
                    AND CASE a.grantee WHEN 0 THEN true ELSE pg_has_role(a.grantee, 'USAGE') END
            )
    ),
    'filtered', (
        SELECT coalesce(json_agg(name), '[]')
        FROM (
            SELECT name
            FROM mine
            WHERE relkind = 'r' AND row_security_active(oid)
            ORDER BY name
            LIMIT 10
        ) x
    ),
    'prepared', (SELECT count(*) FROM pg_prepared_xacts WHERE database = current_database()),
    'strangers', (SELECT coalesce(json_agg(usename), '[]') FROM ({strangers}) x),
    'before', (
        SELECT substr(s, 31)
        FROM pg_db_role_setting k, unnest(k.setconfig) s
        WHERE k.setdatabase = d.oid AND k.setrole = 0 AND s LIKE 'default_transaction_read_only=%'
    ),
    'extensions', (
        SELECT coalesce(
            json_agg(
                json_build_object(
                    'name', e.extname,
                    'used', EXISTS (
                        SELECT
                        FROM pg_depend m
                        JOIN pg_type t ON m.classid = 'pg_type'::regclass AND m.objid = t.oid
                        JOIN pg_attribute a
                            ON a.atttypid IN (t.oid, t.typarray) AND NOT a.attisdropped
                        JOIN mine ON mine.oid = a.attrelid
                        WHERE m.refclassid = 'pg_extension'::regclass
                            AND m.refobjid = e.oid
                            AND m.deptype = 'e'
                    )
                )
            ),
            '[]'
        )
        FROM pg_extension e
        WHERE e.extname <> 'plpgsql'
    )
)
FROM pg_database d
WHERE d.datname = current_database();";

#[derive(Debug, Default, Deserialize)]
struct SourceInfo {
    bytes: u64,
    locale: Locale,
    uses_icu: bool,
    /// The owner of the database, if the role may not alter it.
    owned_by: Option<String>,
    standby: bool,
    tables: u64,
    /// The first tables and sequences that the role may not read.
    unreadable: Vec<String>,
    unreadable_large_objects: u64,
    /// The tables of which row-level security hides rows from the role.
    filtered: Vec<String>,
    /// The number of prepared transactions.
    prepared: u64,
    /// The roles whose sessions cannot be terminated.
    #[serde(rename = "strangers")]
    unstoppable_writers: Vec<String>,
    /// The database's own setting of `default_transaction_read_only`.
    #[serde(rename = "before")]
    read_only_setting: Option<String>,
    extensions: Vec<SourceExtension>,
    /// Whether a live migration is possible.
    #[serde(default)]
    is_live: bool,
    /// The tables whose replica identity a live migration changes.
    #[serde(default)]
    keyless: Vec<KeylessTable>,
}

#[derive(Debug, Deserialize)]
struct SourceExtension {
    name: String,
    /// Whether a column has one of the extension's types.
    used: bool,
}

/// Runs all preflight checks. `source` is `None` for a dump, for which only the cluster and its
/// tools are checked.
pub(super) async fn check(
    node: &Node,
    source: Option<&SourceDatabase>,
) -> Result<MigrationPreflight> {
    let mut checks = vec![
        database::check_is_empty(node).await?,
        check_tools(&node.installed.version, is_pinned(&node.plan.version), source.is_some()),
    ];
    let Some(source) = source else { return Ok(preflight_with_checks(checks)) };
    let source_info =
        match timeout(PREFLIGHT_TIMEOUT, read_source_info(node, source, &mut checks)).await {
            Ok(source_info) => source_info?,
            Err(_) => {
                checks.push(source_timeout_check());
                None
            }
        };
    let Some(source_info) = source_info else { return Ok(preflight_with_checks(checks)) };
    let free = node.runtime.host_resources(&node.paths.root).await?.disk_free_bytes;
    checks.push(disk_space_check(source_info.bytes, free));
    checks.extend(check_source_info(&source_info, source));
    if source_info.uses_icu && icu::is_missing(node) {
        let finding =
            "the source sorts text with ICU, which the cluster's build of PostgreSQL lacks";
        checks.push(MigrationCheck::stop("collations", finding, icu::SERVERS_WITH_ICU));
    }
    checks.push(locale::check(node, &source_info.locale).await?);
    checks.extend(check_extensions(node, &source_info.extensions).await?);
    let source_state = serde_json::to_string(&OriginalSource {
        read_only: source_info.read_only_setting,
        keyless: source_info.keyless,
    })
    .map_err(Error::internal)?;
    Ok(MigrationPreflight {
        checks,
        bytes: source_info.bytes,
        tables: source_info.tables,
        source_state: Some(source_state),
        supports_live: source_info.is_live,
        drains_source: false,
    })
}

/// Logs in to the source and inspects it. Returns `None` if a failed check already explains why
/// that is not possible.
async fn read_source_info(
    node: &Node,
    source: &SourceDatabase,
    checks: &mut Vec<MigrationCheck>,
) -> Result<Option<SourceInfo>> {
    let login = login::source(node, source).await?;
    let version = match query_text(node, login.clone(), "the source", "SHOW server_version_num;")
        .await
    {
        Ok(version) => version,
        Err(e) if e.code == ErrorCode::ToolMissing => return Err(e),
        Err(e) => {
            let fix = "check address, port, user and password, and pg_hba.conf at the source; for a server without TLS, turn encryption off (--tls off)";
            checks.push(MigrationCheck::stop("login", e.message, fix));
            return Ok(None);
        }
    };
    checks.push(MigrationCheck::ok("login", format!("{} can log in", sanitize(&source.user))));
    let major = version.parse::<u32>().unwrap_or_default() / 10_000;
    let check = check_versions(
        major,
        version_key(&node.installed.version).first().copied().unwrap_or_default(),
    );
    let is_version_supported = check.fix.is_none();
    checks.push(check);
    if !is_version_supported {
        return Ok(None);
    }
    let query = SOURCE_INFO_QUERY
        .replace("{strangers}", &unstoppable_writers_query())
        .replace("{uses_icu}", icu::IS_USED)
        .replace("{locale}", locale::OF_DATABASE);
    let result = query_text(node, login.clone(), "the source", &query).await?;
    let unreadable = |e| {
        Error::failed(ErrorCode::SourceUnreadable, "the answer of the source is not understood")
            .with_internal_detail(e)
    };
    let source_info: SourceInfo = serde_json::from_str(&result).map_err(unreadable)?;
    let hypertables = Hypertables::from_source(node, &login).await?;
    let mut session = PsqlSession::open(node, login.clone(), SOURCE).await?;
    checks.extend(SourceAccess::read(node, &mut session).await?.checks(node));
    checks.extend(server_settings::checks(node, &mut session).await?);
    drop(session);
    checks.extend(jobs::check_elsewhere(node, &login, &source.database).await);
    let (live_checks, is_live, keyless) =
        logical_readiness::check(node, login, major, !hypertables.is_empty()).await?;
    checks.extend(hypertables.checks(node).into_iter().chain(live_checks));
    Ok(Some(SourceInfo { is_live, keyless, ..source_info }))
}

fn check_versions(source: u32, target: u32) -> MigrationCheck {
    let finding = format!("PostgreSQL {source} to {target}");
    if source < OLDEST_MAJOR {
        MigrationCheck::stop(
            "version",
            finding,
            "upgrade the source to PostgreSQL 10 or later first",
        )
    } else if source > target {
        MigrationCheck::stop(
            "version",
            finding,
            "the cluster is older than the source; create a cluster with a newer version",
        )
    } else {
        MigrationCheck::ok("version", finding)
    }
}

/// Checks the client tools for known weaknesses. For a dump they are only a warning, as the user
/// has chosen that file.
fn check_tools(version: &str, is_build: bool, has_source: bool) -> MigrationCheck {
    let key = version_key(version);
    let major = key.first().copied().unwrap_or_default();
    let minor = key.get(1).copied().unwrap_or_default();
    let safe_minor = SAFE_TOOLS
        .iter()
        .find(|(safe_major, _)| *safe_major == major)
        .map_or(0, |(_, safe_minor)| *safe_minor);
    let update = match is_build {
        true => format!(
            "run {}, and then {} if it finds {major}.{safe_minor} or later. If it finds none, \
             create the cluster on the packages of apt.postgresql.org",
            ActionKind::UpdateEngines.target("postgres"),
            ActionKind::UpgradeCluster.action().with_args("NAME")
        ),
        false => format!("update the packages to {major}.{safe_minor} or later"),
    };
    let finding = format!("PostgreSQL's tools have version {version}");
    let risk = "a manipulated source could use known weaknesses of this version to run programs on this host";
    match (minor >= safe_minor, has_source) {
        (true, _) => MigrationCheck::ok("tools", finding),
        (_, true) => MigrationCheck::stop(
            "tools",
            format!("{finding}; {risk}"),
            &format!("{update}, or trust the source: --trust-source"),
        ),
        (_, false) => MigrationCheck::warning(
            "tools",
            format!("{finding}; {risk}"),
            &format!("{update}, or load only dumps you trust"),
        ),
    }
}

/// Returns the checks that follow from what was read at the source.
fn check_source_info(source_info: &SourceInfo, source: &SourceDatabase) -> Vec<MigrationCheck> {
    let database = sanitize(&source.database);
    let user = sanitize(&source.user);
    let mut checks = vec![];
    if source_info.standby {
        checks.push(MigrationCheck::stop(
            "primary",
            "the source is a replica",
            "use the address of its primary",
        ));
    } else if let Some(owner) = &source_info.owned_by {
        let finding =
            format!("{user} does not own the database {database}, so its writes cannot be stopped");
        let owner = sanitize(owner);
        checks.push(MigrationCheck::stop(
            "owner",
            finding,
            &format!("log in as {owner}, or run: GRANT {owner} TO {user}"),
        ));
    }
    if !source_info.unreadable.is_empty() {
        let finding = format!("{user} may not read {}", source_info.unreadable.join(", "));
        checks.push(MigrationCheck::stop(
            "privileges",
            finding,
            &format!("log in as the owner, or run: GRANT pg_read_all_data TO {user}"),
        ));
    }
    if source_info.unreadable_large_objects > 0 {
        let finding = format!(
            "{user} may not read {}",
            pluralize(source_info.unreadable_large_objects, "large object")
        );
        let fix = format!(
            "log in as their owner, or run GRANT SELECT ON LARGE OBJECT … TO {user} for each; pg_largeobject_metadata lists them"
        );
        checks.push(MigrationCheck::stop("large objects", finding, &fix));
    }
    if !source_info.filtered.is_empty() {
        let finding = format!(
            "row-level security hides rows from {user} in {}",
            source_info.filtered.join(", ")
        );
        let fix = format!("at the source, run: ALTER ROLE {user} BYPASSRLS");
        checks.push(MigrationCheck::stop("row-level security", finding, &fix));
    }
    if source_info.prepared > 0 {
        let finding = format!(
            "{} could still change the source",
            pluralize(source_info.prepared, "prepared transaction")
        );
        checks.push(MigrationCheck::stop(
            "prepared transactions",
            finding,
            "COMMIT PREPARED or ROLLBACK PREPARED those in pg_prepared_xacts",
        ));
    }
    if source_info
        .read_only_setting
        .as_deref()
        .is_some_and(|value| !["off", "false"].contains(&value))
    {
        let finding = "the source is read-only by default_transaction_read_only; the cluster will take writes";
        checks.push(MigrationCheck::warning(
            "read-only",
            finding,
            "set it in the cluster too if that is wanted",
        ));
    }
    if !source_info.unstoppable_writers.is_empty() {
        let finding = format!(
            "{user} may not end the sessions of {}, so writes cannot be stopped while they are open",
            source_info.unstoppable_writers.join(", ")
        );
        checks.push(MigrationCheck::warning(
            "sessions",
            finding,
            &format!("close them first; unless they are superusers, run: GRANT pg_signal_backend TO {user}"),
        ));
    }
    if !source_info.locale.has_encoding() {
        let finding =
            "the source has no encoding (SQL_ASCII); the copy fails if a text is not valid UTF-8";
        checks.push(MigrationCheck::warning(
            "encoding",
            finding,
            "correct such texts at the source if it does",
        ));
    }
    checks
}

/// Returns a check for each extension of the source. One that the cluster cannot get stops the
/// migration if a column has one of its types, and is otherwise left out with a warning. Other
/// objects that need it are found when the definitions are tried on a scratch server.
async fn check_extensions(node: &Node, used: &[SourceExtension]) -> Result<Vec<MigrationCheck>> {
    const NAME: &str = "extension";
    let installed = installed_extensions(node).await?;
    let mut checks = vec![];
    for extension in used {
        let name = sanitize(&extension.name);
        if let Some(refusal) = extensions::faults::refusal(node, &extension.name) {
            let finding = format!("the source has {name}, which the cluster does not create");
            checks.push(MigrationCheck::stop(NAME, finding, &refusal.text));
            continue;
        }
        let obstacle = match edition::ALL.iter().find(|edition| edition.extension == extension.name)
        {
            Some(edition) => (edition.name != node.plan.engine)
                .then(|| format!("create the cluster with --engine {}", edition.name)),
            None if installed.get(&extension.name) == Some(&true) => None,
            None => extensions::obstacle(node, &extension.name),
        };
        checks.push(match obstacle {
            Some(fix) if extension.used => MigrationCheck::stop(
                NAME,
                format!("columns have types of {name}, which the cluster cannot create"),
                &fix,
            ),
            Some(fix) => MigrationCheck::warning(NAME, format!("{name} is left out"), &fix),
            None => check_is_loaded(node, &extension.name).await?,
        });
    }
    Ok(checks)
}

/// Returns the check for an extension that the cluster can have, if its server has loaded the
/// library.
async fn check_is_loaded(node: &Node, extension: &str) -> Result<MigrationCheck> {
    const NAME: &str = "extension";
    let name = sanitize(extension);
    match extensions::require_loaded(node, extension).await {
        Err(e) if e.is_transient() => Err(e),
        Err(e) => {
            Ok(MigrationCheck::stop(NAME, format!("the server has not loaded {name}"), &e.message))
        }
        Ok(())
            if extension == STAT_STATEMENTS
                && !extensions::preload_libraries(node).contains(extension) =>
        {
            let create = ActionKind::AddExtension.on(&node.plan.cluster_name).target(&name);
            let finding = format!("{name} is created, but works only if the server loads it");
            Ok(MigrationCheck::warning(
                NAME,
                finding,
                &format!("after the migration, run {create}"),
            ))
        }
        Ok(()) => Ok(MigrationCheck::ok(NAME, format!("{name} is created in the cluster"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_model::{
        Secret,
        migration::{MigrationCheckResult, SourceTls},
    };

    fn source() -> SourceDatabase {
        SourceDatabase {
            host: "db.example.com".into(),
            address: [192, 0, 2, 7].into(),
            port: 5432,
            database: "shop".into(),
            user: "app".into(),
            password: Secret::new("secret"),
            tls: SourceTls::Verify,
            ca: None,
            max_retained: None,
            options: Default::default(),
        }
    }

    fn results(source_info: SourceInfo) -> Vec<(String, MigrationCheckResult)> {
        check_source_info(&source_info, &source())
            .into_iter()
            .map(|c| (c.name, c.result.known().unwrap()))
            .collect()
    }

    #[test]
    fn what_would_lose_rows_stops_a_migration() {
        let good = SourceInfo::default;
        assert!(results(good()).is_empty());
        for (source_info, name) in [
            (SourceInfo { owned_by: Some("root".into()), ..good() }, "owner"),
            (SourceInfo { standby: true, ..good() }, "primary"),
            (SourceInfo { unreadable: vec!["public.a".into()], ..good() }, "privileges"),
            (SourceInfo { filtered: vec!["public.a".into()], ..good() }, "row-level security"),
            (SourceInfo { prepared: 1, ..good() }, "prepared transactions"),
        ] {
            assert_eq!(results(source_info)[0], (name.to_string(), MigrationCheckResult::Stop));
        }
        assert_eq!(
            results(SourceInfo { unstoppable_writers: vec!["monitoring".into()], ..good() })[0].1,
            MigrationCheckResult::Warning
        );
    }

    #[test]
    fn versions_and_disk_have_to_fit() {
        let result = |source, target| check_versions(source, target).result;
        assert_eq!(
            [result(9, 17), result(10, 17), result(17, 17), result(18, 17)]
                .map(|r| r == MigrationCheckResult::Ok),
            [false, true, true, false]
        );
    }

    #[test]
    fn old_tools_read_only_from_those_who_are_trusted() {
        let result = |version: &str, has_source| {
            check_tools(version, false, has_source).result.known().unwrap()
        };
        assert_eq!(
            (result("17.12", true), result("17.11", true), result("17.11", false)),
            (MigrationCheckResult::Ok, MigrationCheckResult::Stop, MigrationCheckResult::Warning)
        );
        assert_eq!(result("19.0", true), MigrationCheckResult::Ok);
        assert!(
            format!("{:?}", check_tools("18.6", true, true)).contains("mainstay engine update")
        );
    }
}
