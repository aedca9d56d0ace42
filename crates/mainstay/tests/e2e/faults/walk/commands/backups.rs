//! Commands for backups, restores and point-in-time recovery.

use crate::faults::walk::{
    Walk,
    checks::check_data,
    client::{Client, Engine},
    items,
    model::{Data, Undo, User},
    text,
};
use jiff::{SignedDuration, Timestamp};
use mainstay_testkit::until;
use rand::{RngExt, seq::IndexedRandom};
use serde_json::Value;

pub fn back_up(walk: &mut Walk) -> Option<()> {
    let (backup, data) = capture(walk, "backup create shop")?;
    walk.model.backups.push((text(&backup["id"]), data));
    Some(())
}

/// Runs a command that takes the present data. Returns its output, and the data that it must have
/// taken.
fn capture(walk: &mut Walk, line: &str) -> Option<(Value, Data)> {
    let mut data = walk.model.data.clone();
    let first_row = walk.writer.next_row;
    let output = walk.run(line)?;
    data.uncertain_rows.extend(first_row..walk.writer.next_row);
    Some((output, data))
}

pub fn verify_backup(walk: &mut Walk) -> Option<()> {
    let (id, _) = any_backup(walk)?;
    walk.run(&format!("backup verify {id}")).map(drop)
}

pub fn test_backup(walk: &mut Walk) -> Option<()> {
    let (id, _) = any_backup(walk)?;
    walk.run(&format!("backup test {id}")).map(drop)
}

pub fn delete_backup(walk: &mut Walk) -> Option<()> {
    let (id, _) = any_backup(walk)?;
    walk.run(&format!("backup delete {id}"))?;
    walk.model.backups.retain(|(other, _)| *other != id);
    Some(())
}

pub fn restore(walk: &mut Walk) -> Option<()> {
    let (id, data) = any_backup(walk)?;
    replace_data(walk, &format!("restore run {id} --to shop"), data)
}

pub fn restore_delta(walk: &mut Walk) -> Option<()> {
    let (id, data) = any_backup(walk)?;
    overwrite_data(walk, &format!("restore run {id} --to shop --delta"), data)
}

pub fn undo_delta(walk: &mut Walk) -> Option<()> {
    if walk.model.undo.as_ref().is_none_or(|undo| undo.node.is_some()) {
        walk.first("delta restore")?;
    }
    undo(walk)
}

fn overwrite_data(walk: &mut Walk, line: &str, data: Data) -> Option<()> {
    replace_data(walk, line, data)?;
    walk.model.undo.as_mut()?.node = None;
    Some(())
}

pub fn undo(walk: &mut Walk) -> Option<()> {
    if walk.model.undo.is_none() {
        walk.first("restore")?;
    }
    let Undo { restore, node, replaced } = walk.model.undo.take()?;
    let line = format!("restore undo {restore}");
    let Some(primary) = node else { return overwrite_data(walk, &line, replaced) };
    if walk.primary() != primary {
        walk.expect_refusal(&line);
        walk.run(&format!("node promote shop {primary}"))?;
        walk.check();
    }
    replace_data(walk, &line, replaced)
}

/// Runs a restore in place or its undo. The rows that are written meanwhile go to the replaced data
/// up to some row, and from there on to the new data. None may be lost from both.
fn replace_data(walk: &mut Walk, line: &str, mut data: Data) -> Option<()> {
    let first_row = walk.writer.next_row;
    let restore = walk.run(line)?;
    let switch_row =
        walk.client.rows().unwrap().range(first_row..).next().copied().unwrap_or(u64::MAX);
    data.rows.extend(walk.model.data.rows.split_off(&switch_row));
    data.uncertain_rows.extend(walk.model.data.uncertain_rows.range(first_row..));
    let replaced = std::mem::replace(&mut walk.model.data, data);
    walk.model.undo =
        Some(Undo { restore: text(&restore["id"]), node: Some(walk.primary()), replaced });
    walk.model.stopped = false;
    note_returning_users(walk);
    Some(())
}

