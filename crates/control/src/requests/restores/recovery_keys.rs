//! Recovery keys: they open a project's repositories without Mainstay. A project can have several,
//! each with a name. All are restic passwords.
//!
//! The keys are saved here, and an operation applies them to every repository. If a storage does
//! not respond, [`crate::tasks::restores::recovery_keys`] does it later. No data is encrypted
//! again: a removed key no longer opens a repository, but someone who used it before may have kept
//! the repository's master key.

use crate::{
    Actor, App,
    ops::{restores::set_recovery_keys, submit},
    services::restores::recovery_keys::{
        self, AdditionalKey, DEFAULT_KEY_NAME, PROJECT_KEY_SECRET,
    },
};
use mainstay_model::{
    ActionKind, Error, ErrorCode, Name, OperationId, ProjectId, Result, Secret, Time,
    project::Project,
};
use mainstay_operations::{LockMode, Submission, Tx};
use mainstay_store as store;
use serde::{Deserialize, Serialize};

/// The most keys of a project, as opening a repository tries each in turn.
const MAX_KEYS: usize = 8;

/// The result of the last check with a recovery key alone.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct KeyCheckResult {
    pub at: Time,
    pub ok: bool,
    pub detail: String,
}

/// A project's keys without their secrets.
#[derive(Debug, Clone, PartialEq)]
pub struct KeysView {
    /// The name of each key, and when it was added. The first key has no time, as it comes with the
    /// project.
    pub names: Vec<(String, Option<Time>)>,
    /// Whether all repositories have exactly these keys.
    pub in_place: bool,
    pub checked: Option<KeyCheckResult>,
}

fn check_result_key(project: &ProjectId) -> String {
    format!("recovery_check/{project}")
}

async fn save_key_list(tx: &mut Tx, project: &ProjectId, named: &[AdditionalKey]) -> Result<()> {
    store::kv::put(
        tx,
        &recovery_keys::additional_keys_entry(project),
        &serde_json::to_string(named).map_err(Error::internal)?,
    )
    .await
}

/// When the keys last changed. Restore tests before that used the old ones.
pub(crate) async fn changed_at(
    conn: &mut sqlx::AnyConnection,
    project: &ProjectId,
) -> Result<Option<Time>> {
    Ok(store::kv::get(conn, &recovery_keys::changed_at_entry(project))
        .await?
        .as_deref()
        .and_then(Time::parse))
}

pub async fn view(app: &App, project: &ProjectId) -> Result<KeysView> {
    let in_place = are_keys_applied(app, project).await?;
    let mut conn = app.store.read().await?;
    let named = recovery_keys::additional_keys(&mut conn, project)
        .await?
        .into_iter()
        .map(|n| (n.name.to_string(), Some(n.created_at)));
    let checked = store::kv::get(&mut conn, &check_result_key(project)).await?;
    Ok(KeysView {
        names: std::iter::once((DEFAULT_KEY_NAME.to_string(), None)).chain(named).collect(),
        in_place,
        checked: checked.and_then(|text| serde_json::from_str(&text).ok()),
    })
}

pub async fn record_check(app: &App, project: &ProjectId, checked: &KeyCheckResult) -> Result<()> {
    let text = serde_json::to_string(checked).map_err(Error::internal)?;
    let mut tx = app.store.begin_write().await?;
    store::kv::put(&mut tx, &check_result_key(project), &text).await?;
    store::commit(tx).await
}

/// Whether all repositories have the current keys. That is so if no fingerprint is stored: new
/// repositories get the current keys when they are created, and only a change must be applied to
/// existing ones.
pub(crate) async fn are_keys_applied(app: &App, project: &ProjectId) -> Result<bool> {
    let applied = app.stored_value(&recovery_keys::applied_fingerprint_entry(project)).await?;
    match applied {
        None => Ok(true),
        Some(applied) => {
            Ok(applied == recovery_keys::fingerprint(&recovery_keys::all(app, project).await?))
        }
    }
}

