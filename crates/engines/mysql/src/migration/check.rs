//! Preflight checks for a migration. Each check that finds a problem says how to fix it.

use super::{
    WAS_READ_ONLY, account_copy, is_read_only, letter_case, login, server, target, unlogged,
};
use crate::{
    connect::{Session, admin_session, ident, literal},
    dialect::{Vendor, dialect},
};
use mainstay_drivers::{
    Result,
    engine::Node,
    migration::{MigrationPreflight, SourceDatabase},
};
use mainstay_engine_support::{
    migrating::{
        PREFLIGHT_TIMEOUT, disk_space_check, login_failure_check, preflight_with_checks,
        sanitize_server_message, source_timeout_check,
    },
    version_key,
};
use mainstay_model::{ActionKind, error::sanitize, migration::MigrationCheck, text::pluralize};

/// The values of the `on_server` parameter of [`Grants::missing_privileges`].
const ON_SERVER: bool = true;
const ON_DATABASE: bool = false;

const ACTION: &str = "checking the database";
const LIVE_CHECK: &str = "live replication";

/// Checks that the target is empty, and then checks the source. `source` is `None` if a dump is to
/// be loaded. A source that refuses or does not answer is a failed check, not an error.
pub(super) async fn check(
    node: &Node,
    source: Option<&SourceDatabase>,
) -> Result<MigrationPreflight> {
    let mut preflight = preflight_with_checks(vec![check_target(node, source).await?]);
    let Some(source) = source else { return Ok(preflight) };
    match tokio::time::timeout(PREFLIGHT_TIMEOUT, check_source(node, source, &mut preflight)).await
    {
        Ok(Err(e)) if e.code.is_about_source() => preflight.checks.push(login_failure_check(e)),
        Ok(result) => result?,
        Err(_) => preflight.checks.push(source_timeout_check()),
    }
    Ok(preflight)
}

/// Checks that the target is empty: the whole cluster, or the one database that `--into` names.
async fn check_target(node: &Node, source: Option<&SourceDatabase>) -> Result<MigrationCheck> {
    const NAME: &str = "target";
    let is_target = target::condition(node);
    let count_queries =
        [("TABLES", "TABLE"), ("ROUTINES", "ROUTINE"), ("EVENTS", "EVENT")].map(|(table, prefix)| {
            format!("(SELECT COUNT(*) FROM information_schema.{table} WHERE {prefix}_SCHEMA {is_target})")
        });
    let count_query = format!("SELECT {}", count_queries.join(" + "));
    let count: u64 =
        admin_session(node).await?.scalar(ACTION, &count_query).await?.parse().unwrap_or(1);
    let objects = pluralize(count, "object");
    let source_name = source.map_or("NAME".into(), |source| sanitize(&source.database));
    let Some(database) = &node.migration.database else {
        let fix = format!(
            "create a new cluster for the migration, or migrate into a further database (--into {source_name})"
        );
        return Ok(match count {
            0 => MigrationCheck::ok(NAME, "the cluster is empty"),
            _ => MigrationCheck::stop(NAME, format!("the cluster has {objects}"), &fix),
        });
    };
    let name = sanitize(database);
    Ok(if source.is_some_and(|source| source.database != *database) {
        let finding = format!(
            "the database {source_name} cannot become {name}, as views, stored code and the binary log contain its name"
        );
        let fix = format!(
            "keep the name {source_name} (--into {source_name}), or import a dump that was made without --databases"
        );
        MigrationCheck::stop(NAME, finding, &fix)
    } else if count > 0 {
        let finding = format!("the database {name} of the cluster has {objects}");
        MigrationCheck::stop(NAME, finding, "delete that database, or create a new cluster")
    } else {
        MigrationCheck::ok(NAME, format!("the database {name} is new or empty"))
    })
}

