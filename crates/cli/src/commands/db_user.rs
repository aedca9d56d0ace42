//! `mainstay database …`, `mainstay db-user …` and `mainstay cluster slots`

use crate::{
    args::db_user::{
        Create, DatabaseArgs, DatabaseVerb, DbUserArgs, DeleteDatabase, Rotate, Set, Slots,
        UserVerb,
    },
    exit::Outcome,
    input,
    output::{Row, bytes, local_time, note, or_dash, variant_name, yes_no},
    session::Session,
};
use mainstay_api_types::{
    Confirm, CreateDatabase, CreateDbUser, Database, DbUser, Operation, PatchDbUser,
    ReplicationSlot, RotateDbUser, output::DbUserSet, request::Request, routes,
};
use mainstay_model::{
    Time,
    amount::{format_duration, parse_duration},
    text::shell_quote,
};

/// Runs the verb, and then lists the databases of its cluster.
pub(crate) async fn run_database(session: &Session, verb: DatabaseVerb) -> Outcome<()> {
    let cluster = match verb {
        DatabaseVerb::List(args) => args.cluster,
        DatabaseVerb::Create(DatabaseArgs { cluster, database }) => {
            let body = CreateDatabase { name: database };
            session.perform(routes::create_database(&cluster, &body)).await?;
            cluster
        }
        DatabaseVerb::Delete(DeleteDatabase {
            target: DatabaseArgs { cluster, database },
            skip_backup,
        }) => {
            let body =
                mainstay_api_types::DeleteDatabase { confirm: Some(database.clone()), skip_backup };
            let request = routes::delete_database(&cluster, &database, &body);
            session.confirm_with_warnings(&request, &database).await?;
            let result = session.perform_for_result(request).await?;
            note(match (result.backup, result.until) {
                (Some(backup), Some(until)) => format!(
                    "database {database} deleted after backup {backup}; to bring it back: mainstay restore extract --until {} --database {} --to {cluster}",
                    until.format_for_flag(),
                    shell_quote(&database)
                ),
                (Some(backup), None) if session.common.allow_data_loss => format!(
                    "database {database} deleted; backup {backup} has it, except the data whose loss you allowed"
                ),
                (Some(backup), None) => format!(
                    "database {database} deleted; backup {backup} still has it: see `mainstay restore extract --help`"
                ),
                (None, _) => format!("database {database} deleted without a backup"),
            });
            cluster
        }
    };
    session.list_and_show(routes::list_databases(&cluster)).await
}

pub(crate) async fn run_user(session: &Session, verb: UserVerb) -> Outcome<()> {
    match verb {
        UserVerb::Create(args) => create(session, args).await,
        UserVerb::Set(args) => set(session, args).await,
        UserVerb::List(args) => list(session, &args.cluster).await,
        UserVerb::Credentials(target) => credentials(session, &target).await,
        UserVerb::Rotate(args) => rotate(session, args).await,
        UserVerb::EndOverlap(target) => change(session, routes::end_db_user_overlap, &target).await,
        UserVerb::Disable(target) => change(session, routes::disable_db_user, &target).await,
        UserVerb::Enable(target) => change(session, routes::enable_db_user, &target).await,
        UserVerb::Delete(target) => {
            let request = routes::delete_db_user(
                &target.cluster,
                &target.user,
                &Confirm { confirm: Some(target.user.clone()) },
            );
            session.confirm_with_warnings(&request, &target.user).await?;
            session.perform(request).await?;
            note(format!("user {} deleted", target.user));
            list(session, &target.cluster).await
        }
    }
}

async fn list(session: &Session, cluster: &str) -> Outcome<()> {
    session.list_and_show(routes::list_db_users(cluster)).await
}

/// Runs an operation on a user, and then lists the users of its cluster.
async fn change(
    session: &Session,
    route: fn(&str, &str) -> Request<Operation, DbUserSet>,
    target: &DbUserArgs,
) -> Outcome<()> {
    session.perform(route(&target.cluster, &target.user)).await?;
    list(session, &target.cluster).await
}

