//! Whether the endpoints of a cluster require TLS, and who connects without it.

use crate::{
    App,
    ops::clusters::set_tls::{SetTls, State},
    plan::monitoring::connections::{RECENT_DAYS, plain_text_clients},
    requests::{
        call::{Call, Plan, Preview, Reply},
        clusters::lookup::cluster_etag,
        text_fields::text_list,
    },
    services::clusters::{gateways, require_not_deleted},
};
use mainstay_api_types as dto;
use mainstay_model::{
    ActionKind, Error, ErrorCode, Message, Result, cluster::Cluster, connection::PlainTextClient,
    text::pluralize,
};

/// A dry run names at most this many clients.
const NAMED_CLIENTS: usize = 20;

pub async fn show_tls(call: Call, id: String) -> Result<Reply> {
    let cluster = call.cluster(&id).await?;
    require_endpoints(&cluster)?;
    let (reports, unknown_hosts) = gateways::connections(&call.app, &cluster.id).await?;
    let gaps = gateways::tls_warnings(&call.app, &cluster).await?;
    let enforced = cluster.setup.require_tls && gaps.is_empty();
    let (warnings, warning_messages) =
        text_list(gaps.into_iter().chain(unknown_hosts.into_iter().map(Message::from)));
    let tls = dto::ClusterTls {
        require_tls: cluster.setup.require_tls,
        enforced,
        plain_text_clients: plain_text_clients(&reports, call.app.now()),
        warnings,
        warning_messages,
    };
    Reply::tagged(cluster_etag(&cluster), tls)
}

pub async fn set_tls(call: Call, id: String, request: dto::SetTls) -> Result<Plan> {
    let cluster = call.unchanged_cluster(&id).await?;
    require_not_deleted(&cluster)?;
    require_endpoints(&cluster)?;
    let preview = if request.require_tls {
        gateways::require_tls_support(&call.app, &cluster.id).await?;
        call.preview(preview_lockout(&call.app, &cluster)).await?
    } else {
        let name = &cluster.name;
        Preview::new(format!("clients will be able to connect to {name} with or without TLS"))
    };
    let state = State {
        cluster: cluster.id.clone(),
        require_tls: request.require_tls,
        before: cluster.setup.require_tls,
    };
    Ok(Plan::submit::<SetTls>(call, cluster, state, preview))
}

async fn preview_lockout(app: &App, cluster: &Cluster) -> Result<Preview> {
    let (reports, unknown_hosts) = gateways::connections(app, &cluster.id).await?;
    let clients = plain_text_clients(&reports, app.now());
    let is_complete = unknown_hosts.is_empty();
    let summary = format!(
        "every endpoint of {} will refuse clients without TLS; their open connections will be closed",
        cluster.name
    );
    let all_clear = (is_complete && clients.is_empty()).then(|| {
        format!("the log of connections has no client without TLS in the last {RECENT_DAYS} days")
    });
    let closed_count = is_complete.then(|| clients.iter().map(|client| client.open).sum::<u64>());
    Ok(Preview::new(summary)
        .also_all(all_clear)
        .number("connections_cut", closed_count)
        .warn(lockout_warnings(&clients))
        .warn(unknown_hosts))
}

/// Returns warnings that name the clients that will be refused once TLS is required.
fn lockout_warnings(clients: &[PlainTextClient]) -> Vec<Message> {
    let sentence = |client: &PlainTextClient| match client.last_at.filter(|_| client.open == 0) {
        Some(at) => format!(
            "{} last connected without TLS at {}, and will be refused",
            client.address,
            at.format_utc()
        ),
        None => format!(
            "{} has {} without TLS, and will be refused",
            client.address,
            pluralize(client.open, "open connection")
        ),
    };
    let mut warnings: Vec<Message> =
        clients.iter().take(NAMED_CLIENTS).map(sentence).map(Message::from).collect();
    if clients.len() > NAMED_CLIENTS {
        let list = ActionKind::ShowTls.action();
        let warning = format!("{} addresses use plain text; {list} lists them all", clients.len());
        warnings.push(Message::new(warning, [list]));
    }
    warnings
}

pub(crate) fn require_endpoints(cluster: &Cluster) -> Result<()> {
    if cluster.setup.attached {
        let sentence = format!(
            "cluster {} is attached: its clients do not connect through Mainstay, which can neither see them nor require TLS of them",
            cluster.name
        );
        return Err(Error::conflict(ErrorCode::Attached, sentence));
    }
    Ok(())
}
