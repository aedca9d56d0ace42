//! `mainstay restore extract`: one table into a cluster, or to a file.

use super::download::{refuse_existing, save};
use crate::{
    args::restore::Extract,
    exit::{Failure, Outcome},
    input,
    output::{Show, bytes, card, clean, note},
    session::{Ask, Session, nothing},
};
use mainstay_api_types::{ExtractRequest, OpenBackup, Operation};
use mainstay_client::{With, segment};
use mainstay_model::{Error, ErrorCode, Kind, contents::BackupContents};
use serde::{Deserialize, Serialize};
use std::{
    path::{Path, PathBuf},
    time::Duration,
};

pub async fn run(s: &Session, a: Extract) -> Outcome<()> {
    let Extract { backup, table, keys, database, to, file, rename, replace, until, from_cluster, storage } = a;
    let until = input::moment("--until", until)?;
    let name = table.or(keys);
    if let Some(file) = file {
        let name = name.ok_or_else(|| Failure::usage("--file needs --table"))?;
        return to_file(s, OpenBackup { backup, until, from_cluster, storage }, &name, database.as_deref(), &file).await;
    }
    let to = to.unwrap_or_default();
    let confirm = replace.then(|| to.clone());
    let request = ExtractRequest { backup, until, from_cluster, storage, name, database, to, rename, replace, confirm };
    let ask = Ask::post("/restores/extract", &request);
    if replace {
        s.confirm(&ask, &request.to).await?;
    }
    let Some(o) = s.perform(ask).await? else { return Ok(()) };
    let copied: Extracted = serde_json::from_value(o.output["copied"].clone()).map_err(Error::internal)?;
    s.show(&copied)
}

/// The backup is open only as long as the file is written.
async fn to_file(s: &Session, source: OpenBackup, name: &str, database: Option<&str>, file: &Path) -> Outcome<()> {
    let format = match file.extension().and_then(|e| e.to_str()) {
        Some(format @ ("csv" | "sql")) => format,
        _ => return Err(Failure::usage("the file name must end with .csv or .sql")),
    };
    refuse_existing(s, file)?;
    if s.is_dry_run() {
        note(format!("would write table {name} to {} (not encrypted)", file.display()));
        return Ok(());
    }
    let opening: Operation = s.send(&Ask::post("/opened-backups", &source), false).await?;
    s.remember(&opening.id);
    let path = format!("/opened-backups/{}", segment(&opening.id));
    let mut query = vec![("name", name), ("as", format)];
    query.extend(database.map(|d| ("database", d)));
    let written = match opened(s, &opening.id, &path).await {
        Ok(()) => save(s, &format!("{path}/file"), &query, file).await,
        Err(e) => Err(e),
    };
    let close = Ask::post(format!("/operations/{}/cancel", segment(&opening.id)), &nothing());
    // One that failed is closed already.
    let closed = s.send::<Operation>(&close, false).await;
    let bytes = written?;
    closed?;
    s.show(&Written { table: name.into(), file: file.into(), bytes })
}

async fn opened(s: &Session, operation: &str, path: &str) -> Outcome<()> {
    note("restoring the backup into a temporary instance");
    loop {
        match s.client.get::<BackupContents>(&format!("{path}/contents"), &With::default()).await {
            Ok(_) => return Ok(()),
            Err(e) if e.code == ErrorCode::NotOpen || e.kind == Kind::Unavailable => {}
            Err(e) => return Err(e.into()),
        }
        let now: Operation = s.get(format!("/operations/{}", segment(operation))).await?;
        if now.status.is_over() {
            return Err(Failure::of_operation(&now));
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
}

#[derive(Serialize, Deserialize)]
struct Extracted {
    name: String,
    rows: u64,
    left_out: Vec<String>,
}

impl Show for Extracted {
    fn people(&self) -> String {
        let mut lines = vec![card(&[("copied", self.name.clone()), ("rows", self.rows.to_string())])];
        lines.extend(self.left_out.iter().map(|l| format!("left out: {}", clean(l))));
        lines.join("\n")
    }
}

#[derive(Serialize)]
struct Written {
    table: String,
    file: PathBuf,
    bytes: u64,
}

impl Show for Written {
    fn people(&self) -> String {
        card(&[("table", self.table.clone()), ("file", self.file.display().to_string()), ("size", bytes(self.bytes))])
    }
}
