//! The part of `mainstay recover` that talks to a server. The rest of the command is in the binary.

use super::cluster;
use crate::{
    exit::{Outcome, to_exit},
    output::{Row, bytes, clean, local_time, note, or_dash, yes_no},
    session::{Session, ask_for_choice},
};
use futures::future::LocalBoxFuture;
use mainstay_api_types::{
    FoundRepositoryView, Operation, Recover,
    output::{RestoredToNew, SkippedBackup},
    routes,
};
use mainstay_model::{Error, ErrorCode, amount::approximate_size};

/// The note that follows a recovery with `--as-of`.
pub const READ_ONLY_NOTE: &str = "the storage is read-only and takes no backups; before its old versions expire, replace its access key and \
                         run: mainstay storage undelete STORAGE";

/// Has the server recover one cluster, and shows the cluster.
pub fn recover_cluster(session: &Session, body: Recover) -> LocalBoxFuture<'_, Outcome> {
    Box::pin(async { to_exit(recover_and_show(session, body).await) })
}

async fn recover_and_show(session: &Session, body: Recover) -> Outcome<()> {
    let is_read_only = body.as_of.is_some();
    let operation = start_and_wait(session, body).await?;
    let result: RestoredToNew = operation.result()?;
    for SkippedBackup { backup, doubt } in &result.passed_over {
        note(format!("the newer backup {backup} is damaged and was skipped: {doubt}"));
    }
    super::backup_selector::note_backup_of_restore(session, result.restore.as_str()).await;
    result.emptied.iter().for_each(note);
    let cluster = cluster::get(session, result.cluster.as_str()).await?;
    session.show(&cluster)?;
    if !cluster.allow_list.is_empty() {
        note(format!(
            "only the addresses in its allow-list can connect; to admit others: mainstay cluster allow {} --add NETWORK",
            cluster.name
        ));
    }
    if is_read_only {
        note(READ_ONLY_NOTE);
    }
    note(format!("next: mainstay cluster credentials {}", cluster.name));
    Ok(())
}

/// Starts the recovery and waits for it. If the latest backup is suspicious, the user has to choose
/// one.
async fn start_and_wait(session: &Session, mut body: Recover) -> Outcome<Operation> {
    // The engines that were last installed. The same offer is not accepted twice in a row.
    let mut installed = None;
    loop {
        let request = routes::recover_cluster(&body);
        if session.is_dry_run() {
            return session.perform(request).await;
        }
        match session.try_send(&request).await {
            Err(e) if e.code == ErrorCode::ChooseBackup && body.backup.is_none() => {
                body.backup = Some(ask_for_choice(e).await?);
                body.replay_wal = true;
            }
            Err(e) if e.install.is_some() && installed != e.install => {
                installed.clone_from(&e.install);
                // The refusal is reworded so that it does not suggest `engine install`, which needs
                // a server that may not run here.
                let needs = e.install.iter().map(|offer| {
                    format!(
                        "{} ({} to download)",
                        offer.label(),
                        approximate_size(offer.download_bytes())
                    )
                });
                session
                    .install(Error {
                        message: format!(
                            "the backup needs {}, which is not installed",
                            String::from_iter(needs)
                        ),
                        ..e
                    })
                    .await?;
            }
            reply => return session.wait_for_operation(session.check_reply(reply)?).await,
        }
    }
}

/// Says whether the key opens the repository, or why that is unknown.
fn describe_key_fit(repository: &FoundRepositoryView) -> String {
    match repository.error.as_deref() {
        Some(reason) if repository.unchecked => format!("unknown: {}", clean(reason)),
        Some(reason) if repository.opens => clean(reason),
        _ => yes_no(repository.opens),
    }
}

impl Row for FoundRepositoryView {
    const EMPTY_MESSAGE: &'static str = "no backups found";
    const HEADER: &'static [&'static str] =
        &["content", "cluster", "engine", "backups", "newest", "size", "key fits", "id", "storage"];
    fn cells(&self) -> Vec<String> {
        let good: Vec<_> = self.backups.iter().filter(|backup| backup.error.is_none()).collect();
        let engine = self.engine.as_deref().map(|engine| {
            format!("{engine} {}", self.engine_version.as_deref().unwrap_or_default())
        });
        let unchecked = self.backups.iter().filter(|backup| backup.unchecked).count();
        let unusable = self
            .backups
            .iter()
            .filter(|backup| backup.error.is_some() && !backup.unchecked)
            .count();
        let doubtful = good.iter().filter(|backup| backup.doubt.is_some()).count();
        let others = [(unusable, "unusable"), (unchecked, "not checked"), (doubtful, "suspicious")]
            .into_iter()
            .filter(|(n, _)| *n > 0);
        let count =
            others.fold(good.len().to_string(), |text, (n, word)| format!("{text}, {n} {word}"));
        vec![
            self.holds.replace('_', " "),
            clean(self.cluster.as_deref().unwrap_or("-")),
            clean(engine.as_deref().unwrap_or("-")),
            if self.opens && !self.unchecked { count } else { "unknown".into() },
            or_dash(good.first().map(|backup| backup.created_at), local_time),
            or_dash(good.first().map(|backup| backup.data_bytes), bytes),
            describe_key_fit(self),
            self.cluster_id.clone(),
            clean(self.storage.as_deref().unwrap_or("-")),
        ]
    }
}
