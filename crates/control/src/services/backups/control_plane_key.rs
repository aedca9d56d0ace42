//! The keys of Mainstay's own backups, and whether an administrator has saved the control-plane
//! key.
//!
//! These keys are not stored with the keys of clusters. The recovery of a cluster adds the keys
//! that are stored for its ID to the repository that the user provides. The owner of a project
//! could provide a prepared repository with the ID of these backups, and so have their key added to
//! a repository whose master key that owner knows.
//!
//! Two keys open these backups: an internal one that Mainstay uses, and the *control-plane key*,
//! which an administrator saves in a file (the *kit*) for disaster recovery.

use crate::{App, app};
use mainstay_drivers::storage::RepositoryKeys;
use mainstay_model::{ClusterId, Error, Result, Secret, Time, control_plane_key};
use mainstay_operations::Tx;
use mainstay_store::{self as store, Store};

// The owner and the names of the encrypted secrets.
const SECRET_OWNER: &str = "installation";
const INTERNAL_KEY_SECRET: &str = "control_plane_repository_key";
const CONTROL_PLANE_KEY_SECRET: &str = "control_plane_key";
const RECOVERED_WITH_SECRET: &str = "control_plane_key_of_recovery";

// Keys of the store's key-value table.
const REPOSITORY_ID_ENTRY: &str = "control_plane_key_repository";
const SAVED_AT_ENTRY: &str = "control_plane_key_saved_at";

/// The object of the alert about a key that is not saved.
pub(crate) const ALERT_OBJECT: &str = "control_plane_key";

pub(crate) struct Keys {
    /// The backups are in repositories like those of clusters, under this ID.
    pub(crate) repository: ClusterId,
    /// Mainstay's own key for the repositories. It never leaves Mainstay.
    own: Secret,
    /// The control-plane key.
    pub(crate) key: Secret,
}

impl Keys {
    pub(crate) fn of_repository(&self) -> RepositoryKeys {
        RepositoryKeys { own: self.own.clone(), recovery: vec![self.key.clone()] }
    }
}

/// Returns the keys, and generates them when they are first needed.
pub(crate) async fn load_or_generate(app: &App) -> Result<Keys> {
    let stored = load_keys(app, &mut *app.store.read().await?).await?;
    if let Some(keys) = stored {
        return Ok(keys);
    }
    let mut tx = app.store.begin_write().await?;
    let keys = load_or_generate_in(app, &mut tx).await?;
    store::commit(tx).await.map(|()| keys)
}

pub(crate) async fn load_or_generate_in(app: &App, tx: &mut Tx) -> Result<Keys> {
    if let Some(keys) = load_keys(app, tx).await? {
        return Ok(keys);
    }
    let keys = Keys {
        repository: control_plane_key::new_repository_id()?,
        own: app::new_password(),
        key: new_key(),
    };
    store::kv::put(tx, REPOSITORY_ID_ENTRY, keys.repository.as_str()).await?;
    store::secrets::put(tx, app.store.sealer(), SECRET_OWNER, INTERNAL_KEY_SECRET, &keys.own)
        .await?;
    store::secrets::put(tx, app.store.sealer(), SECRET_OWNER, CONTROL_PLANE_KEY_SECRET, &keys.key)
        .await?;
    Ok(keys)
}

async fn load_keys(app: &App, conn: &mut sqlx::AnyConnection) -> Result<Option<Keys>> {
    let Some(id) = store::kv::get(conn, REPOSITORY_ID_ENTRY).await? else { return Ok(None) };
    let own =
        store::secrets::get(conn, app.store.sealer(), SECRET_OWNER, INTERNAL_KEY_SECRET).await?;
    let key = store::secrets::get(conn, app.store.sealer(), SECRET_OWNER, CONTROL_PLANE_KEY_SECRET)
        .await?;
    match (ClusterId::parse(&id), own, key) {
        (Some(repository), Some(own), Some(key)) => Ok(Some(Keys { repository, own, key })),
        _ => Err(Error::internal("the keys of Mainstay's own backups are incomplete")),
    }
}

fn new_key() -> Secret {
    control_plane_key::new_key(&Secret::generate(48, rand::random::<u8>))
}

