//! What a client needs to connect to a cluster.

use crate::{
    App,
    requests::clusters::impact,
    state::{clusters::routes, hosts},
};
use mainstay_model::{
    Result,
    cluster::{Cluster, SocketAddress},
    credentials::Credentials,
    db_user::Account,
};
use mainstay_store as store;

pub struct Login {
    pub user: Credentials,
    pub endpoint: SocketAddress,
    pub url: String,
    /// Through the connection pooler, if that is on.
    pub pooled_url: Option<String>,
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
    credentials_of(app, cluster, None).await
}

/// The same for a database user, or for the cluster's own.
pub async fn credentials_of(app: &App, cluster: &Cluster, name: Option<&str>) -> Result<Login> {
    crate::state::clusters::managed(cluster)?;
    let mut accounts = store::accounts::get(&mut *app.store.read().await?, app.store.sealer(), &cluster.id).await?;
    let (mut disabled, mut is_pooled) = (None, true);
    if let Some(name) = name {
        let Account { user, password } = crate::requests::clusters::db_users::find(cluster, &accounts, name)?.clone();
        is_pooled = !user.replicates();
        disabled = user.disabled.then(|| format!("this user is disabled; to enable it: mainstay db-user enable {} {name}", cluster.name));
        accounts.user = Credentials { user: user.name, password, database: user.databases.into_iter().next().or(accounts.user.database) };
    }
    let facts = app.description().await?.facts;
    let facts = facts.get(&cluster.engine);
    let scheme = facts.map(|f| f.url_scheme.clone()).unwrap_or_default();
    let c = &accounts.user;
    let path = c.database.as_ref().map(|d| format!("/{}", encoded(d))).unwrap_or_default();
    let endpoint = app.options.shared_address.of(&cluster.read_write);
    let rest = format!("{}:{}@{endpoint}{path}", encoded(&c.user), c.password.reveal());
    let with_tls = facts.map(|f| f.tls_url.as_str()).filter(|form| !form.is_empty());
    let offers_tls = impact::route(app, &cluster.id).await.is_some_and(|route| route.tls);
    let mut all: Vec<_> = hosts::all(app).await?.iter().map(|host| routes::address_on(&cluster.read_write, host)).collect();
    all.dedup();
    let named = all.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
    let options = facts.and_then(|f| f.multi_host_options.as_ref()).filter(|_| all.len() > 1);
    Ok(Login {
        all_hosts_url: options.map(|options| format!("{scheme}://{}:{}@{named}{path}{options}", encoded(&c.user), c.password.reveal())),
        addresses: if all.len() > 1 { all } else { vec![] },
        url: format!("{scheme}://{rest}"),
        pooled_url: cluster.setup.pooling.as_ref().filter(|_| is_pooled).map(|pooling| {
            format!(
                "{scheme}://{}:{}@{}{path}",
                encoded(&c.user),
                c.password.reveal(),
                app.options.shared_address.of(&pooling.route.listen)
            )
        }),
        tls_url: with_tls.filter(|_| offers_tls).map(|form| form.replacen("{}", &rest, 1)),
        note: disabled.or_else(|| facts.and_then(|f| f.login_note.clone())),
        endpoint,
        user: accounts.user,
    })
}

/// For a part of a URL.
fn encoded(name: &str) -> String {
    name.bytes()
        .map(|b| if b.is_ascii_alphanumeric() || b"-._~".contains(&b) { char::from(b).into() } else { format!("%{b:02X}") })
        .collect()
}
