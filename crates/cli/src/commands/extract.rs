//! `mainstay restore extract`: one table into a cluster, or to a file.

use super::{
    backup_selector::{find_latest, tell_backup},
    download::{refuse_existing, save},
};
use crate::{
    args::restore::Extract,
    exit::{Failure, Outcome},
    input,
    output::{Show, bytes, card, clean, note},
    session::Session,
};
use mainstay_api_types::{
    ExtractRequest, OpenBackup,
    output::{CopiedItem, RestoredFiles},
    routes,
};
use mainstay_model::{Error, ErrorCode, ErrorKind, restore::is_latest};
use serde::Serialize;
use std::{
    path::{Path, PathBuf},
    time::Duration,
};

pub(crate) async fn run(s: &Session, a: Extract) -> Outcome<()> {
    let Extract {
        backup,
        table,
        keys,
        database,
        to,
        file,
        rename,
        replace,
        until,
        from_cluster,
        storage,
    } = a;
    input::check_source(backup.as_deref(), until.as_deref(), from_cluster.as_deref())?;
    let until = input::moment("--until", until)?;
    let name = table.or(keys);
    if let Some(file) = file {
        let name = name.ok_or_else(|| Failure::usage("--file needs --table"))?;
        return to_file(
            s,
            OpenBackup {
                backup,
                until,
                from_cluster,
                storage,
                table: Some(name.clone()),
                database,
            },
            &name,
            &file,
        )
        .await;
    }
    let to = to.unwrap_or_default();
    let confirm = replace.then(|| to.clone());
    let request = ExtractRequest {
        backup,
        until,
        from_cluster,
        storage,
        name,
        database,
        to,
        rename,
        replace,
        confirm,
    };
    let ask = routes::extract_table(&request);
    if replace {
        s.confirm(&ask, &request.to).await?;
    }
    let Some(done) = s.result(ask).await? else { return Ok(()) };
    tell_backup(s, done.backup.as_str(), request.until.as_ref()).await;
    let copied =
        done.copied.ok_or_else(|| Error::internal("the operation names nothing that it copied"))?;
    s.show(&CopyResult { copied, restored: done.restored })
}

/// The backup is open only as long as the file is written.
async fn to_file(s: &Session, mut source: OpenBackup, name: &str, file: &Path) -> Outcome<()> {
    let format = match file.extension().and_then(|e| e.to_str()) {
        Some(format @ ("csv" | "sql")) => format,
        _ => return Err(Failure::usage("the file name must end with .csv or .sql")),
    };
    refuse_existing(s, file)?;
    // An opened backup does not tell its ID, so `latest` is looked up first. Only the server knows
    // its choice for a point in time or for one storage.
    if source.backup.as_deref().is_some_and(is_latest)
        && source.until.is_none()
        && source.storage.is_none()
        && let Some(cluster) = source.from_cluster.take()
    {
        source.backup = Some(find_latest(s, &cluster).await?);
    }
    if s.is_dry_run() {
        note(format!("would write table {name} to {} (not encrypted)", file.display()));
        return Ok(());
    }
    let opening = s.send(&routes::open_backup(&source)).await?;
    s.remember(&opening.id);
    let mut query = vec![("name", name), ("as", format)];
    query.extend(source.database.as_deref().map(|d| ("database", d)));
    let written = match opened(s, &opening.id).await {
        Ok(partial) => save(s, &routes::export_table(&opening.id).with_query(&query), file)
            .await
            .map(|bytes| (bytes, partial)),
        Err(e) => Err(e),
    };
    let close = routes::cancel_operation(&opening.id);
    // One that failed is closed already.
    let closed = s.send(&close).await;
    let (bytes, partial) = written?;
    closed?;
    s.show(&ExportReport { table: name.into(), file: file.into(), bytes, partial })
}

/// Waits until the backup is open, and returns whether only a part of it was restored.
async fn opened(s: &Session, operation: &str) -> Outcome<bool> {
    note("restoring the backup into a temporary instance");
    loop {
        match s.client.send(&routes::show_backup_contents(operation)).await {
            Ok(contents) => return Ok(contents.partial),
            Err(e) if e.code == ErrorCode::NotOpen || e.kind == ErrorKind::Unavailable => {}
            Err(e) => return Err(e.into()),
        }
        let now = s.get(routes::show_operation(operation)).await?;
        if now.status.is_over() {
            return Err(Failure::of_operation(&now));
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
}

const PARTIAL: &str = "only the files that were needed";
const FULL: &str = "the whole backup";

#[derive(Serialize)]
struct CopyResult {
    #[serde(flatten)]
    copied: CopiedItem,
    restored: Option<RestoredFiles>,
}

impl Show for CopyResult {
    fn people(&self) -> String {
        let mut fields =
            vec![("copied", self.copied.name.clone()), ("rows", self.copied.rows.to_string())];
        fields.extend(self.restored.as_ref().map(|restored| match restored {
            RestoredFiles::Partial { bytes: size } => {
                ("restored", format!("{PARTIAL} ({})", bytes(*size)))
            }
            RestoredFiles::Full { reason } => ("restored", format!("{FULL} ({})", clean(reason))),
        }));
        let mut lines = vec![card(&fields)];
        lines.extend(self.copied.left_out.iter().map(|l| format!("left out: {}", clean(l))));
        lines.join("\n")
    }
}

#[derive(Serialize)]
struct ExportReport {
    table: String,
    file: PathBuf,
    bytes: u64,
    partial: bool,
}

impl Show for ExportReport {
    fn people(&self) -> String {
        let restored = if self.partial { PARTIAL } else { FULL };
        card(&[
            ("table", self.table.clone()),
            ("file", self.file.display().to_string()),
            ("size", bytes(self.bytes)),
            ("restored", restored.into()),
        ])
    }
}
