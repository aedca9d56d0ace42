//! The project's recovery keys, and which of them its repositories have.
//!
//! A *recovery key* opens a project's backups without Mainstay's database. Users save it in a file,
//! the *kit*. The functions named `…_entry` return keys of the store's key-value table.

use crate::App;
use mainstay_model::{Error, Name, ProjectId, RestoreId, Result, Secret, Time};
use mainstay_operations::Tx;
use mainstay_store as store;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

/// The name of the secret with a project's default recovery key.
pub(crate) const PROJECT_KEY_SECRET: &str = "recovery_key";

/// Returns the same keys as [`all`]. Mainstay's own key for the repositories is not among them.
pub async fn recovery_keys(app: &App, project: &ProjectId) -> Result<Vec<Secret>> {
    all(app, project).await
}

/// The name of the secret with the key that a user has given for one recovery.
pub(crate) const RESTORE_KEY_SECRET: &str = "recovery_key";

/// Returns the owner of the secret that holds the key for the duration of this recovery.
pub(crate) fn restore_key_owner(restore: &RestoreId) -> String {
    format!("recover/{restore}")
}

/// Returns the recovery key that the user has given for this recovery.
pub(crate) async fn load_restore_key(app: &App, restore: &RestoreId) -> Result<Secret> {
    let stored = store::secrets::get(
        &mut *app.store.read().await?,
        app.store.sealer(),
        &restore_key_owner(restore),
        RESTORE_KEY_SECRET,
    )
    .await?;
    stored.ok_or_else(|| Error::internal("the recovery has no key"))
}

/// The name of the first key, which every project has.
pub const DEFAULT_KEY_NAME: &str = "default";

/// An additional key, without its secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AdditionalKey {
    pub name: Name,
    pub created_at: Time,
}

/// The entry with the project's list of [`AdditionalKey`]s.
pub(crate) fn additional_keys_entry(project: &ProjectId) -> String {
    format!("recovery_keys/{project}")
}

/// The entry with the [`fingerprint`] of the keys that the project's repositories have.
pub(crate) fn applied_fingerprint_entry(project: &ProjectId) -> String {
    format!("recovery_keys_in_place/{project}")
}

/// The name of the secret that holds the recovery key called `name`.
pub(crate) fn secret_name(name: &str) -> String {
    if name == DEFAULT_KEY_NAME {
        PROJECT_KEY_SECRET.into()
    } else {
        format!("{PROJECT_KEY_SECRET}/{name}")
    }
}

/// Returns the project's additional keys, without their secrets.
pub(crate) async fn additional_keys(
    conn: &mut sqlx::AnyConnection,
    project: &ProjectId,
) -> Result<Vec<AdditionalKey>> {
    let stored = store::kv::get(conn, &additional_keys_entry(project)).await?;
    stored.map_or(Ok(vec![]), |text| serde_json::from_str(&text).map_err(Error::internal))
}

/// Returns all recovery keys of the project, beginning with the default one.
pub async fn all(app: &App, project: &ProjectId) -> Result<Vec<Secret>> {
    let mut conn = app.store.read().await?;
    let names = additional_keys(&mut conn, project).await?;
    let mut keys = Vec::new();
    for name in std::iter::once(DEFAULT_KEY_NAME).chain(names.iter().map(|n| n.name.as_str())) {
        let key = store::secrets::get(
            &mut conn,
            app.store.sealer(),
            project.as_str(),
            &secret_name(name),
        )
        .await?;
        keys.push(key.ok_or_else(|| Error::internal(format!("the recovery key {name} is empty")))?);
    }
    Ok(keys)
}

/// The entry with the time at which keys were last applied to the project's repositories.
pub(crate) fn changed_at_entry(project: &ProjectId) -> String {
    format!("repository_keys_changed/{project}")
}

/// Identifies a set of keys without revealing them.
pub(crate) fn fingerprint(keys: &[Secret]) -> String {
    let mut hasher = Sha256::new();
    for key in keys {
        hasher.update(Sha256::digest(key.reveal()));
    }
    hex::encode(hasher.finalize())
}

/// Records that the repositories have the keys with this fingerprint. If the keys have changed in
/// the meantime, their fingerprint differs and they still have to be applied.
pub(crate) async fn note_applied(
    tx: &mut Tx,
    project: &ProjectId,
    fingerprint: &str,
    now: Time,
) -> Result<()> {
    store::kv::put(tx, &changed_at_entry(project), &now.to_string()).await?;
    store::kv::put(tx, &applied_fingerprint_entry(project), fingerprint).await
}

pub(crate) async fn current_fingerprint(app: &App, project: &ProjectId) -> Result<String> {
    Ok(fingerprint(&all(app, project).await?))
}

fn kit_exported_entry(project: &ProjectId) -> String {
    format!("recovery_kit_exported/{project}")
}

/// When a kit with the current first key was last made. Earlier versions did not record that.
pub(crate) async fn kit_exported_at(conn: &mut Tx, project: &ProjectId) -> Result<Option<Time>> {
    let stored = store::kv::get(conn, &kit_exported_entry(project)).await?;
    Ok(stored.as_deref().and_then(Time::parse))
}

pub async fn note_kit_exported(app: &App, project: &ProjectId, made_at: Time) -> Result<()> {
    let mut tx = app.store.begin_write().await?;
    store::kv::put(&mut tx, &kit_exported_entry(project), &made_at.to_string()).await?;
    store::commit(tx).await
}

/// Forgets that a kit was exported, so that [`kit_exported_at`] returns `None`.
pub(crate) async fn forget_kit(tx: &mut Tx, project: &ProjectId) -> Result<()> {
    store::kv::delete(tx, &kit_exported_entry(project)).await
}

pub(crate) fn new_key() -> Secret {
    Secret::generate(48, rand::random::<u8>)
}
