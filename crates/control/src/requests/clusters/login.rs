//! Shows the connection details that a client needs for a cluster, and rotates its password.

use crate::{
    App,
    ops::clusters::rotate_password::{Rotate, State},
    plan::clusters::urls::{UrlForm, UrlForms},
    requests::{
        call::{Call, Plan, Preview},
        clusters::{copy_tokens, impact},
        text_fields::optional_text,
    },
    services::{
        clusters::{certificates, require_running, routes},
        hosts,
    },
};
use mainstay_api_types as dto;
use mainstay_drivers::engine::ClientRouting;
use mainstay_model::{
    ActionKind, Message, Result,
    cluster::{Cluster, SocketAddress},
    credentials::Credentials,
    db_user::DbAccount,
    text::percent_encode,
};
use mainstay_rpc::verbs::EngineProperties;
use mainstay_store as store;

/// Returns the names of the cluster's own user and of its database, which are not secret.
pub async fn show_login(call: Call, id: String) -> Result<dto::ClusterLogin> {
    let app = &call.app;
    let cluster = call.cluster(&id).await?;
    crate::services::clusters::require_managed(&cluster)?;
    let mut conn = app.store.read().await?;
    let accounts = store::accounts::get(&mut conn, app.store.sealer(), &cluster.id).await?;
    Ok(dto::ClusterLogin { user: accounts.user.user, database: accounts.user.database })
}

pub async fn show_credentials(call: Call, id: String) -> Result<dto::Credentials> {
    let cluster = call.cluster(&id).await?;
    if call.actor.copy_scope.is_some() {
        copy_tokens::check_masked(&cluster)?;
    }
    credentials_of(&call.app, &cluster, None).await
}

pub async fn show_db_user_credentials(
    call: Call,
    id: String,
    name: String,
) -> Result<dto::Credentials> {
    let cluster = call.cluster(&id).await?;
    credentials_of(&call.app, &cluster, Some(&name)).await
}

pub async fn rotate_credentials(call: Call, id: String) -> Result<Plan> {
    let cluster = call.unchanged_cluster(&id).await?;
    require_running(&cluster)?;
    let effect = "the password will be changed; the old one will no longer work";
    let preview = Preview::in_cluster::<Rotate>(&cluster, effect);
    let state = State { cluster: cluster.id.clone() };
    Ok(Plan::submit::<Rotate>(call, cluster, state, preview))
}

/// Returns the password and the URLs of the database user `name`. `None` is the cluster's own user.
/// The caller must record the access in the audit log.
pub async fn credentials_of(
    app: &App,
    cluster: &Cluster,
    name: Option<&str>,
) -> Result<dto::Credentials> {
    crate::services::clusters::require_managed(cluster)?;
    let mut accounts =
        store::accounts::get(&mut *app.store.read().await?, app.store.sealer(), &cluster.id)
            .await?;
    let mut disabled_note = None;
    let mut is_pooled = true;
    if let Some(name) = name {
        let DbAccount { user, password, .. } =
            crate::requests::clusters::db_users::find(cluster, &accounts, name)?.clone();
        is_pooled = !user.is_replication_user();
        disabled_note = user.disabled.then(|| {
            let enable = ActionKind::EnableDbUser.on(&cluster.name).target(name);
            Message::new(
                format!("this user is disabled; to let it log in again: {}", enable.command),
                [enable],
            )
        });
        if user.has_expired(app.now()) {
            disabled_note = Some(Message::from("this user has expired".to_string()));
        }
        let login = user.login_name().to_string();
        accounts.user = Credentials {
            user: login,
            password,
            database: user
                .databases
                .into_iter()
                .next()
                .or(user.default_database)
                .or(accounts.user.database),
        };
    }
    // The parts that all URLs have in common.
    let properties = app.first_host_description().await?.engine_properties;
    let properties = properties.get(&cluster.engine);
    let forms = UrlForms::new(cluster, properties, app.options.ca_certificate.as_deref());
    let account = &accounts.user;
    let path = forms.usual.database_path(account.database.as_deref());
    let login = format!("{}:{}", percent_encode(&account.user), account.password.reveal());
    let url_at = |form: &UrlForm, address: String| form.with(format!("{login}@{address}{path}"));
    let shared = &app.options.shared_address;
    let endpoint = shared.apply_to(&cluster.read_write);
    let pooling = cluster.setup.pooling.as_ref().filter(|_| is_pooled);
    let offers_tls =
        impact::total_route_status(app, &cluster.id).await.is_some_and(|route| route.tls);
    let offers_tls = offers_tls || properties.is_some_and(|f| f.has_node_certificates);
    let extra = properties
        .and_then(|properties| properties.extra_endpoint.as_ref())
        .filter(|extra| name.is_none() || extra.admits_db_users)
        .zip(cluster.extra_endpoint())
        .map(|(extra, address)| {
            let forms = UrlForms::of_extra_endpoint(cluster, extra);
            let path = forms.usual.database_path(account.database.as_deref());
            let rest = format!("{login}@{}{path}", shared.apply_to(&address));
            dto::ExtraLogin {
                title: extra.title.clone(),
                url: forms.usual.with(&rest),
                tls_url: forms.verified.filter(|_| offers_tls).map(|form| form.with(&rest)),
            }
        });
    // With several hosts, a client can connect to the endpoint on any of them.
    let mut host_addresses: Vec<_> = hosts::all(app)
        .await?
        .iter()
        .map(|host| routes::address_on(&cluster.read_write, host).to_string())
        .collect();
    host_addresses.dedup();
    let host_list = host_addresses.join(",");
    let options =
        properties.and_then(|f| f.multi_host_options.as_ref()).filter(|_| host_addresses.len() > 1);
    let nodes = app.cluster_nodes(&cluster.id).await?;
    let note = disabled_note
        .or_else(|| certificates::problem(app, &nodes).map(Message::from))
        .or_else(|| login_note(properties?, &endpoint).map(Message::from));
    let (note, note_actions, _) = optional_text(note);
    Ok(dto::Credentials {
        all_hosts_url: options.map(|options| url_at(&forms.usual.and(options), host_list)),
        addresses: if host_addresses.len() > 1 { host_addresses } else { vec![] },
        url: url_at(&forms.usual, endpoint.to_string()),
        pooled_url: pooling.map(|pooling| {
            url_at(&forms.usual, shared.apply_to(&pooling.route.listen).to_string())
        }),
        extra,
        tls_url: forms
            .verified
            .as_ref()
            .filter(|_| offers_tls)
            .map(|form| url_at(form, endpoint.to_string())),
        note,
        note_actions,
        host: endpoint.host,
        port: endpoint.port,
        user: accounts.user.user,
        password: accounts.user.password.reveal().into(),
        database: accounts.user.database,
    })
}

/// Returns the engine's note on connecting. If its clients discover the nodes themselves, the note
/// also names the bootstrap server, because those clients take no URL.
fn login_note(properties: &EngineProperties, endpoint: &SocketAddress) -> Option<String> {
    if properties.clients != ClientRouting::EveryNode {
        return properties.login_note.clone();
    }
    let more = properties.login_note.as_ref().map(|note| format!("; {note}")).unwrap_or_default();
    Some(format!(
        "client libraries do not read the URL: their bootstrap server is {endpoint}{more}"
    ))
}