/// Checks what applications would find different in the cluster: settings, the case of names, and
/// accounts. `user` is the source's account, quoted.
async fn check_behaviour(
    node: &Node,
    source: &SourceDatabase,
    session: &mut Session,
    user: &str,
) -> Result<Vec<MigrationCheck>> {
    let mut cluster = admin_session(node).await?;
    let mut checks = server::setting_differences(node, session, &mut cluster).await?;
    checks.extend(letter_case::check(node, &source.database, session, &mut cluster).await?);
    if checks.is_empty() {
        checks.push(MigrationCheck::ok("settings", "those that change results are the same"));
    }
    let plan = account_copy::plan_for_source(node, source, session).await?;
    if node.migration.with_roles && !plan.knows_all_accounts {
        let fix = format!(
            "run: GRANT SELECT ON mysql.* TO {user}; or do not include roles (--with-roles)"
        );
        checks.push(MigrationCheck::stop("accounts", "the user cannot read the accounts", &fix));
    } else {
        checks.extend(plan.summary());
        checks.extend(plan.warnings);
    }
    Ok(checks)
}

/// Runs the checks that need the source, and adds their results to `preflight`.
async fn check_source(
    node: &Node,
    source: &SourceDatabase,
    preflight: &mut MigrationPreflight,
) -> Result<()> {
    let mut session = login::session(node, source).await?;
    session.run("opening the database", &format!("USE {}", ident(&source.database))).await?;
    preflight
        .checks
        .push(MigrationCheck::ok("login", format!("{} can log in", sanitize(&source.user))));
    let version = check_versions(
        &session.scalar(ACTION, "SELECT VERSION()").await?,
        dialect(node).vendor,
        &node.installed.version,
    );
    let is_compatible = version.fix.is_none();
    preflight.checks.push(version);
    if !is_compatible {
        return Ok(());
    }
    let from_tables = format!(
        "FROM information_schema.TABLES WHERE TABLE_SCHEMA = {}",
        literal(&source.database)
    );
    preflight.bytes = session
        .scalar(ACTION, &format!("SELECT SUM(DATA_LENGTH + INDEX_LENGTH) {from_tables}"))
        .await?
        .parse()
        .unwrap_or(0);
    preflight.tables = session
        .scalar(ACTION, &format!("SELECT COUNT(*) {from_tables} AND TABLE_TYPE <> 'VIEW'"))
        .await?
        .parse()
        .unwrap_or(0);
    // The cluster's binary log needs as much space as the data.
    preflight.checks.push(disk_space_check(
        preflight.bytes.saturating_mul(2),
        node.runtime.host_resources(&node.paths.root).await?.disk_free_bytes,
    ));
    let grants = Grants {
        lines: read_values(&mut session, "SHOW GRANTS").await?,
        database: source.database.clone(),
    };
    // The account is quoted for the `GRANT` statements that the checks suggest.
    let user = session.scalar(ACTION, "SELECT CURRENT_USER()").await?;
    let user = user.rsplit_once('@').map_or_else(
        || sanitize_server_message(&user),
        |(name, host)| sanitize_server_message(&format!("{}@{}", literal(name), literal(host))),
    );
    preflight.checks.push(check_privileges(node, &mut session, &grants, &user).await?);
    let was_read_only = is_read_only(node, source, &mut session).await?;
    if !dialect(node).has_read_only_databases {
        let finding = match was_read_only {
            true => {
                "the whole source server is read-only already, and stays so even if the migration fails, but root and this user can still write"
            }
            false => {
                "the whole source server becomes read-only, with its other databases, but root and this user can still write"
            }
        };
        let fix = "make sure that no application uses this account, root, or another one with READ_ONLY ADMIN";
        preflight.checks.push(MigrationCheck::warning("read-only", finding, fix));
    }
    if unlogged::is_replica(&mut session).await? {
        let fix = "stop the writes at its primary before the cutover, or migrate from the primary";
        preflight.checks.push(MigrationCheck::warning(
            "replica",
            "the source is a replica, and its primary will not become read-only",
            fix,
        ));
    }
    preflight.checks.extend(check_behaviour(node, source, &mut session, &user).await?);
    preflight.checks.extend(check_events(node, &mut session).await?);
    let versioned = read_values(
        &mut session,
        &format!("SELECT TABLE_NAME {from_tables} AND TABLE_TYPE = 'SYSTEM VERSIONED' LIMIT 5"),
    )
    .await?;
    if !versioned.is_empty() {
        let finding = format!(
            "the history of {} is not copied",
            sanitize_server_message(&versioned.join(", "))
        );
        preflight.checks.push(MigrationCheck::warning(
            "history",
            finding,
            "to keep it, load a dump made with --dump-history",
        ));
    }
    let unsupported_query = format!(
        "SELECT TABLE_NAME {from_tables} AND (ENGINE <> 'InnoDB' OR TABLE_TYPE = 'SYSTEM VERSIONED') LIMIT 5"
    );
    let unsupported_tables = read_values(&mut session, &unsupported_query).await?;
    let live = check_live(node, &mut session, &grants, &user, &unsupported_tables).await?;
    preflight.supports_live = live.fix.is_none();
    preflight.checks.push(live);
    preflight.source_state = was_read_only.then(|| WAS_READ_ONLY.into());
    Ok(())
}

