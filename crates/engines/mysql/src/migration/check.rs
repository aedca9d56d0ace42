//! Preflight checks for a migration. Each check that finds a problem says how to fix it.

use super::{USERS, WAS_READ_ONLY, is_read_only, login, unlogged};
use crate::{
    connect::{Session, admin, ident, literal},
    dialect::{Vendor, dialect},
};
use mainstay_drivers::{
    Result,
    engine::Node,
    migration::{MigrationPreflight, SourceDatabase},
};
use mainstay_engine_support::{
    migrating::{WITHIN, no_login, only, room, said, silent},
    version_key,
};
use mainstay_model::{error::sanitize, migration::MigrationCheck, text::pluralize};

const DOING: &str = "checking the database";
const LIVE: &str = "live replication";

pub(super) async fn check(
    node: &Node,
    source: Option<&SourceDatabase>,
) -> Result<MigrationPreflight> {
    let objects =
        [("TABLES", "TABLE"), ("ROUTINES", "ROUTINE"), ("EVENTS", "EVENT")].map(|(all, of)| {
            format!("(SELECT COUNT(*) FROM information_schema.{all} WHERE {of}_SCHEMA {USERS})")
        });
    let objects: u64 = admin(node)
        .await?
        .one(DOING, &format!("SELECT {}", objects.join(" + ")))
        .await?
        .parse()
        .unwrap_or(1);
    let mut survey = only(vec![match objects {
        0 => MigrationCheck::ok("target", "the cluster is empty"),
        n => MigrationCheck::stop(
            "target",
            format!("the cluster has {}", pluralize(n, "object")),
            "create a new cluster for the migration",
        ),
    }]);
    let Some(source) = source else { return Ok(survey) };
    match tokio::time::timeout(WITHIN, ask(node, source, &mut survey)).await {
        Ok(Err(e)) if e.code.is_about_source() => survey.checks.push(no_login(e)),
        Ok(asked) => asked?,
        Err(_) => survey.checks.push(silent()),
    }
    Ok(survey)
}

/// Runs the checks that need the source, and adds their results to `preflight`.
async fn ask(node: &Node, source: &SourceDatabase, survey: &mut MigrationPreflight) -> Result<()> {
    let mut from = login::session(node, source).await?;
    from.run("opening the database", &format!("USE {}", ident(&source.database))).await?;
    survey
        .checks
        .push(MigrationCheck::ok("login", format!("{} can log in", sanitize(&source.user))));
    let version = versions(
        &from.one(DOING, "SELECT VERSION()").await?,
        dialect(node).vendor,
        &node.installed.version,
    );
    let fits = version.fix.is_none();
    survey.checks.push(version);
    if !fits {
        return Ok(());
    }
    let of = format!(
        "FROM information_schema.TABLES WHERE TABLE_SCHEMA = {}",
        literal(&source.database)
    );
    survey.bytes = from
        .one(DOING, &format!("SELECT SUM(DATA_LENGTH + INDEX_LENGTH) {of}"))
        .await?
        .parse()
        .unwrap_or(0);
    survey.tables = from
        .one(DOING, &format!("SELECT COUNT(*) {of} AND TABLE_TYPE <> 'VIEW'"))
        .await?
        .parse()
        .unwrap_or(0);
    // The cluster's binary log needs as much space as the data.
    survey.checks.push(room(
        survey.bytes.saturating_mul(2),
        node.runtime.host_resources(&node.paths.root).await?.disk_free_bytes,
    ));
    let grants =
        Grants { lines: names(&mut from, "SHOW GRANTS").await?, database: source.database.clone() };
    let user = from.one(DOING, "SELECT CURRENT_USER()").await?;
    let user = user.rsplit_once('@').map_or_else(
        || said(&user),
        |(name, host)| said(&format!("{}@{}", literal(name), literal(host))),
    );
    survey.checks.push(privileges(node, &mut from, &grants, &user).await?);
    if !dialect(node).has_read_only_databases {
        let found = "the whole source server becomes read-only, with its other databases, but root and this user can still write";
        let fix = "make sure that no application uses this account, root, or another one with READ_ONLY ADMIN";
        survey.checks.push(MigrationCheck::warning("read-only", found, fix));
    }
    if unlogged::is_replica(&mut from).await? {
        let fix = "stop the writes at its primary before the cutover, or migrate from the primary";
        survey.checks.push(MigrationCheck::warning(
            "replica",
            "the source is a replica, and its primary will not become read-only",
            fix,
        ));
    }
    survey.checks.extend(events(node, &mut from).await?);
    let versioned = names(
        &mut from,
        &format!("SELECT TABLE_NAME {of} AND TABLE_TYPE = 'SYSTEM VERSIONED' LIMIT 5"),
    )
    .await?;
    if !versioned.is_empty() {
        let found = format!("the history of {} is not copied", said(&versioned.join(", ")));
        survey.checks.push(MigrationCheck::warning(
            "history",
            found,
            "to keep it, load a dump made with --dump-history",
        ));
    }
    let others = format!(
        "SELECT TABLE_NAME {of} AND (ENGINE <> 'InnoDB' OR TABLE_TYPE = 'SYSTEM VERSIONED') LIMIT 5"
    );
    let others = names(&mut from, &others).await?;
    let live = live(node, &mut from, &grants, &user, &others).await?;
    survey.supports_live = live.fix.is_none();
    survey.checks.push(live);
    survey.source_state =
        is_read_only(node, source, &mut from).await?.then(|| WAS_READ_ONLY.into());
    Ok(())
}

