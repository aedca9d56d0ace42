//! Apply a project's recovery keys to all its repositories: only these keys can open them.
//!
//! If a storage does not respond, the others still get the keys. The operation then fails with the
//! name of that storage and is retried automatically.

use crate::{
    App,
    app::call_agent,
    services::{backups::self_backup, restores::recovery_keys, storages::repositories},
};
use mainstay_drivers::storage::{RepositoryKeys, RepositoryRef};
use mainstay_model::{Error, ErrorKind, ProjectId, Result, backup::Backup, output};
use mainstay_operations::{Operation, StepContext, Tx, Wording, steps};
use mainstay_rpc::verbs::EnsureKeys;
use mainstay_store::{self as store, Paging, backups::BackupFilter};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct State {
    pub project: ProjectId,
    /// The fingerprint of the set of keys that was applied.
    pub mark: String,
    /// How many repositories have got the keys.
    pub repositories: u64,
}

steps! {
    Bring = effect("bring", "Add the keys to every repository", no_undo("what is wanted stays wanted")),
    Record = db("record", "Record that the keys are in use", no_undo("they are")),
}

pub struct SetRecoveryKeys;

impl Operation for SetRecoveryKeys {
    type AppState = App;
    type State = State;
    type Steps = Steps;
    const KIND: &'static str = "set_recovery_keys";
    const WORDING: Wording =
        Wording::new("Change recovery keys", "could not change the recovery keys");

    async fn effect(
        &self,
        Effect::Bring: Effect,
        cx: &StepContext<App>,
        state: &mut State,
    ) -> Result<()> {
        apply_keys(cx, state).await
    }

    async fn db(
        &self,
        Db::Record: Db,
        cx: &StepContext<App>,
        tx: &mut Tx,
        state: &mut State,
    ) -> Result<()> {
        recovery_keys::note_applied(tx, &state.project, &state.mark, cx.app.now()).await
    }

    fn output(&self, state: &State) -> impl Serialize {
        output::RecoveryKeysSet { project: state.project.clone(), repositories: state.repositories }
    }
}

/// Gives each repository its keys. If some fail, the others still get them, and the first error is
/// returned.
async fn apply_keys(cx: &StepContext<App>, state: &mut State) -> Result<()> {
    state.mark = recovery_keys::current_fingerprint(&cx.app, &state.project).await?;
    state.repositories = 0;
    let wanted = recovery_keys::recovery_keys(&cx.app, &state.project).await?;
    let mut failed: Vec<(String, Error)> = Vec::new();
    let mut targets = Vec::new();
    for repository in repositories(&cx.app, &state.project).await? {
        targets.push((
            RepositoryKeys { own: repository.keys.own.clone(), recovery: wanted.clone() },
            repository,
        ));
    }
    // The repositories of Mainstay's own backups are in the project's storages too. They get the
    // keys that `self_backup` names for them, and not those of the project.
    for repository in self_backup::repositories(&cx.app, &state.project).await? {
        targets.push((repository.keys.clone(), repository));
    }
    for (keys, repository) in targets {
        let storage = repository.storage.name.clone();
        match call_agent(cx, EnsureKeys { repository, keys }).await {
            Ok(_) => state.repositories += 1,
            // The repository was deleted with its backups.
            Err(e) if e.kind == ErrorKind::NotFound => {}
            Err(e) => failed.push((storage, e)),
        }
    }
    let Some((storage, first)) = failed.first() else { return Ok(()) };
    let others = if failed.len() > 1 {
        format!(" ({} repositories in all)", failed.len())
    } else {
        String::new()
    };
    Err(first.clone().context(format!(
        "storage {storage} does not have the new recovery keys yet; Mainstay will retry{others}"
    )))
}

/// Returns one repository for each cluster and storage in which the project has a backup.
pub(crate) async fn repositories(app: &App, project: &ProjectId) -> Result<Vec<RepositoryRef>> {
    let mut backup_by_repository: BTreeMap<(String, String), (Backup, mainstay_model::StorageId)> =
        BTreeMap::new();
    let mut paging = Paging::default();
    let filter = BackupFilter { project: Some(project.clone()), ..BackupFilter::default() };
    loop {
        let page = store::backups::list(&mut *app.store.read().await?, &filter, &paging).await?;
        for backup in page.items {
            for copy in backup.copies.iter().filter(|c| c.snapshot.is_some()) {
                let repository_key = (backup.cluster.to_string(), copy.storage.to_string());
                backup_by_repository
                    .entry(repository_key)
                    .or_insert_with(|| (backup.clone(), copy.storage.clone()));
            }
        }
        let Some(next) = page.next else { break };
        paging.cursor = Some(next);
    }
    let mut references = Vec::new();
    for (backup, storage) in backup_by_repository.into_values() {
        references.push(repositories::repository_of_backup(app, &backup, &storage).await?);
    }
    Ok(references)
}
