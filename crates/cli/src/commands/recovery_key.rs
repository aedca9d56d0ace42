//! `mainstay project recovery-key …`

use crate::{
    args::project::RecoveryKey as Wanted,
    exit::{Exit, Failure, Outcome},
    output::{Show, card, clean, grid, local, note, or_dash, yes_no},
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

pub(crate) async fn run(s: &Session, a: Wanted) -> Outcome {
    if a.list {
        s.show(&s.get(routes::list_recovery_keys(&a.name)).await?)?;
        return Ok(Exit::Done);
    }
    if let Some(name) = &a.remove {
        let ask = routes::remove_recovery_key(&a.name, name);
        let Some(done) =
            s.at_once(ask, &format!("remove recovery key {name} of project {}", a.name)).await?
        else {
            return Ok(Exit::Done);
        };
        if s.finish(done).await?.is_some() {
            s.show(&s.get(routes::list_recovery_keys(&a.name)).await?)?;
        }
        return Ok(Exit::Done);
    }
    let file = a.file.clone().ok_or_else(|| {
        Failure::usage("--file is missing: it names the file to write the key to")
    })?;
    refuse_existing(&file)?;
    match (&a.add, a.rotate) {
        (None, false) if a.with_storages => kit(s, &a.name, file).await,
        (None, false) => export(s, &a.name, file).await,
        (Some(name), _) => {
            let ask = routes::add_recovery_key(&a.name, &AddRecoveryKey { name: name.clone() });
            make(s, ask, &format!("add recovery key {name} to project {}", a.name), file).await
        }
        (None, true) => {
            let ask = routes::rotate_recovery_key(&a.name);
            make(s, ask, &format!("replace the first recovery key of project {}", a.name), file)
                .await
        }
    }
}

/// The file is refused before the server is asked, so that no look at the key is recorded in vain.
pub(super) fn refuse_existing(file: &Path) -> Outcome<()> {
    if file.symlink_metadata().is_ok() {
        return Err(Failure::new(
            Exit::Conflict,
            format!("{} already exists and is not overwritten; name another file", file.display()),
        ));
    }
    Ok(())
}

async fn export(s: &Session, name: &str, file: PathBuf) -> Outcome {
    let ask = routes::export_recovery_key(name);
    let would = format!("write the recovery key of project {name} to {}", file.display());
    let Some(key) = s.unchecked(ask, &would).await? else { return Ok(Exit::Done) };
    write_key(&file, &key.key)?;
    written(s, KeyWritten { project: key.project, file })
}

async fn kit(s: &Session, name: &str, file: PathBuf) -> Outcome {
    let ask = routes::export_recovery_kit(name);
    let would = format!(
        "write a recovery kit of project {name}, with the credentials of its storages, to {}",
        file.display()
    );
    let Some(kit) = s.unchecked(ask, &would).await? else { return Ok(Exit::Done) };
    write_key(&file, &serde_json::to_string_pretty(&kit).map_err(Error::internal)?)?;
    for key in kit.borg.iter().filter(|k| k.key_export.is_none()) {
        let why = key.error.as_deref().unwrap_or("unknown reason");
        note(format!(
            "the recovery kit does not contain the Borg key of {}: {}",
            clean(&key.repository),
            clean(why)
        ));
    }
    let names: Vec<&str> = kit.storages.iter().map(|s| s.name.as_str()).collect();
    note(format!(
        "the recovery kit contains the credentials of {}; to restore with it: mainstay recover --key {}",
        names.join(", "),
        file.display()
    ));
    written(s, KeyWritten { project: kit.project, file })
}

/// Written before it is waited for: it is shown this once.
async fn make(s: &Session, ask: Request<RecoveryKeyMade>, would: &str, file: PathBuf) -> Outcome {
    let Some(made) = s.at_once(ask, would).await? else { return Ok(Exit::Done) };
    write_key(&file, &made.key)?;
    let operation = s.get(routes::show_operation(&made.operation)).await?;
    match s.finish(operation).await? {
        Some(_) => written(s, KeyWritten { project: made.project, file }),
        None => Ok(Exit::Done),
    }
}

fn written(s: &Session, key: KeyWritten) -> Outcome {
    s.show(&key)?;
    warn_if_in_data_dir(s, &key.file);
    note(
        "keep the file on another machine: it opens every backup of the project. If this machine is lost, no backup can be opened without it",
    );
    Ok(Exit::Done)
}

pub(super) fn warn_if_in_data_dir(s: &Session, file: &Path) {
    let dir = local_data_dir(s.common.data_dir.as_deref());
    if let (Ok(file), Ok(dir)) = (file.canonicalize(), dir.canonicalize())
        && file.starts_with(&dir)
    {
        note(format!(
            "warning: the file is inside the data directory {}, and would be lost with it",
            dir.display()
        ));
    }
}

/// Mode 0600, whole or not at all, and never over another file.
pub(super) fn write_key(file: &Path, key: &str) -> Outcome<()> {
    let dir = file.parent().filter(|p| !p.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let written =
        tempfile::Builder::new().prefix(".mainstay-").tempfile_in(dir).and_then(|mut f| {
            writeln!(f, "{key}")?;
            f.as_file().sync_all()?;
            f.persist_noclobber(file).map_err(|e| e.error)
        });
    written.map(drop).map_err(|e| Error::from(e).context(file.display()).into())
}

impl Show for KeyWritten {
    fn people(&self) -> String {
        card(&[("project", self.project.clone()), ("file", self.file.display().to_string())])
    }
}

impl Show for RecoveryKeys {
    fn people(&self) -> String {
        let rows = grid(
            &["name", "created"],
            self.items.iter().map(|k| vec![k.name.clone(), or_dash(k.created_at, local)]),
        );
        let tried = match &self.check {
            None => "not tested yet".into(),
            Some(c) => format!("{}: {}", local(c.at), c.detail),
        };
        format!(
            "{}\n\n{rows}",
            card(&[("in every repository", yes_no(self.in_place)), ("last test", tried)])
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