/// Returns all values that a query selects.
async fn names(from: &mut Session, question: &str) -> Result<Vec<String>> {
    Ok(from.rows(DOING, question).await?.into_iter().flatten().flatten().collect())
}

fn versions(source: &str, vendor: Vendor, target: &str) -> MigrationCheck {
    let number = source.split('-').next().unwrap_or_default();
    let found = format!(
        "{} {} to {target}",
        if source.contains("MariaDB") { "MariaDB" } else { "MySQL" },
        sanitize(number)
    );
    let series = |version: &str| version_key(version).into_iter().take(2).collect::<Vec<_>>();
    if source.contains("MariaDB") == (vendor == Vendor::MySql) {
        MigrationCheck::stop(
            "version",
            found,
            "the cluster has another engine; create one with the same, or load a dump with --file",
        )
    } else if series(number) < if vendor == Vendor::MySql { vec![8, 0] } else { vec![10, 5] } {
        MigrationCheck::stop(
            "version",
            found,
            "the source is too old to be followed; load a dump with --file",
        )
    } else if series(number) > series(target) {
        MigrationCheck::stop(
            "version",
            found,
            "the cluster is older than the source; create a cluster with a newer version",
        )
    } else {
        MigrationCheck::ok("version", found)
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
    fn lacking(&self, rights: &[&'static str], on_server: bool) -> Vec<&'static str> {
        let gives = |line: &str, right: &str| {
            let (given, rest) = line.strip_prefix("GRANT ")?.split_once(" ON ")?;
            let place = rest.split_once(".* TO ")?.0;
            let name = place.trim_matches('`').replace("``", "`").replace('\\', "");
            let covers = name == self.database
                || name.strip_suffix('%').is_some_and(|start| self.database.starts_with(start));
            let is_given =
                given.split(',').any(|one| [right, "ALL PRIVILEGES"].contains(&one.trim()));
            Some(is_given && (place == "*" || covers && !on_server))
        };
        rights
            .iter()
            .copied()
            .filter(|right| !self.lines.iter().any(|line| gives(line, right) == Some(true)))
            .collect()
    }
}

/// Checks the user's privileges. Without some of them, the dump tool silently leaves objects out.
async fn privileges(
    node: &Node,
    from: &mut Session,
    grants: &Grants,
    user: &str,
) -> Result<MigrationCheck> {
    let mut on_database =
        grants.lacking(&["SELECT", "SHOW VIEW", "TRIGGER", "EVENT", "EXECUTE"], false);
    let mut on_server = vec![];
    let mut on_routines = vec![];
    // Without `EXECUTE`, not even the names of routines are visible.
    let hidden = "SELECT COUNT(*) FROM information_schema.ROUTINES WHERE ROUTINE_SCHEMA = DATABASE() AND ROUTINE_DEFINITION IS NULL";
    if on_database.contains(&"EXECUTE") || from.one(DOING, hidden).await? != "0" {
        if dialect(node).vendor == Vendor::MySql {
            on_server.push("SHOW_ROUTINE")
        } else {
            on_routines.push("SELECT")
        }
    }
    if dialect(node).has_read_only_databases {
        on_database.extend(grants.lacking(&["ALTER"], false));
    } else if from.run(DOING, "SET GLOBAL read_only = @@GLOBAL.read_only").await.is_err() {
        on_server.push("READ_ONLY ADMIN");
    }
    let places = [
        (on_database, said(&ident(&grants.database)) + ".*"),
        (on_routines, "mysql.proc".into()),
        (on_server, "*.*".into()),
    ];
    let needed = places.iter().filter(|(rights, _)| !rights.is_empty());
    let fix: Vec<_> = needed
        .map(|(rights, on)| format!("GRANT {} ON {on} TO {user};", rights.join(", ")))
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
async fn live(
    node: &Node,
    from: &mut Session,
    grants: &Grants,
    user: &str,
    others: &[String],
) -> Result<MigrationCheck> {
    let mut obstacles: Vec<(String, String)> = vec![];
    if node.plan.peers.is_some() {
        obstacles.push((
            "a multi-primary cluster cannot follow a source".into(),
            "create a cluster with one primary".into(),
        ));
    }
    let log = from.one(DOING, "SELECT IF(@@log_bin, CONCAT(@@GLOBAL.binlog_format, ' ', @@GLOBAL.binlog_row_image), 'off')").await?;
    if log != "ROW FULL" {
        obstacles.push((
            format!("the binary log is {}", sanitize(&log)),
            "set log_bin, binlog_format = ROW and binlog_row_image = FULL".into(),
        ));
    }
    let lacking = grants.lacking(dialect(node).to_read_log, true);
    if !lacking.is_empty() {
        obstacles.push((
            "the user cannot read the binary log".into(),
            format!("run: GRANT {} ON *.* TO {user}", lacking.join(", ")),
        ));
    } else if log != "off" {
        obstacles.extend(unlogged::obstacles(from, &grants.database).await?);
    }
    if !others.is_empty() {
        obstacles.push((
            format!("these are not plain InnoDB tables: {}", said(&others.join(", "))),
            "convert them with ALTER TABLE".into(),
        ));
    }
    let (found, fixes): (Vec<_>, Vec<_>) = obstacles.into_iter().unzip();
    Ok(match found.is_empty() {
        true => MigrationCheck::ok(LIVE, "applications can keep writing during the copy"),
        false => MigrationCheck::warning(
            LIVE,
            found.join("; "),
            &format!("{}; or copy once with writes stopped", fixes.join("; ")),
        ),
    })
}

/// Returns warnings about the scheduled events that run at the source.
async fn events(node: &Node, from: &mut Session) -> Result<Vec<MigrationCheck>> {
    let running = "SELECT COUNT(*) FROM information_schema.EVENTS
        WHERE EVENT_SCHEMA = DATABASE() AND STATUS = 'ENABLED' AND @@event_scheduler = 'ON'";
    if from.one(DOING, running).await? == "0" {
        return Ok(vec![]);
    }
    let (found, fix) = match dialect(node).has_read_only_databases {
        true => (
            "the source stops running all events, also of other databases, when one of a read-only database is due",
            "after the migration, or after cancelling it, set event_scheduler to OFF and ON at the source",
        ),
        false => (
            "events that an administrator defined keep writing to the read-only source, and can make the migration fail",
            "before writes are stopped, run at the source: SET GLOBAL event_scheduler = OFF",
        ),
    };
    let mut checks = vec![MigrationCheck::warning("events at the source", found, fix)];
    if admin(node).await?.one(DOING, "SELECT @@event_scheduler").await? != "ON" {
        let fix = format!(
            "run: mainstay cluster settings {} --set event_scheduler=on",
            node.plan.cluster_name
        );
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
        for (source, vendor, target, fits) in [
            ("10.11.6-MariaDB-0+deb12u1-log", Vendor::MariaDb, "11.8.9", true),
            ("11.8.20-MariaDB", Vendor::MariaDb, "11.8.9", true),
            ("11.8.2-MariaDB", Vendor::MariaDb, "10.11.9", false),
            ("10.3.2-MariaDB", Vendor::MariaDb, "10.11.9", false),
            ("8.0.36-28", Vendor::MySql, "9.7.4", true),
            ("5.7.44-log", Vendor::MySql, "9.7.4", false),
            ("8.0.36", Vendor::MariaDb, "11.8.9", false),
            ("10.11.6-MariaDB", Vendor::MySql, "26.1.0", false),
        ] {
            assert_eq!(versions(source, vendor, target).fix.is_none(), fits, "{source}");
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
            grants.lacking(&["SELECT", "SHOW VIEW", "EVENT", "TRIGGER", "ALTER"], false),
            ["TRIGGER", "ALTER"]
        );
        assert_eq!(grants.lacking(&["RELOAD", "SELECT"], true), ["SELECT"]);
    }
}
