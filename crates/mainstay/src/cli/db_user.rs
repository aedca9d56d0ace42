//! `mainstay database …`, `mainstay db-user …` and `mainstay cluster slots`

use crate::{
    args::db_user::{Create, DatabaseVerb, DeleteDatabase, OneDatabase, OneUser, Slots, UserVerb},
    exit::{Exit, Outcome},
    output::{Row, bytes, local, note, or_dash, yes_no},
    session::Session,
};
use mainstay_api_types::{Confirm, CreateDatabase, CreateDbUser, Database, DbUser, ReplicationSlot, routes};

pub async fn database(s: &Session, verb: DatabaseVerb) -> Outcome {
    let shown = match verb {
        DatabaseVerb::List(of) => of.cluster,
        DatabaseVerb::Create(OneDatabase { cluster, database }) => {
            let Some(_) = s.perform(routes::create_database(&cluster, &CreateDatabase { name: database })).await? else {
                return Ok(Exit::Done);
            };
            cluster
        }
        DatabaseVerb::Delete(DeleteDatabase { one: OneDatabase { cluster, database }, skip_backup }) => {
            let body = mainstay_api_types::DeleteDatabase { confirm: Some(database.clone()), skip_backup };
            let ask = routes::delete_database(&cluster, &database, &body);
            s.confirm_warned(&ask, &database).await?;
            let Some(done) = s.result(ask).await? else { return Ok(Exit::Done) };
            note(match done.backup {
                Some(backup) => format!("database {database} deleted; backup {backup} still has it: see `mainstay restore extract --help`"),
                None => format!("database {database} deleted without a backup"),
            });
            cluster
        }
    };
    s.show(&s.list(routes::list_databases(&shown)).await?).map(|()| Exit::Done)
}

pub async fn user(s: &Session, verb: UserVerb) -> Outcome {
    match verb {
        UserVerb::Create(a) => create(s, a).await?,
        UserVerb::List(of) => list(s, &of.cluster).await?,
        UserVerb::Credentials(one) => credentials(s, &one).await?,
        UserVerb::Rotate(one) if s.perform(routes::rotate_db_user(&one.cluster, &one.user)).await?.is_some() => {
            credentials(s, &one).await?
        }
        UserVerb::Disable(one) if s.perform(routes::disable_db_user(&one.cluster, &one.user)).await?.is_some() => {
            list(s, &one.cluster).await?
        }
        UserVerb::Enable(one) if s.perform(routes::enable_db_user(&one.cluster, &one.user)).await?.is_some() => {
            list(s, &one.cluster).await?
        }
        UserVerb::Rotate(_) | UserVerb::Disable(_) | UserVerb::Enable(_) => {}
        UserVerb::Delete(one) => {
            let ask = routes::delete_db_user(&one.cluster, &one.user, &Confirm { confirm: Some(one.user.clone()) });
            s.confirm_warned(&ask, &one.user).await?;
            if s.perform(ask).await?.is_some() {
                note(format!("user {} deleted", one.user));
                list(s, &one.cluster).await?;
            }
        }
    }
    Ok(Exit::Done)
}

async fn list(s: &Session, cluster: &str) -> Outcome<()> {
    s.show(&s.list(routes::list_db_users(cluster)).await?)
}

async fn credentials(s: &Session, one: &OneUser) -> Outcome<()> {
    super::access::show_credentials(s, &s.get(routes::show_db_user_credentials(&one.cluster, &one.user)).await?)
}

async fn create(s: &Session, Create { one, access, databases, keys, restart }: Create) -> Outcome<()> {
    let body = CreateDbUser { name: one.user.clone(), access, databases, keys };
    let Some(done) = s.result(routes::create_db_user(&one.cluster, &body)).await? else { return Ok(()) };
    let needs_restart = done.restart_needed;
    if needs_restart && restart {
        s.perform(routes::restart_cluster(&one.cluster)).await?;
    }
    credentials(s, &one).await?;
    if needs_restart && !restart {
        note(format!("replication works only after a restart: mainstay cluster restart {}", one.cluster));
    }
    Ok(())
}

pub async fn slots(s: &Session, a: Slots) -> Outcome {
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
    const NONE: &'static str = "no users besides the cluster's own; create one with `mainstay db-user create`";
    const HEADER: &'static [&'static str] = &["user", "access", "limited to", "status", "created"];
    fn cells(&self) -> Vec<String> {
        let limits = Some([self.databases.as_slice(), &self.keys].concat().join(", ")).filter(|limits| !limits.is_empty());
        let status = if self.disabled { "disabled" } else { "enabled" };
        vec![self.name.clone(), self.access.as_str().into(), or_dash(limits, String::from), status.into(), local(self.created_at)]
    }
}

impl Row for ReplicationSlot {
    const NONE: &'static str = "no replication slots";
    const HEADER: &'static [&'static str] = &["slot", "database", "status", "wal held back", "limit", "follows a promotion"];
    fn cells(&self) -> Vec<String> {
        let status = if self.lost { "lost" } else { ["no consumer", "connected"][usize::from(self.active)] };
        let (retained, limit) = (or_dash(self.retained_bytes, bytes), or_dash(self.limit_bytes, bytes));
        vec![self.name.clone(), self.database.clone(), status.into(), retained, limit, yes_no(self.failover)]
    }
}