async fn credentials(session: &Session, target: &DbUserArgs) -> Outcome<()> {
    super::access::show_credentials(
        session,
        &session.get(routes::show_db_user_credentials(&target.cluster, &target.user)).await?,
    )
}

async fn create(
    session: &Session,
    Create { target, access, binary_log, databases, keys, limits, expires, restart }: Create,
) -> Outcome<()> {
    let body = CreateDbUser {
        name: target.user.clone(),
        access,
        databases,
        keys: split_at_spaces(&keys),
        connection_limit: limits.connection_limit,
        statement_timeout_ms: limits.statement_timeout,
        binary_log: binary_log.then_some(true),
        expires: expiry_for_api(expires)?,
        accept_vulnerabilities: limits.accept_vulnerabilities,
    };
    let result = session.perform_for_result(routes::create_db_user(&target.cluster, &body)).await?;
    let needs_restart = result.restart_needed;
    if needs_restart && restart {
        session.perform(routes::restart_cluster(&target.cluster)).await?;
    }
    credentials(session, &target).await?;
    if needs_restart && !restart {
        note(format!(
            "replication works only after a restart: mainstay cluster restart {}",
            target.cluster
        ));
    }
    Ok(())
}

async fn set(session: &Session, args: Set) -> Outcome<()> {
    // `None` leaves a field unchanged. An empty list of databases or keys means all of them.
    let body = PatchDbUser {
        access: args.access,
        databases: (args.all_databases || !args.databases.is_empty()).then_some(args.databases),
        keys: (args.all_keys || !args.keys.is_empty()).then(|| split_at_spaces(&args.keys)),
        connection_limit: args.limits.connection_limit,
        statement_timeout_ms: args.limits.statement_timeout,
        binary_log: (args.binary_log || args.no_binary_log).then_some(args.binary_log),
        expires: expiry_for_api(args.expires)?,
        accept_vulnerabilities: args.limits.accept_vulnerabilities,
    };
    let cluster = &args.target.cluster;
    let request = routes::set_db_user(cluster, &args.target.user, &body);
    session.print_warnings(&request).await?;
    let result = session.perform_for_result(request).await?;
    if result.restart_needed && args.restart {
        session.perform(routes::restart_cluster(cluster)).await?;
    } else if result.restart_needed {
        note(format!("replication works only after a restart: mainstay cluster restart {cluster}"));
    }
    list(session, cluster).await
}

/// Converts a time of `--expires`, which may be in this machine's zone. The server reads a duration
/// and `never` by itself.
fn expiry_for_api(expires: Option<String>) -> Outcome<Option<String>> {
    let has_unit = |text: &str| text.ends_with(char::is_alphabetic);
    let is_duration = |text: &str| has_unit(text) && parse_duration(text).is_some();
    if expires.as_deref().is_some_and(|text| text == "never" || is_duration(text)) {
        return Ok(expires);
    }
    input::parse_time("--expires", expires)
}

async fn rotate(session: &Session, Rotate { target, overlap }: Rotate) -> Outcome<()> {
    let request = routes::rotate_db_user(
        &target.cluster,
        &target.user,
        &RotateDbUser { overlap_seconds: overlap },
    );
    if overlap.is_some() {
        session.print_warnings(&request).await?;
    }
    session.perform(request).await?;
    credentials(session, &target).await?;
    if let Some(seconds) = overlap {
        let time = format_duration(u64::from(seconds) * 1000);
        note(format!(
            "the old password works for {time}; `mainstay db-user end-overlap` ends it earlier"
        ));
    }
    Ok(())
}

pub(crate) async fn run_slots(session: &Session, args: Slots) -> Outcome<()> {
    if let Some(slot) = args.delete {
        let request =
            routes::delete_slot(&args.cluster, &slot, &Confirm { confirm: Some(slot.clone()) });
        session.confirm(&request, &slot).await?;
        session.send_or_plan(request, &format!("delete the replication slot {slot}")).await?;
    }
    session.list_and_show(routes::list_slots(&args.cluster)).await
}

