//! Commands for databases, users and passwords.

use crate::faults::walk::{Engine, Walk, model::User};
use rand::{RngExt, seq::IteratorRandom};

const DATABASES: [&str; 3] = ["reports", "Sales", "old-data"];
const USERS: [&str; 4] = ["analyst", "billing", "Web", "night-job"];

pub fn create_database(walk: &mut Walk) -> Option<()> {
    if walk.model.data.databases.len() == DATABASES.len() {
        walk.first("delete database")?;
    }
    let name = DATABASES
        .into_iter()
        .filter(|name| !walk.model.data.databases.contains_key(*name))
        .choose(&mut walk.rng)?;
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
    let name = USERS
        .into_iter()
        .filter(|name| !walk.model.users.contains_key(*name))
        .choose(&mut walk.rng)?;
    let access = walk.pick(&["read-only", "read-write", "owner"]);
    let database = walk
        .model
        .data
        .databases
        .keys()
        .choose(&mut walk.rng)
        .filter(|_| walk.rng.random())
        .cloned();
    let limit =
        database.as_ref().map(|database| format!("--database {database}")).unwrap_or_default();
    let shown = walk.run(&format!("db-user create shop {name} --access {access} {limit}"))?;
    let client = walk
        .client
        .as_user(&shown)
        .in_database(database.as_ref().unwrap_or(&walk.client.login.database));
    walk.model
        .users
        .insert(name.into(), User { client, old_client: None, access, database, disabled: false });
    Some(())
}

pub fn rotate_user(walk: &mut Walk) -> Option<()> {
    let name = any_user(walk)?;
    let shown = walk.run(&format!("db-user rotate shop {name}"))?;
    let user = walk.model.users.get_mut(&name)?;
    walk.model.old_logins.push(user.client.clone());
    walk.model.old_logins.extend(user.old_client.take());
    user.client = user.client.as_user(&shown);
    Some(())
}

/// The overlap lasts longer than any walk.
pub fn rotate_user_with_overlap(walk: &mut Walk) -> Option<()> {
    let name = any_user(walk)?;
    if walk.model.users[&name].old_client.is_some() {
        end_overlap_of(walk, &name)?;
    }
    let shown = walk.run(&format!("db-user rotate shop {name} --overlap 7d"))?;
    let user = walk.model.users.get_mut(&name)?;
    user.old_client = Some(user.client.clone());
    user.client = user.client.as_user(&shown);
    Some(())
}

pub fn end_overlap(walk: &mut Walk) -> Option<()> {
    if walk.model.users.values().all(|user| user.old_client.is_none()) {
        walk.first("rotate user with overlap")?;
    }
    let name = walk.model.users.iter().find(|(_, user)| user.old_client.is_some())?.0.clone();
    end_overlap_of(walk, &name)
}

fn end_overlap_of(walk: &mut Walk, name: &str) -> Option<()> {
    walk.run(&format!("db-user end-overlap shop {name}"))?;
    walk.model.old_logins.extend(walk.model.users.get_mut(name)?.old_client.take());
    Some(())
}

pub fn set_user(walk: &mut Walk) -> Option<()> {
    let name = any_user(walk)?;
    let access = walk.pick(&["read-only", "read-write", "owner"]);
    let database = walk
        .model
        .data
        .databases
        .keys()
        .choose(&mut walk.rng)
        .filter(|_| walk.rng.random())
        .cloned();
    let scope = database
        .as_ref()
        .map_or("--all-databases".into(), |database| format!("--database {database}"));
    let limits = match walk.client.engine {
        Engine::Valkey => "",
        _ => walk.pick(&[
            "",
            "--connection-limit 20 --statement-timeout 1min",
            "--connection-limit none --statement-timeout none",
        ]),
    };
    walk.run(&format!("db-user set shop {name} --access {access} {scope} {limits}"))?;
    let place = database.as_ref().unwrap_or(&walk.client.login.database).clone();
    let user = walk.model.users.get_mut(&name)?;
    user.client = user.client.in_database(&place);
    user.old_client = user.old_client.as_ref().map(|old| old.in_database(&place));
    user.access = access;
    user.database = database;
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
    walk.model.old_logins.extend(user.old_client.clone());
    walk.model.deleted_users.entry(name).or_default().push(user);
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