/// Generates a new control-plane key. The repositories do not have it yet, and nobody has saved it.
pub(crate) async fn replace(app: &App, tx: &mut Tx) -> Result<()> {
    load_or_generate_in(app, tx).await?;
    store::secrets::put(tx, app.store.sealer(), SECRET_OWNER, CONTROL_PLANE_KEY_SECRET, &new_key())
        .await?;
    store::kv::delete(tx, SAVED_AT_ENTRY).await
}

/// When an administrator saved the current control-plane key, or `None` if nobody has.
pub async fn saved_at(app: &App) -> Result<Option<Time>> {
    let stored = app.stored_value(SAVED_AT_ENTRY).await?;
    Ok(stored.as_deref().and_then(Time::parse))
}

pub(crate) async fn note_saved(tx: &mut Tx, now: Time) -> Result<()> {
    store::kv::put(tx, SAVED_AT_ENTRY, &now.to_string()).await
}

/// The key that opened the backup of Mainstay's database.
pub struct UsedKey<'a> {
    pub key: &'a Secret,
    /// When its kit was made. `None` for a key without a kit.
    pub kit_made_at: Option<Time>,
    /// Whether another storage has own backups that this key no longer opens.
    pub is_refused_elsewhere: bool,
}

/// Decides which control-plane key a recovered database goes on with. Usually it is the key that
/// opened the backup, as the administrator has that one. If the database has a newer key, that
/// stays; if another storage shows that the key was replaced, a new one is generated. Both cases
/// return a warning. Any other kind of key than a control-plane key changes nothing.
pub async fn reconcile_after_recovery(
    recovered: &Store,
    used: &UsedKey<'_>,
    backup_at: Time,
    now: Time,
) -> Result<Option<String>> {
    if !control_plane_key::is_key(used.key) {
        return Ok(None);
    }
    let mut tx = recovered.begin_write().await?;
    let sealer = recovered.sealer();
    store::secrets::put(&mut tx, sealer, SECRET_OWNER, RECOVERED_WITH_SECRET, used.key).await?;
    let differs_from_stored =
        store::secrets::get(&mut tx, sealer, SECRET_OWNER, CONTROL_PLANE_KEY_SECRET)
            .await?
            .is_some_and(|key| key != *used.key);
    let warning = if differs_from_stored && used.kit_made_at.is_some_and(|at| at < backup_at) {
        Some("the key was replaced after this kit was made; the newer key stays in force, so keep its kit".into())
    } else if used.is_refused_elsewhere {
        store::secrets::put(&mut tx, sealer, SECRET_OWNER, CONTROL_PLANE_KEY_SECRET, &new_key())
            .await?;
        store::kv::delete(&mut tx, SAVED_AT_ENTRY).await?;
        let warning = "the key of this kit was replaced: another storage has backups of Mainstay that it does not open, and they may be \
                       newer. Use the newest kit if you have it. Otherwise Mainstay gets a new key; save it with `mainstay backup \
                       control-plane --save-kit FILE`";
        Some(warning.into())
    } else {
        store::secrets::put(&mut tx, sealer, SECRET_OWNER, CONTROL_PLANE_KEY_SECRET, used.key)
            .await?;
        note_saved(&mut tx, used.kit_made_at.unwrap_or(now)).await?;
        None
    };
    store::commit(tx).await.map(|()| warning)
}

/// Whether this database was recovered, and the key is the one that opened its backup, or its
/// current one.
pub async fn was_recovered_with(opened: &Store, key: &Secret) -> Result<bool> {
    let mut conn = opened.read().await?;
    let used = store::secrets::get(&mut conn, opened.sealer(), SECRET_OWNER, RECOVERED_WITH_SECRET)
        .await?;
    let current =
        store::secrets::get(&mut conn, opened.sealer(), SECRET_OWNER, CONTROL_PLANE_KEY_SECRET)
            .await?;
    Ok(used.is_some_and(|used| used == *key || current.as_ref() == Some(key)))
}

/// The key with which the Mainstay of this database opens its own backups.
pub async fn own_key(recovered: &Store) -> Result<Option<Secret>> {
    store::secrets::get(
        &mut *recovered.read().await?,
        recovered.sealer(),
        SECRET_OWNER,
        INTERNAL_KEY_SECRET,
    )
    .await
}
