//! `mainstay database …`, `mainstay db-user …` and `mainstay cluster slots`

use crate::{
    args::db_user::{
        Create, DatabaseArgs, DatabaseVerb, DbUserArgs, DeleteDatabase, Rotate, Set, Slots,
        UserVerb,
    },
    exit::{Exit, Outcome},
    output::{Row, bytes, local, note, or_dash, yes_no},
    session::Session,
};
use mainstay_api_types::{
    Confirm, CreateDatabase, CreateDbUser, Database, DbUser, PatchDbUser, ReplicationSlot,
    RotateDbUser, routes,
};
use mainstay_model::{Time, amount::format_duration};

pub(crate) async fn database(s: &Session, verb: DatabaseVerb) -> Outcome {
    let shown = match verb {
        DatabaseVerb::List(of) => of.cluster,
        DatabaseVerb::Create(DatabaseArgs { cluster, database }) => {
            let Some(_) = s
                .perform(routes::create_database(&cluster, &CreateDatabase { name: database }))
                .await?
            else {
                return Ok(Exit::Done);
            };
            cluster
        }
        DatabaseVerb::Delete(DeleteDatabase {
            target: DatabaseArgs { cluster, database },
            skip_backup,
        }) => {
            let body =
                mainstay_api_types::DeleteDatabase { confirm: Some(database.clone()), skip_backup };
            let ask = routes::delete_database(&cluster, &database, &body);
            s.confirm_warned(&ask, &database).await?;
            let Some(done) = s.result(ask).await? else { return Ok(Exit::Done) };
            note(match done.backup {
                Some(backup) => format!(
                    "database {database} deleted; backup {backup} still has it: see `mainstay restore extract --help`"
                ),
                None => format!("database {database} deleted without a backup"),
            });
            cluster
        }
    };
    s.show(&s.list(routes::list_databases(&shown)).await?).map(|()| Exit::Done)
}

pub(crate) async fn user(s: &Session, verb: UserVerb) -> Outcome {
    match verb {
        UserVerb::Create(a) => create(s, a).await?,
        UserVerb::Set(a) => set(s, a).await?,
        UserVerb::List(of) => list(s, &of.cluster).await?,
        UserVerb::Credentials(target) => credentials(s, &target).await?,
        UserVerb::Rotate(a) => rotate(s, a).await?,
        UserVerb::EndOverlap(target)
            if s.perform(routes::end_db_user_overlap(&target.cluster, &target.user))
                .await?
                .is_some() =>
        {
            list(s, &target.cluster).await?
        }
        UserVerb::Disable(target)
            if s.perform(routes::disable_db_user(&target.cluster, &target.user))
                .await?
                .is_some() =>
        {
            list(s, &target.cluster).await?
        }
        UserVerb::Enable(target)
            if s.perform(routes::enable_db_user(&target.cluster, &target.user))
                .await?
                .is_some() =>
        {
            list(s, &target.cluster).await?
        }
        UserVerb::EndOverlap(_) | UserVerb::Disable(_) | UserVerb::Enable(_) => {}
        UserVerb::Delete(target) => {
            let ask = routes::delete_db_user(
                &target.cluster,
                &target.user,
                &Confirm { confirm: Some(target.user.clone()) },
            );
            s.confirm_warned(&ask, &target.user).await?;
            if s.perform(ask).await?.is_some() {
                note(format!("user {} deleted", target.user));
                list(s, &target.cluster).await?;
            }
        }
    }
    Ok(Exit::Done)
}

async fn list(s: &Session, cluster: &str) -> Outcome<()> {
    s.show(&s.list(routes::list_db_users(cluster)).await?)
}

async fn credentials(s: &Session, target: &DbUserArgs) -> Outcome<()> {
    super::access::show_credentials(
        s,
        &s.get(routes::show_db_user_credentials(&target.cluster, &target.user)).await?,
    )
}

async fn create(
    s: &Session,
    Create { target, access, databases, keys, limits, restart }: Create,
) -> Outcome<()> {
    let body = CreateDbUser {
        name: target.user.clone(),
        access,
        databases,
        keys: split_at_spaces(&keys),
        connection_limit: limits.connection_limit,
        statement_timeout_ms: limits.statement_timeout,
    };
    let Some(done) = s.result(routes::create_db_user(&target.cluster, &body)).await? else {
        return Ok(());
    };
    let needs_restart = done.restart_needed;
    if needs_restart && restart {
        s.perform(routes::restart_cluster(&target.cluster)).await?;
    }
    credentials(s, &target).await?;
    if needs_restart && !restart {
        note(format!(
            "replication works only after a restart: mainstay cluster restart {}",
            target.cluster
        ));
    }
    Ok(())
}

