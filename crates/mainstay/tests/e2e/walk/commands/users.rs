//! Commands for databases, users and passwords.

use crate::walk::{Walk, model::User};
use rand::{RngExt, seq::IteratorRandom};

const DATABASES: [&str; 3] = ["reports", "Sales", "old-data"];
const USERS: [&str; 4] = ["analyst", "billing", "Web", "night-job"];

pub fn create_database(walk: &mut Walk) -> Option<()> {
    if walk.model.data.databases.len() == DATABASES.len() {
        walk.first("delete database")?;
    }
    let name = DATABASES.into_iter().filter(|name| !walk.model.data.databases.contains_key(*name)).choose(&mut walk.rng)?;
    walk.run(&format!("database create shop {name}"))?;
    let client = walk.client.in_database(name);
    client.create_table();
    client.insert(walk.writer.next_row);
    walk.model.data.databases.insert(name.into(), walk.writer.next_row);
    Some(())
}

pub fn delete_database(walk: &mut Walk) -> Option<()> {
    if walk.model.data.databases.is_empty() {
        walk.first("create database")?;
    }
    let name = walk.model.data.databases.keys().choose(&mut walk.rng)?.clone();
    let backup = walk.pick(&["", "--skip-backup"]);
    walk.run(&format!("database delete shop {name} {backup}"))?;
    walk.model.data.databases.remove(&name).map(drop)
}

pub fn create_user(walk: &mut Walk) -> Option<()> {
    if walk.model.users.len() == USERS.len() {
        walk.first("delete user")?;
    }
    let name = USERS.into_iter().filter(|name| !walk.model.users.contains_key(*name)).choose(&mut walk.rng)?;
    let access = walk.pick(&["read-only", "read-write", "owner"]);
    let database = walk.model.data.databases.keys().choose(&mut walk.rng).filter(|_| walk.rng.random()).cloned();
    let limit = database.as_ref().map(|database| format!("--database {database}")).unwrap_or_default();
    let shown = walk.run(&format!("db-user create shop {name} --access {access} {limit}"))?;
    let client = walk.client.as_user(&shown).in_database(database.as_ref().unwrap_or(&walk.client.login.database));
    walk.model.deleted_users.remove(name);
    walk.model.users.insert(name.into(), User { client, access, database, disabled: false });
    Some(())
}

pub fn rotate_user(walk: &mut Walk) -> Option<()> {
    let name = any_user(walk)?;
    let shown = walk.run(&format!("db-user rotate shop {name}"))?;
    let user = walk.model.users.get_mut(&name)?;
    walk.model.old_logins.push(user.client.clone());
    user.client = user.client.as_user(&shown);
    Some(())
}

pub fn disable_or_enable_user(walk: &mut Walk) -> Option<()> {
    let name = any_user(walk)?;
    let was_disabled = walk.model.users[&name].disabled;
    walk.run(&format!("db-user {} shop {name}", if was_disabled { "enable" } else { "disable" }))?;
    walk.model.users.get_mut(&name)?.disabled = !was_disabled;
    Some(())
}

pub fn delete_user(walk: &mut Walk) -> Option<()> {
    let name = any_user(walk)?;
    walk.run(&format!("db-user delete shop {name}"))?;
    let user = walk.model.users.remove(&name)?;
    walk.model.old_logins.push(user.client.clone());
    walk.model.deleted_users.insert(name, user);
    Some(())
}

pub fn rotate(walk: &mut Walk) -> Option<()> {
    walk.run("cluster rotate shop")?;
    walk.model.old_logins.push(walk.client.clone());
    walk.client.login = walk.m.credentials("shop");
    Some(())
}

fn any_user(walk: &mut Walk) -> Option<String> {
    if walk.model.users.is_empty() {
        walk.first("create user")?;
    }
    walk.model.users.keys().choose(&mut walk.rng).cloned()
}
