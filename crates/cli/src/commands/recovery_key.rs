//! `mainstay project recovery-key …`

use super::download::temp_file_beside;
use crate::{
    args::project::RecoveryKey as RecoveryKeyArgs,
    exit::{Exit, Failure, Outcome},
    output::{Show, card, clean, grid, local_time, note, or_dash, yes_no},
    service_marker::local_data_dir,
    session::Session,
};
use mainstay_api_types::{AddRecoveryKey, RecoveryKeyMade, RecoveryKeys, request::Request, routes};
use mainstay_model::Error;
use serde::Serialize;
use std::{
    io::Write,
    path::{Path, PathBuf},
};

#[derive(Serialize)]
struct KeyWritten {
    project: String,
    file: PathBuf,
}

/// Lists or removes recovery keys, or writes a key or a kit to `--file`.
pub(crate) async fn run(session: &Session, args: RecoveryKeyArgs) -> Outcome<()> {
    if args.list {
        return session.get_and_show(routes::list_recovery_keys(&args.name)).await;
    }
    if let Some(name) = &args.remove {
        let request = routes::remove_recovery_key(&args.name, name);
        let action = format!("remove recovery key {name} of project {}", args.name);
        let operation = session.send_or_plan(request, &action).await?;
        session.wait_for_operation(operation).await?;
        return session.get_and_show(routes::list_recovery_keys(&args.name)).await;
    }
    let file = args.file.clone().ok_or_else(|| {
        Failure::usage("--file is missing: it names the file to write the key to")
    })?;
    refuse_existing(&file)?;
    match (&args.add, args.rotate) {
        (None, false) if args.with_storages => export_kit(session, &args.name, file).await,
        (None, false) => export(session, &args.name, file).await,
        (Some(name), _) => {
            let request =
                routes::add_recovery_key(&args.name, &AddRecoveryKey { name: name.clone() });
            let action = format!("add recovery key {name} to project {}", args.name);
            create_key(session, request, &action, file).await
        }
        (None, true) => {
            let action = format!("replace the first recovery key of project {}", args.name);
            create_key(session, routes::rotate_recovery_key(&args.name), &action, file).await
        }
    }
}

/// Refuses an existing file. This comes before the request, so that the audit log records no access
/// to a key that was not saved.
pub(super) fn refuse_existing(file: &Path) -> Outcome<()> {
    if file.symlink_metadata().is_ok() {
        return Err(Failure::new(
            Exit::Conflict,
            format!("{} already exists and is not overwritten; name another file", file.display()),
        ));
    }
    Ok(())
}

async fn export(session: &Session, name: &str, file: PathBuf) -> Outcome<()> {
    let request = routes::export_recovery_key(name);
    let action = format!("write the recovery key of project {name} to {}", file.display());
    let key = session.send_or_describe(request, &action).await?;
    write_key(&file, &key.key)?;
    report_written(session, KeyWritten { project: key.project, file })
}

async fn export_kit(session: &Session, name: &str, file: PathBuf) -> Outcome<()> {
    let request = routes::export_recovery_kit(name);
    let action = format!(
        "write the kit of project {name}, with the credentials of its storages, to {}",
        file.display()
    );
    let kit = session.send_or_describe(request, &action).await?;
    write_key(&file, &serde_json::to_string_pretty(&kit).map_err(Error::internal)?)?;
    for key in kit.borg.iter().filter(|key| key.key_export.is_none()) {
        let reason = key.error.as_deref().unwrap_or("unknown reason");
        note(format!(
            "the project kit does not contain the Borg key of {}: {}",
            clean(&key.repository),
            clean(reason)
        ));
    }
    let names: Vec<&str> = kit.storages.iter().map(|storage| storage.name.as_str()).collect();
    note(format!(
        "the project kit contains the credentials of {}; to restore with it: mainstay recover --key {}",
        names.join(", "),
        file.display()
    ));
    report_written(session, KeyWritten { project: kit.project, file })
}

/// Creates a key. It is saved before the wait for the operation, because the server returns it only
/// once.
async fn create_key(
    session: &Session,
    request: Request<RecoveryKeyMade>,
    action: &str,
    file: PathBuf,
) -> Outcome<()> {
    let created = session.send_or_plan(request, action).await?;
    write_key(&file, &created.key)?;
    let operation = session.get(routes::show_operation(&created.operation)).await?;
    session.wait_for_operation(operation).await?;
    report_written(session, KeyWritten { project: created.project, file })
}

fn report_written(session: &Session, key: KeyWritten) -> Outcome<()> {
    session.show(&key)?;
    warn_if_in_data_dir(session, &key.file);
    note("keep the file on another machine: it opens every backup of the project");
    Ok(())
}

pub(super) fn warn_if_in_data_dir(session: &Session, file: &Path) {
    let dir = local_data_dir(session.common.data_dir.as_deref());
    if let (Ok(file), Ok(dir)) = (file.canonicalize(), dir.canonicalize())
        && file.starts_with(&dir)
    {
        note(format!(
            "warning: the file is inside the data directory {}, and would be lost with it",
            dir.display()
        ));
    }
}

/// Writes the file atomically with the mode 0600, and never replaces another file.
pub(super) fn write_key(file: &Path, key: &str) -> Outcome<()> {
    let mut temp = temp_file_beside(file).map_err(|e| Failure::new(Exit::Failed, e.message))?;
    let written = writeln!(temp.as_file_mut(), "{key}")
        .and_then(|()| temp.as_file().sync_all())
        .and_then(|()| temp.persist_noclobber(file).map_err(|e| e.error));
    written.map(drop).map_err(|e| Error::from(e).context(file.display()).into())
}

impl Show for KeyWritten {
    fn to_text(&self) -> String {
        card(&[("project", self.project.clone()), ("file", self.file.display().to_string())])
    }
}

impl Show for RecoveryKeys {
    fn to_text(&self) -> String {
        let rows = grid(
            &["name", "created"],
            self.items
                .iter()
                .map(|key| vec![key.name.clone(), or_dash(key.created_at, local_time)]),
        );
        let last_test = match &self.check {
            None => "not tested yet".into(),
            Some(check) => format!("{}: {}", local_time(check.at), check.detail),
        };
        format!(
            "{}\n\n{rows}",
            card(&[("in every repository", yes_no(self.in_place)), ("last test", last_test)])
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn a_key_is_for_its_owner_and_replaces_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("key");
        write_key(&file, "secret").unwrap();
        assert_eq!(std::fs::read_to_string(&file).unwrap(), "secret\n");
        assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);
        assert!(write_key(&file, "other").is_err());
        assert_eq!(std::fs::read_to_string(&file).unwrap(), "secret\n");
        assert_eq!(
            std::fs::read_dir(dir.path()).unwrap().count(),
            1,
            "nothing half-written is left"
        );
    }
}