/// Returns all values that a query selects.
async fn read_values(session: &mut Session, query: &str) -> Result<Vec<String>> {
    Ok(session.rows(ACTION, query).await?.into_iter().flatten().flatten().collect())
}

/// Checks that the source has the cluster's vendor, is not too old, and is not of a newer release
/// series than the cluster. `source` is its `VERSION()`, and `target` is the cluster's version.
fn check_versions(source: &str, vendor: Vendor, target: &str) -> MigrationCheck {
    let number = source.split('-').next().unwrap_or_default();
    let finding = format!(
        "{} {} to {target}",
        if source.contains("MariaDB") { "MariaDB" } else { "MySQL" },
        sanitize(number)
    );
    let series = |version: &str| version_key(version).into_iter().take(2).collect::<Vec<_>>();
    let source_vendor = if source.contains("MariaDB") { Vendor::MariaDb } else { Vendor::MySql };
    let oldest_series = if vendor == Vendor::MySql { vec![8, 0] } else { vec![10, 5] };
    if source_vendor != vendor {
        MigrationCheck::stop(
            "version",
            finding,
            "the cluster has another engine; create one with the same, or load a dump with --file",
        )
    } else if series(number) < oldest_series {
        MigrationCheck::stop(
            "version",
            finding,
            "the source is too old to be followed; load a dump with --file",
        )
    } else if series(number) > series(target) {
        MigrationCheck::stop(
            "version",
            finding,
            "the cluster is older than the source; create a cluster with a newer version",
        )
    } else {
        MigrationCheck::ok("version", finding)
    }
}

/// The result of `SHOW GRANTS`.
struct Grants {
    lines: Vec<String>,
    database: String,
}

impl Grants {
    /// Returns those `privileges` that the user lacks. With `on_server`, only global grants count;
    /// otherwise grants on the database count too.
    fn missing_privileges(
        &self,
        privileges: &[&'static str],
        on_server: bool,
    ) -> Vec<&'static str> {
        // A line looks like ``GRANT SELECT, INSERT ON `shop`.* TO …``. Any other line gives `None`.
        let grants_privilege = |line: &str, privilege: &str| {
            let (granted_list, rest) = line.strip_prefix("GRANT ")?.split_once(" ON ")?;
            let scope = rest.split_once(".* TO ")?.0;
            let name = scope.trim_matches('`').replace("``", "`").replace('\\', "");
            let covers = name == self.database
                || name.strip_suffix('%').is_some_and(|start| self.database.starts_with(start));
            let is_given = granted_list
                .split(',')
                .any(|granted| [privilege, "ALL PRIVILEGES"].contains(&granted.trim()));
            Some(is_given && (scope == "*" || covers && !on_server))
        };
        privileges
            .iter()
            .copied()
            .filter(|privilege| {
                !self.lines.iter().any(|line| grants_privilege(line, privilege) == Some(true))
            })
            .collect()
    }
}

