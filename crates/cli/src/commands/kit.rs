//! Hands over the kit that opens the backups in a storage that was just added.

use super::recovery_key::{warn_if_in_data_dir, write_key};
use crate::{
    exit::{Exit, Failure, Outcome},
    output::note,
    session::Session,
};
use mainstay_api_types::{ConfirmControlPlaneKit, routes};
use mainstay_model::{Error, project::DEFAULT_NAME as DEFAULT_PROJECT};
use std::{
    io::IsTerminal,
    path::{Path, PathBuf},
};

/// Writes the kit to the file that the user has named, or else to a new one in the current
/// directory. Only a named file can fail the command: without one, all that was asked for is done,
/// and a script that repeated the command would be told that the storage exists.
pub(super) async fn hand_over(session: &Session, named: Option<PathBuf>) -> Outcome<()> {
    let time = jiff::Zoned::now().strftime("%Y%m%d-%H%M%S");
    let file = named.clone().unwrap_or_else(|| format!("mainstay-{time}.kit").into());
    // The kit counts as saved only if a user knows of its file.
    let is_noticed = named.is_some() || std::io::stderr().is_terminal();
    let project = session.project();
    let Err(failure) = write(session, project, &file, is_noticed).await else { return Ok(()) };
    let command = match project {
        DEFAULT_PROJECT => "backup control-plane --save-kit FILE".into(),
        _ => format!("project recovery-key {project} --with-storages --file FILE"),
    };
    let message = format!(
        "the storage was added, but its backups cannot be recovered without a kit, and none was \
         written: {}. To save a kit: mainstay {command}",
        failure.message
    );
    if named.is_some() {
        return Err(Failure::new(failure.exit, message));
    }
    note(format!("warning: {message}"));
    Ok(())
}

/// Writes the recovery kit, which names only the storages of the project `default`. Other projects,
/// and owners who are not administrators, get the project kit.
async fn write(session: &Session, project: &str, file: &Path, is_noticed: bool) -> Outcome<()> {
    let recovery_kit = match project {
        DEFAULT_PROJECT => match session.send(&routes::export_control_plane_kit()).await {
            Err(failure) if failure.exit == Exit::NotAllowed => None,
            exported => Some(exported?),
        },
        _ => None,
    };
    let is_recovery_kit = recovery_kit.is_some();
    let kit = match recovery_kit {
        Some(kit) => kit,
        None => session.send(&routes::export_recovery_kit(project)).await?,
    };
    write_key(file, &serde_json::to_string_pretty(&kit).map_err(Error::internal)?)?;
    let title = if is_recovery_kit { "recovery kit" } else { "project kit" };
    note(format!(
        "the {title} is in {}; move it to another machine, and keep it secret: only this file \
         opens the backups if the machine is lost",
        std::path::absolute(file).map_err(Error::from)?.display()
    ));
    warn_if_in_data_dir(session, file);
    if is_recovery_kit && is_noticed {
        let saved = ConfirmControlPlaneKit { key: kit.key };
        session.send(&routes::confirm_control_plane_kit(&saved)).await?;
    } else if is_recovery_kit {
        note(
            "this kit is complete, but without a terminal Mainstay cannot tell that anybody knows of \
             it, and keeps warning that no kit is saved; to end the warning, write the kit again to \
             a new file of your choice: mainstay backup control-plane --save-kit NEW_FILE",
        );
    }
    Ok(())
}
