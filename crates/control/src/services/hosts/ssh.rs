//! Mainstay's own SSH key.

use crate::App;
use mainstay_drivers::ssh::{RemoteMachine, SshCredential, SshPublicKey};
use mainstay_model::{Error, ErrorCode, Result, Secret, fleet::SshLogin};
use mainstay_store as store;
use std::time::Duration;

/// The owner and the kind under which the private key is stored among the secrets.
const OWNER: &str = "installation";
const KIND: &str = "ssh_key";
/// A request waits this long at most for the key to be removed.
const REVOKE_TIMEOUT: Duration = Duration::from_secs(30);

/// Returns Mainstay's private key, and generates it when it is first needed.
async fn own_key(app: &App) -> Result<Secret> {
    let stored =
        store::secrets::get(&mut *app.store.read().await?, app.store.sealer(), OWNER, KIND).await?;
    if let Some(key) = stored {
        return Ok(key);
    }
    // Another request may have stored a key meanwhile, so it is read again in the transaction.
    let mut tx = app.store.begin_write().await?;
    let key = store::secrets::get(&mut tx, app.store.sealer(), OWNER, KIND)
        .await?
        .map_or_else(|| app.ssh.generate_key(), Ok)?;
    store::secrets::put(&mut tx, app.store.sealer(), OWNER, KIND, &key).await?;
    store::commit(tx).await.map(|()| key)
}

pub async fn public_key(app: &App) -> Result<SshPublicKey> {
    app.ssh.public_key(&own_key(app).await?)
}

pub(crate) async fn connect(app: &App, to: &SshLogin) -> Result<Box<dyn RemoteMachine>> {
    app.ssh
        .connect(to, &SshCredential::Key(own_key(app).await?), app.options.own_addresses.clone())
        .await
}

/// Removes Mainstay's key from the machine. If the machine may still accept it, returns why, and
/// what to do by hand.
pub(crate) async fn revoke(app: &App, from: &SshLogin) -> Result<Option<String>> {
    let key = public_key(app).await?;
    let why = match tokio::time::timeout(REVOKE_TIMEOUT, remove_key(app, from, &key)).await {
        Ok(Ok(())) => return Ok(None),
        Ok(Err(e)) => e.message,
        Err(_) => format!("no answer within {} s", REVOKE_TIMEOUT.as_secs()),
    };
    Ok(Some(format!(
        "{from} may still accept Mainstay's SSH key ({why}). If that machine still exists, delete the line with this key from that \
         user's ~/.ssh/authorized_keys: {}",
        key.line
    )))
}

/// Removes the key, and then tries to sign in with it. Only a refused sign-in shows that the key is
/// gone, as sshd may read other files too.
async fn remove_key(app: &App, from: &SshLogin, key: &SshPublicKey) -> Result<()> {
    let Some(remote) = connect_if_accepted(app, from).await? else { return Ok(()) };
    remote.revoke(key).await?;
    match connect_if_accepted(app, from).await? {
        None => Ok(()),
        Some(_) => Err(Error::failed(
            ErrorCode::SshFailed,
            "sshd also reads it from another file; see AuthorizedKeysFile in sshd_config",
        )),
    }
}

/// Like [`connect`], but returns `None` if the machine refuses Mainstay's key.
async fn connect_if_accepted(app: &App, to: &SshLogin) -> Result<Option<Box<dyn RemoteMachine>>> {
    match connect(app, to).await {
        Err(e) if e.code == ErrorCode::SshRefused => Ok(None),
        connected => connected.map(Some),
    }
}
