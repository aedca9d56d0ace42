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
    requests::{
        call::{Call, Reply},
        monitoring::doctor,
        people::{lookup::project_in_path, projects},
    },
    services::restores::recovery_keys::{
        self, AdditionalKey, DEFAULT_KEY_NAME, PROJECT_KEY_SECRET, new_key,
    },
};
use mainstay_api_types as dto;
use mainstay_model::{
    ActionKind, Error, ErrorCode, Name, OperationId, ProjectId, Result, Time, project::Project,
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

/// Returns the secret of the first key, and records that it was exported.
pub async fn export_recovery_key(call: Call, _project: String) -> Result<dto::RecoveryKey> {
    let project = project_in_path(&call);
    let key = projects::recovery_key(&call.app, &project.id).await?;
    mark_exported(&call.app, &project.id).await?;
    Ok(dto::RecoveryKey { project: project.name.to_string(), key: key.reveal().into() })
}

pub(super) async fn mark_exported(app: &App, project: &ProjectId) -> Result<()> {
    let mut tx = app.store.begin_write().await?;
    store::kv::put(&mut tx, &projects::export_marker_key(project), &app.now().to_string()).await?;
    store::commit(tx).await
}

/// Lists the names of the keys, without their secrets.
pub async fn list_recovery_keys(call: Call, _project: String) -> Result<dto::RecoveryKeys> {
    let app = &call.app;
    let project = &project_in_path(&call).id;
    let in_place = are_keys_applied(app, project).await?;
    let additional = recovery_keys::additional_keys(&mut *app.store.read().await?, project).await?;
    let check = last_check(app, project).await?;
    let kit = doctor::project_kit_facts(app, project).await?;
    // The first key has no time, as it comes with the project.
    let mut items = vec![dto::NamedKey { name: DEFAULT_KEY_NAME.into(), created_at: None }];
    for key in additional {
        items.push(dto::NamedKey { name: key.name.to_string(), created_at: Some(key.created_at) });
    }
    Ok(dto::RecoveryKeys {
        kit_saved_at: kit.saved_at,
        kit_missing_storages: kit.missing_storages(),
        items,
        in_place,
        check: check.map(|KeyCheckResult { at, ok, detail }| dto::RecoveryCheck { at, ok, detail }),
    })
}

pub(crate) async fn last_check(app: &App, project: &ProjectId) -> Result<Option<KeyCheckResult>> {
    let stored = app.stored_value(&check_result_key(project)).await?;
    Ok(stored.and_then(|text| serde_json::from_str(&text).ok()))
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
pub async fn add_recovery_key(
    call: Call,
    _project: String,
    request: dto::AddRecoveryKey,
) -> Result<dto::RecoveryKeyMade> {
    let app = &call.app;
    let project = project_in_path(&call);
    let name = Name::parse(&request.name)?;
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
    let operation = submit(app, &call.actor, project, tx).await?;
    Ok(dto::RecoveryKeyMade {
        project: project.name.to_string(),
        name: request.name,
        key: key.reveal().into(),
        operation: operation.to_string(),
    })
}

/// Replaces the first key. The old one no longer opens the repositories.
pub async fn rotate_recovery_key(call: Call, _project: String) -> Result<dto::RecoveryKeyMade> {
    let app = &call.app;
    let project = project_in_path(&call);
    let mut tx = app.store.begin_write().await?;
    let key = new_key();
    store::secrets::put(&mut tx, app.store.sealer(), project.id.as_str(), PROJECT_KEY_SECRET, &key)
        .await?;
    recovery_keys::forget_kit(&mut tx, &project.id).await?;
    let operation = submit(app, &call.actor, project, tx).await?;
    mark_exported(app, &project.id).await?;
    Ok(dto::RecoveryKeyMade {
        project: project.name.to_string(),
        name: DEFAULT_KEY_NAME.into(),
        key: key.reveal().into(),
        operation: operation.to_string(),
    })
}

pub async fn remove_recovery_key(call: Call, _project: String, name: String) -> Result<Reply> {
    let project = project_in_path(&call);
    if name == DEFAULT_KEY_NAME {
        let rotate = ActionKind::RotateRecoveryKey.target(&project.name);
        let why = format!(
            "the recovery key {DEFAULT_KEY_NAME} cannot be removed; replace it with {rotate}"
        );
        return Err(Error::conflict(ErrorCode::FirstKey, why).with_action(rotate));
    }
    let mut tx = call.app.store.begin_write().await?;
    let mut named = recovery_keys::additional_keys(&mut tx, &project.id).await?;
    let before = named.len();
    named.retain(|n| n.name.as_str() != name);
    if named.len() == before {
        return Err(Error::not_found("recovery key", &name));
    }
    save_key_list(&mut tx, &project.id, &named).await?;
    submit(&call.app, &call.actor, project, tx).await.map(Reply::started)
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