/// Checks the user's privileges. Without some of them, the dump tool silently leaves objects out.
async fn check_privileges(
    node: &Node,
    session: &mut Session,
    grants: &Grants,
    user: &str,
) -> Result<MigrationCheck> {
    let mut on_database = grants
        .missing_privileges(&["SELECT", "SHOW VIEW", "TRIGGER", "EVENT", "EXECUTE"], ON_DATABASE);
    let mut on_server = vec![];
    let mut on_routines = vec![];
    // Without `EXECUTE`, not even the names of routines are visible.
    let hidden = "SELECT COUNT(*) FROM information_schema.ROUTINES WHERE ROUTINE_SCHEMA = DATABASE() AND ROUTINE_DEFINITION IS NULL";
    if on_database.contains(&"EXECUTE") || session.scalar(ACTION, hidden).await? != "0" {
        if dialect(node).vendor == Vendor::MySql {
            on_server.push("SHOW_ROUTINE")
        } else {
            on_routines.push("SELECT")
        }
    }
    if dialect(node).has_read_only_databases {
        on_database.extend(grants.missing_privileges(&["ALTER"], ON_DATABASE));
    } else if session.run(ACTION, "SET GLOBAL read_only = @@GLOBAL.read_only").await.is_err() {
        on_server.push("READ_ONLY ADMIN");
    }
    let scopes = [
        (on_database, sanitize_server_message(&ident(&grants.database)) + ".*"),
        (on_routines, "mysql.proc".into()),
        (on_server, "*.*".into()),
    ];
    let needed = scopes.iter().filter(|(privileges, _)| !privileges.is_empty());
    let fix: Vec<_> = needed
        .map(|(privileges, scope)| format!("GRANT {} ON {scope} TO {user};", privileges.join(", ")))
        .collect();
    Ok(match fix.is_empty() {
        true => MigrationCheck::ok("privileges", "the user can read everything and stop writes"),
        false => MigrationCheck::stop(
            "privileges",
            "the user cannot read everything or stop writes",
            &format!("run: {}", fix.join(" ")),
        ),
    })
}

/// Checks whether a live migration is possible. `unsupported_tables` are those that a snapshot does
/// not cover, or whose history it lacks.
async fn check_live(
    node: &Node,
    session: &mut Session,
    grants: &Grants,
    user: &str,
    unsupported_tables: &[String],
) -> Result<MigrationCheck> {
    // Each obstacle is a finding and its fix.
    let mut obstacles: Vec<(String, String)> = vec![];
    if node.plan.peers.is_some() {
        obstacles.push((
            "a multi-primary cluster cannot follow a source".into(),
            "create a cluster with one primary".into(),
        ));
    }
    let log = session.scalar(ACTION, "SELECT IF(@@log_bin, CONCAT(@@GLOBAL.binlog_format, ' ', @@GLOBAL.binlog_row_image), 'off')").await?;
    if log != "ROW FULL" {
        obstacles.push((
            format!("the binary log is {}", sanitize(&log)),
            "set log_bin, binlog_format = ROW and binlog_row_image = FULL".into(),
        ));
    }
    let lacking = grants.missing_privileges(dialect(node).binlog_read_privileges, ON_SERVER);
    if !lacking.is_empty() {
        obstacles.push((
            "the user cannot read the binary log".into(),
            format!("run: GRANT {} ON *.* TO {user}", lacking.join(", ")),
        ));
    } else if log != "off" {
        obstacles.extend(unlogged::obstacles(session, &grants.database).await?);
    }
    if !unsupported_tables.is_empty() {
        obstacles.push((
            format!(
                "these are not plain InnoDB tables: {}",
                sanitize_server_message(&unsupported_tables.join(", "))
            ),
            "convert them with ALTER TABLE".into(),
        ));
    }
    let (findings, fixes): (Vec<_>, Vec<_>) = obstacles.into_iter().unzip();
    Ok(match findings.is_empty() {
        true => MigrationCheck::ok(LIVE_CHECK, "applications can keep writing during the copy"),
        false => MigrationCheck::warning(
            LIVE_CHECK,
            findings.join("; "),
            &format!("{}; or copy once with writes stopped", fixes.join("; ")),
        ),
    })
}

