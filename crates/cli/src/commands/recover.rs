//! The part of `mainstay recover` that talks to a server. The rest of the command is in the binary.

use super::cluster;
use crate::{
    exit::{Exit, Outcome},
    output::{Row, bytes, clean, local, note, or_dash, yes_no},
    session::{Session, choose},
};
use futures::future::LocalBoxFuture;
use mainstay_api_types::{
    FoundRepositoryView, Operation, Recover,
    output::{RestoredToNew, SkippedBackup},
    routes,
};
use mainstay_model::{Error, ErrorCode, amount::approximate_size};

/// The note that follows a recovery with `--as-of`.
pub const READ_ONLY: &str = "the storage is read-only and takes no backups; before its old versions expire, replace its access key and \
                         run: mainstay storage undelete STORAGE";

/// Has the server recover one cluster, and shows the cluster.
pub fn recover_cluster(s: &Session, body: Recover) -> LocalBoxFuture<'_, Outcome> {
    Box::pin(recover_and_show(s, body))
}

async fn recover_and_show(s: &Session, body: Recover) -> Outcome {
    let is_read_only = body.as_of.is_some();
    let Some(operation) = begin(s, body).await? else { return Ok(Exit::Done) };
    let done: RestoredToNew = operation.result()?;
    for SkippedBackup { backup, doubt } in &done.passed_over {
        note(format!("the newer backup {backup} is damaged and was skipped: {doubt}"));
    }
    super::backup_selector::tell_backup_of_restore(s, done.restore.as_str()).await;
    done.emptied.iter().for_each(note);
    let back = cluster::get(s, done.cluster.as_str()).await?;
    s.show(&back)?;
    if is_read_only {
        note(READ_ONLY);
    }
    note(format!("next: mainstay cluster credentials {}", back.name));
    Ok(Exit::Done)
}

/// If the latest backup is suspicious, the user has to choose one.
async fn begin(s: &Session, mut body: Recover) -> Outcome<Option<Operation>> {
    let mut installed = None;
    loop {
        let ask = routes::recover_cluster(&body);
        if s.is_dry_run() {
            return s.perform(ask).await;
        }
        match s.try_send(&ask).await {
            Err(e) if e.code == ErrorCode::ChooseBackup && body.backup.is_none() => {
                body.backup = Some(choose(e).await?);
                body.replay_wal = true;
            }
            Err(e) if e.install.is_some() && installed != e.install => {
                installed.clone_from(&e.install);
                // `engine install` needs a server, which may not run here.
                let needs = e.install.iter().map(|offer| {
                    format!(
                        "{} ({} to download)",
                        offer.label(),
                        approximate_size(offer.download_bytes())
                    )
                });
                s.install(Error {
                    message: format!(
                        "the backup needs {}, which is not installed",
                        String::from_iter(needs)
                    ),
                    ..e
                })
                .await?;
            }
            answer => return s.finish(s.heard(answer)?).await,
        }
    }
}

fn key_fits(found: &FoundRepositoryView) -> String {
    match found.error.as_deref() {
        Some(why) if found.unchecked => format!("unknown: {}", clean(why)),
        Some(why) if found.opens => clean(why),
        _ => yes_no(found.opens),
    }
}

impl Row for FoundRepositoryView {
    const NONE: &'static str = "no backups found";
    const HEADER: &'static [&'static str] =
        &["content", "cluster", "engine", "backups", "newest", "size", "key fits", "id", "storage"];
    fn cells(&self) -> Vec<String> {
        let good: Vec<_> = self.backups.iter().filter(|b| b.error.is_none()).collect();
        let engine = self
            .engine
            .as_deref()
            .map(|e| format!("{e} {}", self.engine_version.as_deref().unwrap_or_default()));
        let unchecked = self.backups.iter().filter(|b| b.unchecked).count();
        let bad = self.backups.iter().filter(|b| b.error.is_some() && !b.unchecked).count();
        let doubtful = good.iter().filter(|b| b.doubt.is_some()).count();
        let less = [(bad, "unusable"), (unchecked, "not checked"), (doubtful, "suspicious")]
            .into_iter()
            .filter(|(n, _)| *n > 0);
        let count =
            less.fold(good.len().to_string(), |text, (n, word)| format!("{text}, {n} {word}"));
        vec![
            self.holds.replace('_', " "),
            clean(self.cluster.as_deref().unwrap_or("-")),
            clean(engine.as_deref().unwrap_or("-")),
            if self.opens && !self.unchecked { count } else { "unknown".into() },
            or_dash(good.first().map(|b| b.created_at), local),
            or_dash(good.first().map(|b| b.data_bytes), bytes),
            key_fits(self),
            self.cluster_id.clone(),
            clean(self.storage.as_deref().unwrap_or("-")),
        ]
    }
}
