//! Mainstay's own SSH key.

use crate::App;
use mainstay_drivers::ssh::{PublicKey, Remote, SignIn};
use mainstay_model::{Result, Secret, fleet::SshLogin};
use mainstay_store as store;

const OWNER: &str = "installation";
const KIND: &str = "ssh_key";

/// It is made when it is first needed.
async fn own_key(app: &App) -> Result<Secret> {
    let kept = store::secrets::get(&mut *app.store.read().await?, app.store.sealer(), OWNER, KIND).await?;
    if let Some(key) = kept {
        return Ok(key);
    }
    let mut tx = app.store.begin_write().await?;
    let key = store::secrets::get(&mut tx, app.store.sealer(), OWNER, KIND).await?.map_or_else(|| app.ssh.new_key(), Ok)?;
    store::secrets::put(&mut tx, app.store.sealer(), OWNER, KIND, &key).await?;
    store::commit(tx).await.map(|()| key)
}

pub async fn public_key(app: &App) -> Result<PublicKey> {
    app.ssh.public_key(&own_key(app).await?)
}

pub(crate) async fn connect(app: &App, to: &SshLogin) -> Result<Box<dyn Remote>> {
    app.ssh.connect(to, &SignIn::Key(own_key(app).await?), app.options.own_addresses.clone()).await
}
