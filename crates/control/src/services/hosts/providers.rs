//! Opens providers, and finds the rows of their machines.

use crate::App;
use mainstay_drivers::provider::{Provider, ProviderSpec};
use mainstay_model::{
    ActionKind, Error, HostId, Message, ProviderId, Result, Secret,
    provider::{Machine, ProviderAccount},
};
use mainstay_store as store;
use std::sync::Arc;

/// The value of the label on everything that this installation creates. It is stored with the first
/// provider.
pub(crate) const INSTALLATION_LABEL_KEY: &str = "installation_label";

pub async fn all(app: &App) -> Result<Vec<ProviderAccount>> {
    store::providers::all(&mut *app.store.read().await?).await
}

pub async fn resolve(app: &App, id_or_name: &str) -> Result<ProviderAccount> {
    let all = all(app).await?;
    let hint = match all.is_empty() {
        true => {
            let add = ActionKind::AddProvider.action();
            Message::new(format!("add one with {add}"), [add])
        }
        false => format!(
            "the providers are {}",
            all.iter().map(|account| account.name.as_str()).collect::<Vec<_>>().join(", ")
        )
        .into(),
    };
    let matching = all.into_iter().find(|account| {
        account.id.as_str() == id_or_name || account.name.eq_ignore_ascii_case(id_or_name.trim())
    });
    matching.ok_or_else(|| Error::not_found("provider", id_or_name).with_hint(hint))
}

/// Returns the client for a stored provider account.
pub async fn open(app: &App, id: &ProviderId) -> Result<Arc<dyn Provider>> {
    let mut conn = app.store.read().await?;
    let account = store::providers::get(&mut conn, id).await?;
    let secret = store::providers::secret(&mut conn, app.store.sealer(), id).await?;
    drop(conn);
    open_with(app, account, secret).await
}

/// Like [`open`], for an account or a secret that need not be stored yet. Before the first provider
/// is stored, the client gets a temporary installation label.
pub(crate) async fn open_with(
    app: &App,
    account: ProviderAccount,
    secret: Secret,
) -> Result<Arc<dyn Provider>> {
    let installation = app.stored_value(INSTALLATION_LABEL_KEY).await?.unwrap_or_else(new_label);
    let is_saved = all(app).await?.iter().any(|saved| saved.id == account.id);
    app.providers.open(&ProviderSpec {
        account,
        secret,
        installation,
        own_addresses: app.options.own_addresses.clone(),
        is_saved,
    })
}

/// Generates a value for [`INSTALLATION_LABEL_KEY`].
pub(crate) fn new_label() -> String {
    hex::encode(rand::random::<[u8; 6]>())
}

pub async fn machines(app: &App) -> Result<Vec<Machine>> {
    store::machines::all(&mut *app.store.read().await?).await
}

pub async fn machine_of(app: &App, host: &HostId) -> Result<Option<Machine>> {
    Ok(machines(app).await?.into_iter().find(|machine| machine.host == *host))
}
