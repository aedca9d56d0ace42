//! `mainstay backup download`. The file gets its name only when it is complete.

use crate::{
    args::backup::Download,
    exit::{Exit, Failure, Outcome},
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

pub(crate) async fn run(s: &Session, a: Download) -> Outcome {
    refuse_existing(s, &a.file)?;
    let backup = super::backup_selector::resolve(s, a.backup).await?;
    if s.common.dry_run {
        note(format!("would write backup {backup} to {} (not encrypted)", a.file.display()));
        return Ok(Exit::Done);
    }
    let written = save(s, &routes::download_backup(&backup), &a.file).await?;
    s.show(&DownloadReport { backup, file: a.file, bytes: written, encrypted: false })?;
    Ok(Exit::Done)
}

pub(super) fn refuse_existing(s: &Session, file: &Path) -> Outcome<()> {
    if file.exists() && !s.common.yes {
        return Err(Failure::usage(format!(
            "{} already exists; use --yes to replace it",
            file.display()
        )));
    }
    Ok(())
}

/// Saves what a route sends, and returns its size.
pub(super) async fn save(
    s: &Session,
    request: &Request<request::Download>,
    target: &Path,
) -> Outcome<u64> {
    note(format!(
        "warning: {} is not encrypted; everyone who can read the file can read the data",
        target.display()
    ));
    let mut file = beside(target)?;
    let written = fetch(s, request, &mut file).await?;
    file.as_file().sync_all().map_err(Error::from)?;
    let kept = if s.common.yes { file.persist(target) } else { file.persist_noclobber(target) };
    kept.map_err(|e| Error::from(e.error).context(target.display()))?;
    Ok(written)
}

/// Readable by its owner only, from the first byte.
fn beside(file: &Path) -> Outcome<NamedTempFile> {
    let dir = file.parent().filter(|p| !p.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let made = tempfile::Builder::new().prefix(".mainstay-").suffix(".part").tempfile_in(dir);
    made.map_err(|e| Failure::usage(format!("cannot write to directory {}: {e}", dir.display())))
}

async fn fetch(
    s: &Session,
    request: &Request<request::Download>,
    file: &mut NamedTempFile,
) -> Outcome<u64> {
    let (mut stream, size, _) = s.heard(s.client.download(request).await)?;
    let bar = byte_bar(size);
    let mut written = 0u64;
    while let Some(chunk) = stream.next().await {
        // A download that has begun can only be broken off, without a reason.
        let chunk =
            chunk.map_err(|e| e.with_hint("if this happens again, `mainstay backup verify` tells whether the backup is damaged"))?;
        file.write_all(&chunk).map_err(Error::from)?;
        written += chunk.len() as u64;
        bar.iter().for_each(|b| b.set_position(written));
    }
    if size.is_some_and(|n| n != written) {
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
    fn people(&self) -> String {
        card(&[
            ("file", self.file.display().to_string()),
            ("size", bytes(self.bytes)),
            ("encrypted", "no".into()),
        ])
    }
}
