//! What a client needs to connect to a cluster.

use crate::{
    App,
    requests::impact,
    state::{hosts, routes},
};
use mainstay_model::{
    Result,
    cluster::{Cluster, SocketAddress},
    credentials::Credentials,
};
use mainstay_store as store;

pub struct Login {
    pub user: Credentials,
    pub endpoint: SocketAddress,
    pub url: String,
    /// The endpoint on each host, where there are several and it is for other machines.
    pub addresses: Vec<SocketAddress>,
    /// A URL that names them all, if the engine's clients accept one.
    pub all_hosts_url: Option<String>,
    /// The URL with TLS; `None` where the endpoint does not offer it.
    pub tls_url: Option<String>,
    pub note: Option<String>,
}

/// User, password, endpoint. The look is the caller's to audit.
pub async fn credentials(app: &App, cluster: &Cluster) -> Result<Login> {
    crate::state::clusters::managed(cluster)?;
    let accounts = store::accounts::get(&mut *app.store.read().await?, app.store.sealer(), &cluster.id).await?;
    let facts = app.description().await?.facts;
    let facts = facts.get(&cluster.engine);
    let scheme = facts.map(|f| f.url_scheme.clone()).unwrap_or_default();
    let c = &accounts.user;
    let path = c.database.as_ref().map(|d| format!("/{d}")).unwrap_or_default();
    let endpoint = app.options.shared_address.of(&cluster.read_write);
    let rest = format!("{}:{}@{endpoint}{path}", c.user, c.password.reveal());
    let with_tls = facts.map(|f| f.tls_url.as_str()).filter(|form| !form.is_empty());
    let offers_tls = impact::route(app, &cluster.id).await.is_some_and(|route| route.tls);
    let mut all: Vec<_> = hosts::all(app).await?.iter().map(|host| routes::address_on(&cluster.read_write, host)).collect();
    all.dedup();
    let named = all.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
    let options = facts.and_then(|f| f.multi_host_options.as_ref()).filter(|_| all.len() > 1);
    Ok(Login {
        all_hosts_url: options.map(|options| format!("{scheme}://{}:{}@{named}{path}{options}", c.user, c.password.reveal())),
        addresses: if all.len() > 1 { all } else { vec![] },
        url: format!("{scheme}://{rest}"),
        tls_url: with_tls.filter(|_| offers_tls).map(|form| form.replacen("{}", &rest, 1)),
        note: facts.and_then(|f| f.login_note.clone()),
        endpoint,
        user: accounts.user,
    })
}