async fn set(s: &Session, a: Set) -> Outcome<()> {
    let body = PatchDbUser {
        access: a.access,
        databases: (a.all_databases || !a.databases.is_empty()).then_some(a.databases),
        keys: (a.all_keys || !a.keys.is_empty()).then(|| split_at_spaces(&a.keys)),
        connection_limit: a.limits.connection_limit,
        statement_timeout_ms: a.limits.statement_timeout,
    };
    let cluster = &a.target.cluster;
    let ask = routes::set_db_user(cluster, &a.target.user, &body);
    s.warn(&ask).await?;
    let Some(done) = s.result(ask).await? else { return Ok(()) };
    if done.restart_needed && a.restart {
        s.perform(routes::restart_cluster(cluster)).await?;
    } else if done.restart_needed {
        note(format!("replication works only after a restart: mainstay cluster restart {cluster}"));
    }
    list(s, cluster).await
}

async fn rotate(s: &Session, Rotate { target, overlap }: Rotate) -> Outcome<()> {
    let ask = routes::rotate_db_user(
        &target.cluster,
        &target.user,
        &RotateDbUser { overlap_seconds: overlap },
    );
    if overlap.is_some() {
        s.warn(&ask).await?;
    }
    let Some(_) = s.perform(ask).await? else { return Ok(()) };
    credentials(s, &target).await?;
    if let Some(seconds) = overlap {
        let time = format_duration(u64::from(seconds) * 1000);
        note(format!(
            "the old password works for {time}; `mainstay db-user end-overlap` ends it earlier"
        ));
    }
    Ok(())
}

pub(crate) async fn slots(s: &Session, a: Slots) -> Outcome {
    if let Some(slot) = a.delete {
        let ask = routes::delete_slot(&a.cluster, &slot, &Confirm { confirm: Some(slot.clone()) });
        s.confirm(&ask, &slot).await?;
        let Some(_) = s.at_once(ask, &format!("delete the replication slot {slot}")).await? else {
            return Ok(Exit::Done);
        };
    }
    s.show(&s.list(routes::list_slots(&a.cluster)).await?).map(|()| Exit::Done)
}

impl Row for Database {
    const NONE: &'static str = "no databases";
    const HEADER: &'static [&'static str] = &["database", "size", "default"];
    fn cells(&self) -> Vec<String> {
        vec![self.name.clone(), or_dash(self.size_bytes, bytes), yes_no(self.default)]
    }
}

impl Row for DbUser {
    const NONE: &'static str =
        "no users besides the cluster's own; create one with `mainstay db-user create`";
    const HEADER: &'static [&'static str] =
        &["user", "access", "limited to", "status", "created", "notes"];
    fn cells(&self) -> Vec<String> {
        let limits = Some([self.databases.as_slice(), &self.keys].concat().join(", "))
            .filter(|limits| !limits.is_empty());
        let status = if self.disabled { "disabled" } else { "enabled" };
        let notes = or_dash(user_notes(self, jiff::Timestamp::now().into()), String::from);
        vec![
            self.name.clone(),
            self.access.as_str().into(),
            or_dash(limits, String::from),
            status.into(),
            local(self.created_at),
            notes,
        ]
    }
}

/// Its login, old password and limits, as far as it has such.
fn user_notes(user: &DbUser, now: Time) -> Option<String> {
    let old_password = |until: Time| match until > now {
        true => format!("old password until {}", local(until)),
        false => format!("old password not removed yet (due {})", local(until)),
    };
    let notes = [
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
    const NONE: &'static str = "no replication slots";
    const HEADER: &'static [&'static str] =
        &["slot", "database", "status", "wal held back", "limit", "follows a promotion"];
    fn cells(&self) -> Vec<String> {
        let status =
            if self.lost { "lost" } else { ["no consumer", "connected"][usize::from(self.active)] };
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

/// Lists are also typed as `a, b` or `a b`. An empty entry stays, for the server to refuse: without
/// it, the user might have no limit.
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
