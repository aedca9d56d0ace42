//! `mainstay backup download`. The file gets its name only when it is complete.

use crate::{
    args::backup::Download,
    exit::{Failure, Outcome},
    output::{Show, bytes, card, note},
    progress::byte_bar,
    session::Session,
};
use futures::StreamExt;
use mainstay_api_types::{
    request::{self, Request},
    routes,
};
use mainstay_model::Error;
use serde::Serialize;
use std::{
    io::Write,
    path::{Path, PathBuf},
};
use tempfile::NamedTempFile;

#[derive(Serialize)]
struct DownloadReport {
    backup: String,
    file: PathBuf,
    bytes: u64,
    encrypted: bool,
}

pub(crate) async fn run(session: &Session, args: Download) -> Outcome<()> {
    refuse_existing(session, &args.file)?;
    let backup = super::backup_selector::resolve(session, args.backup).await?;
    if session.common.dry_run {
        note(format!("would write backup {backup} to {} (not encrypted)", args.file.display()));
        return Ok(());
    }
    let written = save(session, &routes::download_backup(&backup), &args.file).await?;
    session.show(&DownloadReport { backup, file: args.file, bytes: written, encrypted: false })
}

pub(super) fn refuse_existing(session: &Session, file: &Path) -> Outcome<()> {
    if file.exists() && !session.common.yes {
        return Err(Failure::usage(format!(
            "{} already exists; use --yes to replace it",
            file.display()
        )));
    }
    Ok(())
}

/// Downloads to a file, and returns its size.
pub(super) async fn save(
    session: &Session,
    request: &Request<request::Download>,
    target: &Path,
) -> Outcome<u64> {
    note(format!(
        "warning: {} is not encrypted; everyone who can read the file can read the data",
        target.display()
    ));
    let mut file = temp_file_beside(target)?;
    let written = fetch(session, request, &mut file).await?;
    file.as_file().sync_all().map_err(Error::from)?;
    let persisted =
        if session.common.yes { file.persist(target) } else { file.persist_noclobber(target) };
    persisted.map_err(|e| Error::from(e.error).context(target.display()))?;
    Ok(written)
}

/// Creates a temporary file in the same directory, which only its owner can read.
pub(super) fn temp_file_beside(file: &Path) -> Outcome<NamedTempFile> {
    let dir = file.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let created = tempfile::Builder::new().prefix(".mainstay-").suffix(".part").tempfile_in(dir);
    created.map_err(|e| {
        // The error's own text names the temporary file, which the user does not know.
        let reason = if dir.is_dir() { e.kind().to_string() } else { "no such directory".into() };
        let dir = std::path::absolute(dir).unwrap_or_else(|_| dir.to_path_buf());
        Failure::usage(format!(
            "cannot write to {} ({reason}); name a file elsewhere",
            dir.display()
        ))
    })
}

/// Writes the download to `file` and returns its size. Fails if that is not the announced size.
async fn fetch(
    session: &Session,
    request: &Request<request::Download>,
    file: &mut NamedTempFile,
) -> Outcome<u64> {
    let (mut stream, size, _) = session.check_reply(session.client.download(request).await)?;
    let bar = byte_bar(size);
    let mut written = 0u64;
    while let Some(chunk) = stream.next().await {
        // The server can only break off a running download, and cannot send the reason.
        let chunk =
            chunk.map_err(|e| e.with_hint("if this happens again, `mainstay backup verify` tells whether the backup is damaged"))?;
        file.write_all(&chunk).map_err(Error::from)?;
        written += chunk.len() as u64;
        bar.iter().for_each(|bar| bar.set_position(written));
    }
    if size.is_some_and(|expected| expected != written) {
        return Err(Error::integrity(format!(
            "the download is incomplete: received {} of {}",
            bytes(written),
            bytes(size.unwrap_or(0))
        ))
        .into());
    }
    Ok(written)
}

impl Show for DownloadReport {
    fn to_text(&self) -> String {
        card(&[
            ("file", self.file.display().to_string()),
            ("size", bytes(self.bytes)),
            ("encrypted", "no".into()),
        ])
    }
}