impl Row for Database {
    const EMPTY_MESSAGE: &'static str = "no databases";
    const HEADER: &'static [&'static str] = &["database", "size", "default"];
    fn cells(&self) -> Vec<String> {
        vec![self.name.clone(), or_dash(self.size_bytes, bytes), yes_no(self.default)]
    }
}

impl Row for DbUser {
    const EMPTY_MESSAGE: &'static str =
        "no users besides the cluster's own; create one with `mainstay db-user create`";
    const HEADER: &'static [&'static str] =
        &["user", "access", "limited to", "status", "last login", "created", "notes"];
    fn cells(&self) -> Vec<String> {
        let limits = Some([self.databases.as_slice(), &self.keys].concat().join(", "))
            .filter(|limits| !limits.is_empty());
        let now = Time::from(jiff::Timestamp::now());
        let status = match (self.expires_at.is_some_and(|at| at <= now), self.disabled) {
            (true, true) => "expired",
            (true, false) => "expired, not disabled yet",
            (false, true) => "disabled",
            (false, false) => "enabled",
        };
        let notes = or_dash(user_notes(self, now), String::from);
        vec![
            self.name.clone(),
            if self.keeps_grants { "imported".into() } else { variant_name(&self.access) },
            or_dash(limits, String::from),
            status.into(),
            last_login(self),
            local_time(self.created_at),
            notes,
        ]
    }
}

fn last_login(user: &DbUser) -> String {
    match (user.last_login_at.zip(user.last_login_address.as_ref()), user.last_login_certain) {
        (Some((at, address)), true) => format!("{} from {address}", local_time(at)),
        (Some((at, address)), false) => format!("{} from {address}, or later", local_time(at)),
        (None, true) => "none recorded".into(),
        (None, false) => "unknown".into(),
    }
}

/// Describes the user's expiry, login name, old password and limits, if it has any.
fn user_notes(user: &DbUser, now: Time) -> Option<String> {
    let old_password = |until: Time| match until > now {
        true => format!("old password until {}", local_time(until)),
        false => format!("old password not removed yet (due {})", local_time(until)),
    };
    let notes = [
        user.expires_at.map(|at| format!("valid until {}", local_time(at))),
        user.keeps_grants.then(|| "keeps the grants of its source".to_string()),
        user.binary_log.then(|| "reads the binary log".to_string()),
        user.login.as_ref().map(|login| format!("logs in as {login}")),
        user.old_password_until.map(old_password),
        user.connection_limit.map(|limit| format!("connection limit {limit}")),
        user.statement_timeout_ms
            .filter(|ms| *ms > 0)
            .map(|ms| format!("statement timeout {}", format_duration(ms.into()))),
    ];
    Some(Vec::from_iter(notes.into_iter().flatten()).join("; ")).filter(|notes| !notes.is_empty())
}

impl Row for ReplicationSlot {
    const EMPTY_MESSAGE: &'static str = "no replication slots";
    const HEADER: &'static [&'static str] =
        &["slot", "database", "status", "wal held back", "limit", "follows a promotion"];
    fn cells(&self) -> Vec<String> {
        let status = if self.lost {
            "lost"
        } else if self.active {
            "connected"
        } else {
            "no consumer"
        };
        let retained = or_dash(self.retained_bytes, bytes);
        let limit = or_dash(self.limit_bytes, bytes);
        vec![
            self.name.clone(),
            self.database.clone(),
            status.into(),
            retained,
            limit,
            yes_no(self.failover),
        ]
    }
}

/// Splits the entries at spaces, as lists are also typed as `a, b` or `a b`. An empty entry stays
/// so that the server refuses it; without it, the user might have no limit.
fn split_at_spaces(entries: &[String]) -> Vec<String> {
    let mut patterns = vec![];
    for entry in entries {
        if entry.trim().is_empty() {
            patterns.push(String::new());
        }
        patterns.extend(entry.split_whitespace().map(String::from));
    }
    patterns
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spaces_separate_patterns_and_an_empty_one_stays() {
        let entries = ["/a/", " /b/ /c/", " "].map(String::from);
        assert_eq!(split_at_spaces(&entries), ["/a/", "/b/", "/c/", ""]);
    }
}