/// Records that the keys have changed and still have to be applied, by storing a value that matches
/// no fingerprint.
async fn mark_pending(tx: &mut Tx, project: &ProjectId) -> Result<()> {
    store::kv::put(tx, &recovery_keys::applied_fingerprint_entry(project), "pending").await
}

/// Adds a key. Its secret is shown only now.
pub async fn add(
    app: &App,
    by: &Actor,
    project: &Project,
    name: &str,
) -> Result<(Secret, OperationId)> {
    let name = Name::parse(name)?;
    let taken = || {
        Error::conflict(
            ErrorCode::NameTaken,
            format!("project {} already has a recovery key named {name}", project.name),
        )
        .with_field("name")
    };
    if name.as_str() == DEFAULT_KEY_NAME {
        return Err(taken());
    }
    let mut tx = app.store.begin_write().await?;
    let mut named = recovery_keys::additional_keys(&mut tx, &project.id).await?;
    if named.iter().any(|n| n.name == name) {
        return Err(taken());
    }
    // The first key is not in the list.
    if named.len() + 1 >= MAX_KEYS {
        return Err(Error::conflict(
            ErrorCode::TooManyKeys,
            format!("a project can have at most {MAX_KEYS} recovery keys; remove one first"),
        ));
    }
    let key = new_key();
    store::secrets::put(
        &mut tx,
        app.store.sealer(),
        project.id.as_str(),
        &recovery_keys::secret_name(name.as_str()),
        &key,
    )
    .await?;
    named.push(AdditionalKey { name, created_at: app.now() });
    save_key_list(&mut tx, &project.id, &named).await?;
    Ok((key, submit(app, by, project, tx).await?))
}

/// Replaces the first key. The old one no longer opens the repositories.
pub async fn rotate(app: &App, by: &Actor, project: &Project) -> Result<(Secret, OperationId)> {
    let mut tx = app.store.begin_write().await?;
    let key = new_key();
    store::secrets::put(&mut tx, app.store.sealer(), project.id.as_str(), PROJECT_KEY_SECRET, &key)
        .await?;
    recovery_keys::forget_kit(&mut tx, &project.id).await?;
    Ok((key, submit(app, by, project, tx).await?))
}

pub async fn remove(app: &App, by: &Actor, project: &Project, name: &str) -> Result<OperationId> {
    if name == DEFAULT_KEY_NAME {
        let rotate = ActionKind::RotateRecoveryKey.target(&project.name);
        let why = format!(
            "the recovery key {DEFAULT_KEY_NAME} cannot be removed; replace it with {rotate}"
        );
        return Err(Error::conflict(ErrorCode::FirstKey, why).with_action(rotate));
    }
    let mut tx = app.store.begin_write().await?;
    let mut named = recovery_keys::additional_keys(&mut tx, &project.id).await?;
    let before = named.len();
    named.retain(|n| n.name.as_str() != name);
    if named.len() == before {
        return Err(Error::not_found("recovery key", name));
    }
    save_key_list(&mut tx, &project.id, &named).await?;
    submit(app, by, project, tx).await
}

pub(crate) fn new_key() -> Secret {
    Secret::generate(48, rand::random::<u8>)
}

/// Commits the caller's change of the keys, together with the operation that applies them to the
/// repositories.
pub(super) async fn submit(
    app: &App,
    by: &Actor,
    project: &Project,
    mut tx: sqlx::Transaction<'static, sqlx::Any>,
) -> Result<OperationId> {
    mark_pending(&mut tx, &project.id).await?;
    let operation = app.runner.submit_in(&mut tx, submission(project, &by.name)?).await?;
    store::commit(tx).await?;
    app.runner.wake();
    Ok(operation)
}

pub(crate) fn submission(project: &Project, by: &str) -> Result<Submission> {
    let state = set_recovery_keys::State {
        project: project.id.clone(),
        mark: String::new(),
        repositories: 0,
    };
    let subject = submit::subject_of(&project.id, "", project.id.as_str());
    submit::submission::<set_recovery_keys::SetRecoveryKeys>(
        &state,
        Some(subject),
        LockMode::Exclusive,
        by,
    )
}
