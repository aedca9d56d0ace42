//! `mainstay backup control-plane`

use super::recovery_key::{refuse_existing, warn_if_in_data_dir, write_key};
use crate::{
    exit::{Exit, Failure, Outcome},
    follow,
    output::{Row, Show, bytes, card, clean, local, note, or_dash, yes_no},
    session::Session,
};
use mainstay_api_types::{
    ConfirmControlPlaneKit, ControlPlaneBackup, ControlPlaneBackups, Operation, OperationStatus,
    routes,
};
use mainstay_model::Error;
use serde::Serialize;
use std::{path::PathBuf, time::Duration};

/// Between two looks whether it was made.
const TICK: Duration = Duration::from_millis(300);

pub(crate) async fn run(s: &Session, now: bool) -> Outcome {
    let found =
        if now { made(s).await? } else { Some(s.get(routes::list_control_plane_backups()).await?) };
    let Some(ControlPlaneBackups { items, key_saved_at }) = found else { return Ok(Exit::Done) };
    s.show(&items)?;
    if key_saved_at.is_none() {
        note(
            "warning: nobody has saved the key of these backups; to save it: mainstay backup control-plane --save-kit FILE",
        );
    }
    match items.iter().find_map(|b| Some((b, b.error.as_ref()?))) {
        None => Ok(Exit::Done),
        Some((bad, why)) => Err(Failure::new(
            Exit::Failed,
            format!("the backup of Mainstay itself to storage {} failed: {why}", bad.storage),
        )),
    }
}

pub(crate) async fn delete_earlier(s: &Session) -> Outcome {
    let would = "delete the backups that earlier versions made of Mainstay itself";
    if let Some(left) = s.unchecked(routes::delete_earlier_control_plane_backups(), would).await? {
        s.show(&left.items)?;
        note("only backups that need the control-plane kit are left");
    }
    Ok(Exit::Done)
}

/// Tried in each storage since it was asked for.
async fn made(s: &Session) -> Outcome<Option<ControlPlaneBackups>> {
    let Some(before) =
        s.unchecked(routes::back_up_control_plane(), "back up Mainstay itself").await?
    else {
        return Ok(None);
    };
    let tried = |b: &ControlPlaneBackup| {
        before
            .items
            .iter()
            .find(|o| o.storage == b.storage)
            .is_none_or(|o| o.tried_at != b.tried_at)
    };
    loop {
        let found = s.get(routes::list_control_plane_backups()).await?;
        if found.items.iter().all(tried) {
            return Ok(Some(found));
        }
        tokio::time::sleep(TICK).await;
    }
}

#[derive(Serialize)]
struct KitWritten {
    file: PathBuf,
    storages: Vec<String>,
}

pub(crate) async fn save_kit(s: &Session, file: PathBuf, rotates_key: bool) -> Outcome {
    refuse_existing(&file)?;
    let would = format!("write the control-plane kit to {}", file.display());
    let mut rotation = None;
    if rotates_key {
        rotation = s
            .at_once(
                routes::rotate_control_plane_key(),
                &format!("replace the control-plane key, and {would}"),
            )
            .await?;
        if rotation.is_none() {
            return Ok(Exit::Done);
        }
    }
    let Some(kit) = s.unchecked(routes::export_control_plane_kit(), &would).await? else {
        return Ok(Exit::Done);
    };
    write_key(&file, &serde_json::to_string_pretty(&kit).map_err(Error::internal)?).inspect_err(|_| {
        if rotates_key {
            note("warning: the key was replaced, but is not saved; repeat this command with another file and without --rotate-key");
        }
    })?;
    warn_if_in_data_dir(s, &file);
    s.send(&routes::confirm_control_plane_kit(&ConfirmControlPlaneKit { key: kit.key })).await?;
    if let Some(operation) = rotation {
        wait_for_rotation(s, kit.project, operation).await?;
    }
    s.show(&KitWritten {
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
    Ok(Exit::Done)
}

/// The operation is in the project that has the storages, whichever project the command names.
async fn wait_for_rotation(s: &Session, project: String, operation: Operation) -> Outcome<()> {
    s.remember(&operation.id);
    if s.common.no_wait {
        note(format!(
            "to follow the change of the key: mainstay operation watch {} --project {project}",
            operation.id
        ));
        return Ok(());
    }
    let ended = follow::to_the_end(&s.client.clone().in_project(Some(project)), operation).await?;
    if ended.status == OperationStatus::Succeeded {
        Ok(())
    } else {
        Err(Failure::of_operation(&ended))
    }
}

impl Show for KitWritten {
    fn people(&self) -> String {
        card(&[("file", self.file.display().to_string()), ("storages", self.storages.join(", "))])
    }
}

impl Row for ControlPlaneBackup {
    const NONE: &'static str = "no storage for backups of Mainstay itself";
    const HEADER: &'static [&'static str] =
        &["storage", "newest backup", "size", "overdue", "last attempt", "error"];
    fn cells(&self) -> Vec<String> {
        vec![
            self.storage.clone(),
            or_dash(self.last_at, local),
            or_dash(self.data_bytes, bytes),
            yes_no(self.late),
            or_dash(self.tried_at, local),
            clean(self.error.as_deref().unwrap_or("-")),
        ]
    }
}
