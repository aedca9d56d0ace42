//! `mainstay restore extract`: one table into a cluster, or to a file.

mod missing_rows;
mod opened;

use super::{
    backup_selector::{find_latest, note_backup},
    download::{refuse_existing, save},
};
use crate::{
    args::restore::Extract,
    exit::{Failure, Outcome},
    output::{Show, bytes, card, clean, note},
    session::Session,
};
use mainstay_api_types::{
    ExtractRequest, MissingRowsRequest, OpenBackup,
    output::{CopiedItem, RestoredFiles},
    routes,
};
use mainstay_model::{Error, open_enum::OpenObject, restore::is_latest};
use opened::{announce_backup, wait_until_open};
use serde::Serialize;
use std::path::{Path, PathBuf};

/// Exports a table to `--file`, or else restores a table, keys or a database into the cluster
/// `--to`.
pub(crate) async fn run(session: &Session, mut args: Extract) -> Outcome<()> {
    let backup = args.backup.as_deref();
    let (until, from_cluster) =
        super::change::restore_source(session, backup, args.before, args.until, args.from_cluster)
            .await?;
    // Without `--file`, the parser requires `--to`.
    let to = args.to.unwrap_or_default();
    if args.missing_rows {
        let request = MissingRowsRequest {
            backup: args.backup,
            until,
            from_cluster,
            storage: args.storage,
            to,
            database: args.database,
            tables: args.table,
            allow_changed_parents: args.allow_changed_parents,
            ..MissingRowsRequest::default()
        };
        return missing_rows::run(session, request).await;
    }
    if args.table.len() > 1 {
        return Err(Failure::usage("several --table need --missing-rows; restore one at a time"));
    }
    let is_keys = args.keys.is_some();
    let name = args.table.pop().or(args.keys);
    if let Some(file) = args.file {
        let name = name.ok_or_else(|| Failure::usage("--file needs --table"))?;
        let source = OpenBackup {
            backup: args.backup,
            until,
            from_cluster,
            storage: args.storage,
            table: Some(name.clone()),
            database: args.database,
            ..OpenBackup::default()
        };
        return export_to_file(session, source, &name, &file).await;
    }
    let confirm = args.replace.then(|| to.clone());
    let body = ExtractRequest {
        backup: args.backup,
        until,
        from_cluster,
        storage: args.storage,
        name,
        database: args.database,
        to,
        rename: args.rename,
        replace: args.replace,
        missing_keys: args.missing_keys,
        confirm,
    };
    let request = routes::extract_table(&body);
    if body.replace {
        session.confirm(&request, &body.to).await?;
    }
    if !session.is_dry_run() {
        announce_backup(session, &request).await;
    }
    let result = session.perform_for_result(request).await?;
    note_backup(session, result.backup.as_str(), body.until.as_ref()).await;
    let copied = result
        .copied
        .ok_or_else(|| Error::internal("the operation names nothing that it copied"))?;
    session.show(&CopyResult { copied, restored: result.restored, is_keys })
}

/// Opens the backup in a temporary instance, exports the table, and closes the backup again.
async fn export_to_file(
    session: &Session,
    mut source: OpenBackup,
    name: &str,
    file: &Path,
) -> Outcome<()> {
    let format = match file.extension().and_then(|e| e.to_str()) {
        Some(format @ ("csv" | "sql")) => format,
        _ => return Err(Failure::usage("the file name must end with .csv or .sql")),
    };
    refuse_existing(session, file)?;
    // An opened backup does not tell its ID, so `latest` is looked up first. Only the server knows
    // its choice for a point in time or for one storage.
    if source.backup.as_deref().is_some_and(is_latest)
        && source.until.is_none()
        && source.storage.is_none()
        && let Some(cluster) = source.from_cluster.take()
    {
        source.backup = Some(find_latest(session, &cluster).await?);
    }
    announce_backup(session, &routes::open_backup(&source)).await;
    if session.is_dry_run() {
        note(format!("would write table {name} to {} (not encrypted)", file.display()));
        return Ok(());
    }
    let opening = session.send(&routes::open_backup(&source)).await?;
    session.track_operation(&opening.id);
    let mut query = vec![("name", name), ("as", format)];
    query.extend(source.database.as_deref().map(|database| ("database", database)));
    let written = match wait_until_open(session, &opening.id).await {
        Ok(partial) => save(session, &routes::export_table(&opening.id).with_query(&query), file)
            .await
            .map(|bytes| (bytes, partial)),
        Err(e) => Err(e),
    };
    // The backup stays open as long as its operation runs, so cancelling that closes it.
    let close = routes::cancel_operation(&opening.id);
    // Closing fails too if the operation has failed, so the export's error is returned first.
    let closed = session.send(&close).await;
    let (bytes, partial) = written?;
    closed?;
    session.show(&ExportReport { table: name.into(), file: file.into(), bytes, partial })
}

const PARTIAL: &str = "only the files that were needed, to a temporary instance";
const FULL: &str = "the whole backup, to a temporary instance";

#[derive(Serialize)]
struct CopyResult {
    #[serde(flatten)]
    copied: CopiedItem,
    restored: Option<OpenObject<RestoredFiles>>,
    #[serde(skip)]
    is_keys: bool,
}

impl Show for CopyResult {
    fn to_text(&self) -> String {
        let unit = if self.is_keys { "keys" } else { "rows" };
        let mut fields =
            vec![("copied", self.copied.name.clone()), (unit, self.copied.rows.to_string())];
        fields.extend(self.restored.as_ref().map(|restored| match restored {
            OpenObject::Known(RestoredFiles::Partial { bytes: size }) => {
                ("restored", format!("{PARTIAL} ({})", bytes(*size)))
            }
            OpenObject::Known(RestoredFiles::Full { reason }) => {
                ("restored", format!("{FULL} ({})", clean(reason)))
            }
            OpenObject::Unknown(json) => ("restored", json.to_string()),
        }));
        let mut lines = vec![card(&fields)];
        lines.extend(self.copied.notes.iter().map(|text| format!("note: {}", clean(text))));
        lines.extend(self.copied.left_out.iter().map(|item| format!("left out: {}", clean(item))));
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
    fn to_text(&self) -> String {
        let restored = if self.partial { PARTIAL } else { FULL };
        card(&[
            ("table", self.table.clone()),
            ("file", self.file.display().to_string()),
            ("size", bytes(self.bytes)),
            ("restored", restored.into()),
        ])
    }
}