/// Deleted users come back with the data of an SQL engine, disabled and with new passwords.
fn note_returning_users(walk: &mut Walk) {
    let listed = walk.m.cli(&["db-user", "list", "shop"]);
    for shown in items(&listed).filter(|_| walk.client.engine != Engine::Valkey) {
        let name = text(&shown["name"]);
        let fits = |user: &&User| {
            shown["access"] == user.access
                && shown["databases"][0].as_str() == user.database.as_deref()
        };
        let deleted =
            walk.model.deleted_users.get(&name).filter(|_| !walk.model.users.contains_key(&name));
        if let Some(user) = deleted.and_then(|namesakes| namesakes.iter().rfind(fits)).cloned() {
            let client =
                user.client.as_user(&walk.m.cli(&["db-user", "credentials", "shop", &name]));
            walk.model
                .users
                .insert(name, User { client, old_client: None, disabled: true, ..user });
        }
    }
}

pub fn restore_table(walk: &mut Walk) -> Option<()> {
    let (id, data) = any_backup(walk)?;
    walk.run(&format!("restore extract {id} --table w --as earlier --to shop"))?;
    data.compare(&walk.client.take_table("earlier")).unwrap();
    Some(())
}

pub fn restore_database(walk: &mut Walk) -> Option<()> {
    let (id, data) = any_backup(walk)?;
    walk.run(&format!(
        "restore extract {id} --database {} --as earlier --to shop",
        walk.client.login.database
    ))?;
    data.compare(&walk.client.in_database("earlier").rows().unwrap()).unwrap();
    walk.run_until_accepted("database delete shop earlier --skip-backup");
    Some(())
}

pub fn restore_anew(walk: &mut Walk) -> Option<()> {
    let (id, data) = any_backup(walk)?;
    check_new_cluster(walk, &format!("restore run {id}"), &data)
}

pub fn copy(walk: &mut Walk) -> Option<()> {
    walk.first("back up")?;
    let (_, mut data) = walk.model.backups.last()?.clone();
    // Mainstay may have made a newer backup by itself.
    data.uncertain_rows.extend(&walk.model.data.rows);
    check_new_cluster(walk, "cluster copy shop", &data)
}

pub fn copy_latest(walk: &mut Walk) -> Option<()> {
    let (_, data) = capture(walk, "cluster copy shop --latest --new other")?;
    check_and_delete_other(walk, &data);
    Some(())
}

fn check_new_cluster(walk: &mut Walk, line: &str, data: &Data) -> Option<()> {
    walk.run(&format!("{line} --new other"))?;
    check_and_delete_other(walk, data);
    Some(())
}

fn check_and_delete_other(walk: &mut Walk, data: &Data) {
    check_data(&Client { login: walk.m.credentials("other"), ..walk.client }, data);
    walk.run_until_accepted("cluster delete other --skip-final-backup");
}

/// Also notes a moment for a later restore. MariaDB knows only whole seconds, so the writer pauses
/// across the start of one.
pub fn pitr_on(walk: &mut Walk) -> Option<()> {
    walk.run("cluster pitr on shop")?;
    walk.model.pitr = true;
    if !walk.model.stopped {
        wait_for_window(walk, Timestamp::now());
        let moment = Timestamp::from_second(Timestamp::now().as_second()).unwrap()
            + SignedDuration::from_secs(1);
        until("the moment has passed", || Timestamp::now() > moment);
        walk.model.moment = Some((moment, walk.model.data.clone()));
    }
    Some(())
}

fn wait_for_window(walk: &mut Walk, moment: Timestamp) {
    until("the recovery window reaches the moment", || {
        walk.writer.write(&walk.client, &mut walk.model.data);
        crate::storage::pitr::window(walk.m, "shop")["to"]
            .as_str()
            .is_some_and(|to| to.parse::<Timestamp>().unwrap() > moment)
    });
}

pub fn pitr_off(walk: &mut Walk) -> Option<()> {
    walk.run("cluster pitr off shop")?;
    walk.model.pitr = false;
    Some(())
}

/// The moment may be refused: it can be in a gap, or its backup can be deleted.
pub fn restore_moment(walk: &mut Walk) -> Option<()> {
    if walk.model.moment.is_none() {
        walk.first("pitr on")?;
    }
    let (moment, data) = walk.model.moment.take()?;
    if walk.model.pitr && !walk.model.stopped {
        wait_for_window(walk, moment);
    }
    match walk.rng.random() {
        true => replace_data(walk, &format!("restore run --until {moment} --to shop"), data),
        false => check_new_cluster(
            walk,
            &format!("restore run --until {moment} --from-cluster shop"),
            &data,
        ),
    }
}

fn any_backup(walk: &mut Walk) -> Option<(String, Data)> {
    if walk.model.backups.is_empty() {
        walk.first("back up")?;
    }
    walk.model.backups.choose(&mut walk.rng).cloned()
}
