//! `mainstay backup control-plane`

use super::recovery_key::{refuse_existing, warn_if_in_data_dir, write_key};
use crate::{
    exit::{Exit, Failure, Outcome},
    follow,
    output::{Row, Show, bytes, card, clean, local_time, note, or_dash, yes_no},
    session::Session,
};
use mainstay_api_types::{
    ConfirmControlPlaneKit, ControlPlaneBackup, ControlPlaneBackups, Operation, routes,
};
use mainstay_drivers::wait::Wait;
use mainstay_model::Error;
use serde::Serialize;
use std::{path::PathBuf, time::Duration};

const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// How long the command waits for the next storage to be tried.
const MAX_STALL: Duration = Duration::from_secs(30 * 60);

/// Lists Mainstay's own backups, after making new ones if `now` is set. Fails if a storage reports
/// an error.
pub(crate) async fn run(session: &Session, now: bool) -> Outcome<()> {
    let ControlPlaneBackups { items, key_saved_at, kit_missing_storages } = if now {
        back_up_and_wait(session).await?
    } else {
        session.get(routes::list_control_plane_backups()).await?
    };
    session.show(&items)?;
    if key_saved_at.is_none() {
        note(
            "warning: nobody has saved the recovery kit, which opens these backups; to save it: mainstay backup control-plane --save-kit FILE",
        );
    }
    if !kit_missing_storages.is_empty() {
        let storages = kit_missing_storages.join(", ");
        note(format!(
            "warning: the recovery kit is out of date, as it lacks the storage {storages}; to save it again: mainstay backup control-plane --save-kit FILE"
        ));
    }
    match items.iter().find_map(|backup| Some((backup, backup.error.as_ref()?))) {
        None => Ok(()),
        Some((failed, reason)) => Err(Failure::new(
            Exit::Failed,
            format!("the backup of Mainstay itself to storage {} failed: {reason}", failed.storage),
        )),
    }
}

pub(crate) async fn delete_earlier(session: &Session) -> Outcome<()> {
    let action = "delete the backups that earlier versions made of Mainstay itself";
    let remaining =
        session.send_or_describe(routes::delete_earlier_control_plane_backups(), action).await?;
    session.show(&remaining.items)?;
    note("only backups that need the recovery kit are left");
    Ok(())
}

/// Requests a backup, and waits until it was tried in each storage.
async fn back_up_and_wait(session: &Session) -> Outcome<ControlPlaneBackups> {
    let before = session
        .send_or_describe(routes::back_up_control_plane(), "back up Mainstay itself")
        .await?;
    let was_tried = |backup: &ControlPlaneBackup| {
        before
            .items
            .iter()
            .find(|earlier| earlier.storage == backup.storage)
            .is_none_or(|earlier| earlier.tried_at != backup.tried_at)
    };
    let mut wait = Wait::new(MAX_STALL, POLL_INTERVAL);
    while wait.tick().await {
        let backups = session.get(routes::list_control_plane_backups()).await?;
        let tried = backups.items.iter().filter(|backup| was_tried(backup)).count();
        if tried == backups.items.len() {
            return Ok(backups);
        }
        wait.reset_on_change(tried as u64);
    }
    let message = format!(
        "the backup has made no progress for {} minutes, and may still finish; check it with `mainstay backup control-plane`",
        MAX_STALL.as_secs() / 60
    );
    Err(Failure::new(Exit::TimedOut, message))
}

#[derive(Serialize)]
struct KitWritten {
    file: PathBuf,
    storages: Vec<String>,
}

/// Writes the recovery kit to a new file, and tells the server that its key is saved. With
/// `rotates_key`, the key is replaced first, and the kit is saved before the wait for that
/// operation.
pub(crate) async fn save_kit(session: &Session, file: PathBuf, rotates_key: bool) -> Outcome<()> {
    refuse_existing(&file)?;
    let action = format!("write the recovery kit to {}", file.display());
    let mut rotation = None;
    if rotates_key {
        let action = format!("replace the key of the recovery kit, and {action}");
        rotation = Some(session.send_or_plan(routes::rotate_control_plane_key(), &action).await?);
    }
    let kit = session.send_or_describe(routes::export_control_plane_kit(), &action).await?;
    write_key(&file, &serde_json::to_string_pretty(&kit).map_err(Error::internal)?).inspect_err(|_| {
        if rotates_key {
            note("warning: the key was replaced, but is not saved; repeat this command with another file and without --rotate-key");
        }
    })?;
    warn_if_in_data_dir(session, &file);
    session
        .send(&routes::confirm_control_plane_kit(&ConfirmControlPlaneKit { key: kit.key }))
        .await?;
    if let Some(operation) = rotation {
        wait_for_rotation(session, kit.project, operation).await?;
    }
    session.show(&KitWritten {
        file,
        storages: kit.storages.into_iter().map(|storage| storage.name).collect(),
    })?;
    if rotates_key {
        note(
            "the key was replaced; once the storages have the new one, older kits open only copies of the storages made before",
        );
    }
    note(
        "keep the file on another machine, and give it to administrators only: it opens the secrets of all projects",
    );
    Ok(())
}

/// Waits for the change of the key. Its operation is in the project that has the storages,
/// whichever project the command names.
async fn wait_for_rotation(
    session: &Session,
    project: String,
    operation: Operation,
) -> Outcome<()> {
    session.track_operation(&operation.id);
    if session.common.no_wait {
        note(format!(
            "to follow the change of the key: mainstay operation watch {} --project {project}",
            operation.id
        ));
        return Ok(());
    }
    let client = session.client.clone().in_project(Some(project));
    follow::until_succeeded(&client, operation).await.map(drop)
}

impl Show for KitWritten {
    fn to_text(&self) -> String {
        card(&[("file", self.file.display().to_string()), ("storages", self.storages.join(", "))])
    }
}

impl Row for ControlPlaneBackup {
    const EMPTY_MESSAGE: &'static str = "no storage for backups of Mainstay itself";
    const HEADER: &'static [&'static str] =
        &["storage", "newest backup", "size", "overdue", "last attempt", "error"];
    fn cells(&self) -> Vec<String> {
        vec![
            self.storage.clone(),
            or_dash(self.last_at, local_time),
            or_dash(self.data_bytes, bytes),
            yes_no(self.late),
            or_dash(self.tried_at, local_time),
            clean(self.error.as_deref().unwrap_or("-")),
        ]
    }
}
