//! Keeps the list of a cluster's database users in line with data that is restored. A user that
//! comes with the data gets a new password, so that no old one works again.

use crate::{
    App, app,
    plan::restores::db_users::{DeletedDbUser, Origin, users_at},
    services::hosts::{engines, placement::USER_EXPIRY_PROTOCOL},
};
use mainstay_model::{
    ClusterId, Error, OptionalExtension, Result, Secret, Time,
    backup::Backup,
    credentials::Accounts,
    db_user::{DbAccount, DbUser},
};
use mainstay_operations::Tx;
use mainstay_store as store;
use sqlx::AnyConnection;

/// The name of the list of deleted users. It is stored among the cluster's secrets, so that it is
/// deleted with them.
const DELETED_USERS_SECRET: &str = "deleted_users";
const MAX_DELETED_USERS: usize = 1000;

async fn load_deleted_users(
    app: &App,
    conn: &mut AnyConnection,
    cluster: &ClusterId,
) -> Result<Vec<DeletedDbUser>> {
    let stored =
        store::secrets::get(conn, app.store.sealer(), cluster.as_str(), DELETED_USERS_SECRET)
            .await?;
    stored.map_or(Ok(vec![]), |list| serde_json::from_str(list.reveal()).map_err(Error::internal))
}

/// Remembers a deleted user, as data from before the deletion still contains that user. Only the
/// latest [`MAX_DELETED_USERS`] are kept.
pub(crate) async fn note_deleted(
    app: &App,
    tx: &mut Tx,
    cluster: &ClusterId,
    user: DbUser,
) -> Result<()> {
    let mut all = load_deleted_users(app, tx, cluster).await?;
    all.push(DeletedDbUser { user, at: app.now() });
    let list = serde_json::to_string(&all[all.len().saturating_sub(MAX_DELETED_USERS)..])
        .map_err(Error::internal)?;
    store::secrets::put(
        tx,
        app.store.sealer(),
        cluster.as_str(),
        DELETED_USERS_SECRET,
        &Secret::new(list),
    )
    .await
}

/// Loads the current and the deleted users of the cluster that some data comes from. `None` if its
/// accounts are no longer stored.
async fn load_origin(
    app: &App,
    conn: &mut AnyConnection,
    cluster: &ClusterId,
) -> Result<Option<Origin>> {
    let Some(accounts) =
        store::accounts::get(conn, app.store.sealer(), cluster).await.optional()?
    else {
        return Ok(None);
    };
    Ok(Some(Origin {
        users: accounts.users.into_iter().map(|account| account.user).collect(),
        deleted: load_deleted_users(app, conn, cluster).await?,
    }))
}

/// Returns the users that the backup contains, or with `until` the data of that time. A restore
/// renames the cluster's own database, so their access to it is given the name that `target` has.
pub(crate) async fn users_in_backup(
    app: &App,
    conn: &mut AnyConnection,
    backup: &Backup,
    until: Option<Time>,
    target: &Accounts,
) -> Result<Vec<DbUser>> {
    let Some(metadata) = &backup.metadata else { return Ok(vec![]) };
    let mut users = users_at(
        load_origin(app, conn, &backup.cluster).await?.as_ref(),
        &metadata.users,
        until.unwrap_or(backup.data_as_of()),
    );
    if let Some((old, new)) = metadata.names.get("database").zip(target.user.database.as_ref()) {
        users
            .iter_mut()
            .flat_map(|user| user.databases.iter_mut().chain(&mut user.default_database))
            .filter(|name| *name == old)
            .for_each(|name| name.clone_from(new));
    }
    Ok(users)
}

/// Returns the users that an existing cluster would get with this backup, and does not have, marked
/// as disabled. There are none if the engine does not store users with the data.
pub(crate) async fn users_added_by_restore(
    app: &App,
    backup: &Backup,
    until: Option<Time>,
    target: &Accounts,
) -> Result<Vec<DbUser>> {
    let mut users =
        users_in_backup(app, &mut *app.store.read().await?, backup, until, target).await?;
    users.retain(|user| target.find(&user.name).is_none());
    let are_in_data = !users.is_empty()
        && engines::properties(app, &backup.engine)
            .await?
            .is_some_and(|properties| properties.users_in_data);
    Ok(if are_in_data { mark_disabled(users) } else { vec![] })
}

/// Returns the users that the cluster's own data of the time `at` contains, and that the cluster no
/// longer has. There are none if the engine does not store users with the data.
pub(crate) async fn users_added_by_undo(
    app: &App,
    cluster: &ClusterId,
    engine: &str,
    at: Time,
) -> Result<Vec<DbUser>> {
    let origin =
        load_origin(app, &mut *app.store.read().await?, cluster).await?.unwrap_or_default();
    let mut users = users_at(Some(&origin), &[], at);
    users.retain(|user| origin.users.iter().all(|known| known.name != user.name));
    let are_in_data = !users.is_empty()
        && engines::properties(app, engine)
            .await?
            .is_some_and(|properties| properties.users_in_data);
    Ok(if are_in_data { users } else { vec![] })
}

pub(crate) fn mark_disabled(users: Vec<DbUser>) -> Vec<DbUser> {
    users.into_iter().map(|user| DbUser { disabled: true, ..user }).collect()
}

/// Adds the users with new passwords. Afterwards `users` contains only those that the cluster did
/// not have. Fails if a host of the cluster is so old that it would ignore their expiry.
pub(crate) async fn add(
    app: &App,
    tx: &mut Tx,
    cluster: &ClusterId,
    users: &mut Vec<DbUser>,
) -> Result<()> {
    if users.iter().any(|user| user.expires_at.is_some() && !user.disabled) {
        for node in store::nodes::of_cluster(tx, cluster).await? {
            app.agent.require_protocol(node.host.as_ref(), USER_EXPIRY_PROTOCOL)?;
        }
    }
    change(app, tx, cluster, |accounts| {
        users.retain(|user| accounts.find(&user.name).is_none() && user.name != accounts.user.user);
        users.iter().for_each(|user| {
            accounts.set(&user.name, Some(DbAccount::new(user.clone(), app::new_password())))
        });
    })
    .await
}

/// Undoes [`add`].
pub(crate) async fn undo_add(
    app: &App,
    tx: &mut Tx,
    cluster: &ClusterId,
    users: &[DbUser],
) -> Result<()> {
    change(app, tx, cluster, |accounts| {
        users.iter().for_each(|user| accounts.set(&user.name, None))
    })
    .await
}

/// Changes the cluster's accounts, and saves them if they differ.
pub(crate) async fn change(
    app: &App,
    tx: &mut Tx,
    cluster: &ClusterId,
    change: impl FnOnce(&mut Accounts),
) -> Result<()> {
    let before = store::accounts::get(tx, app.store.sealer(), cluster).await?;
    let mut accounts = before.clone();
    change(&mut accounts);
    if accounts == before {
        Ok(())
    } else {
        store::accounts::put(tx, app.store.sealer(), cluster, &accounts).await
    }
}