/// Returns warnings about the scheduled events that run at the source.
async fn check_events(node: &Node, session: &mut Session) -> Result<Vec<MigrationCheck>> {
    let running = "SELECT COUNT(*) FROM information_schema.EVENTS
        WHERE EVENT_SCHEMA = DATABASE() AND STATUS = 'ENABLED' AND @@event_scheduler = 'ON'";
    if session.scalar(ACTION, running).await? == "0" {
        return Ok(vec![]);
    }
    let (finding, fix) = match dialect(node).has_read_only_databases {
        true => (
            "the source stops running all events, also of other databases, when one of a read-only database is due",
            "after the migration, or after cancelling it, set event_scheduler to OFF and ON at the source",
        ),
        false => (
            "events that an administrator defined keep writing to the read-only source, and can make the migration fail",
            "before writes are stopped, run at the source: SET GLOBAL event_scheduler = OFF",
        ),
    };
    let mut checks = vec![MigrationCheck::warning("events at the source", finding, fix)];
    if admin_session(node).await?.scalar(ACTION, "SELECT @@event_scheduler").await? != "ON" {
        let settings = ActionKind::ChangeSettings.on(&node.plan.cluster_name);
        let fix = format!("run: {}", settings.with_args("--set event_scheduler=on").command);
        checks.push(MigrationCheck::warning(
            "events in the cluster",
            "the cluster does not run scheduled events",
            &fix,
        ));
    }
    Ok(checks)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_same_engine_in_no_newer_version_is_a_source() {
        for (source, vendor, target, is_compatible) in [
            ("10.11.6-MariaDB-0+deb12u1-log", Vendor::MariaDb, "11.8.9", true),
            ("11.8.20-MariaDB", Vendor::MariaDb, "11.8.9", true),
            ("11.8.2-MariaDB", Vendor::MariaDb, "10.11.9", false),
            ("10.3.2-MariaDB", Vendor::MariaDb, "10.11.9", false),
            ("8.0.36-28", Vendor::MySql, "9.7.4", true),
            ("5.7.44-log", Vendor::MySql, "9.7.4", false),
            ("8.0.36", Vendor::MariaDb, "11.8.9", false),
            ("10.11.6-MariaDB", Vendor::MySql, "26.1.0", false),
        ] {
            assert_eq!(
                check_versions(source, vendor, target).fix.is_none(),
                is_compatible,
                "{source}"
            );
        }
    }

    #[test]
    fn rights_count_where_they_were_given() {
        let lines = [
            "GRANT RELOAD, SHOW VIEW ON *.* TO `a`@`%`",
            "GRANT SELECT ON `my\\_shop`.* TO `a`@`%`",
            "GRANT EVENT ON `my%`.* TO `a`@`%`",
        ];
        let more = [
            "GRANT ALL PRIVILEGES ON `other`.* TO `a`@`%`",
            "GRANT TRIGGER ON `my_shop`.`t` TO `a`@`%`",
            "GRANT `r`@`%` TO `a`@`%`",
        ];
        let grants = Grants {
            lines: lines.iter().chain(&more).map(ToString::to_string).collect(),
            database: "my_shop".into(),
        };
        assert_eq!(
            grants.missing_privileges(&["SELECT", "SHOW VIEW", "EVENT", "TRIGGER", "ALTER"], false),
            ["TRIGGER", "ALTER"]
        );
        assert_eq!(grants.missing_privileges(&["RELOAD", "SELECT"], true), ["SELECT"]);
    }
}
