//! The handlers for required TLS, and the log of connections.

use crate::{
    auth::Caller,
    body::{Json as Body, Query},
    problem::Answer,
    routes::{
        answers::{DryRunPlan, accepted, with_etag},
        on_cluster::{OnCluster, find, tag},
    },
    shared::ApiState,
    views,
};
use axum::{
    Extension, Json,
    extract::{Path, State},
    response::IntoResponse,
};
use mainstay_api_types as dto;
use mainstay_control::{
    ops::clusters::set_tls::SetTls,
    plan::monitoring::connections::RECENT_DAYS,
    requests::{
        clusters::tls,
        monitoring::connections::{self, ConnectionFilter},
    },
};
use mainstay_model::{
    ActionKind, Error, Message,
    connection::{LoggedConnections, LoggedLogins, PlainTextClient},
    open_enum::OpenEnum,
    text::pluralize,
};
use std::net::IpAddr;

/// A dry run names at most this many clients.
const NAMED_CLIENTS: usize = 20;

pub(crate) async fn show_tls(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    let cluster = find(&shared, &caller, &id).await?;
    let view = tls::show(&shared.app, &cluster).await?;
    let left_out = view.left_out.into_iter().map(Message::from);
    let (warnings, warning_messages) = views::text_list(view.gaps.iter().cloned().chain(left_out));
    let response = dto::ClusterTls {
        require_tls: cluster.setup.require_tls,
        enforced: cluster.setup.require_tls && view.gaps.is_empty(),
        plain_text_clients: view.plain_text_clients,
        warnings,
        warning_messages,
    };
    Ok(with_etag(&tag(&cluster), Json(response)))
}

pub(crate) async fn set_tls(on: OnCluster, Body(body): Body<dto::SetTls>) -> Answer {
    let shared = &on.shared;
    let cluster = on.cluster().await?;
    if !on.is_dry_run() {
        return accepted(
            shared,
            &tls::set(&shared.app, &on.caller.actor, &cluster, body.require_tls).await?,
            None,
        )
        .await;
    }
    tls::validate_change(&shared.app, &cluster, body.require_tls).await?;
    let dry_run = |summary: String| DryRunPlan::of::<SetTls>(summary).locking(cluster.id.as_str());
    if !body.require_tls {
        return dry_run(format!(
            "clients will be able to connect to {} with or without TLS",
            cluster.name
        ))
        .planned(shared)
        .await;
    }
    let view = tls::show(&shared.app, &cluster).await?;
    let clients = view.plain_text_clients;
    // `left_out` has a sentence for each host whose clients are unknown.
    let is_complete = view.left_out.is_empty();
    let mut dry_run = dry_run(format!(
        "every endpoint of {} will refuse clients without TLS; their open connections will be closed",
        cluster.name
    ));
    if is_complete && clients.is_empty() {
        dry_run = dry_run.also(format!(
            "the log of connections has no client without TLS in the last {RECENT_DAYS} days"
        ));
    }
    let closed_count = is_complete.then(|| clients.iter().map(|client| client.open).sum::<u64>());
    dry_run
        .number("connections_cut", closed_count)
        .warning(lockout_warnings(&clients))
        .warning(view.left_out)
        .planned(shared)
        .await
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

pub(crate) async fn log(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    query: Query,
) -> Answer {
    let cluster = find(&shared, &caller, &id).await?;
    let address = query.get("address").map(str::parse::<IpAddr>).transpose();
    let filter = ConnectionFilter {
        address: address
            .map_err(|_| Error::invalid("address", "expected one IP address, such as 192.0.2.7"))?,
        only_refused: query.is_true("refused"),
        limit: query.number("lines")?.unwrap_or(100),
    };
    let found = connections::log(&shared.app, &cluster, filter).await?;
    let response = dto::ConnectionLog {
        entries: found.entries.into_iter().map(entry).collect(),
        logins: found.logins.map(|logins| logins.into_iter().map(login_entry).collect()),
        warnings: found.warnings,
    };
    Ok(Json(response).into_response())
}

fn login_entry((host, logged): (String, LoggedLogins)) -> dto::LoginEntry {
    dto::LoginEntry {
        first_at: logged.first_at,
        last_at: logged.last_at,
        count: logged.count,
        user: logged.user,
        address: logged.address.to_string(),
        endpoint: OpenEnum::Known(logged.endpoint),
        host,
    }
}

fn entry((host, logged): (String, LoggedConnections)) -> dto::ConnectionEntry {
    let LoggedConnections { attempt, first_at, last_at, count } = logged;
    let address = attempt.address.to_string();
    dto::ConnectionEntry {
        first_at,
        last_at,
        count,
        address,
        endpoint: OpenEnum::Known(attempt.endpoint),
        host,
        tls: attempt.tls,
        outcome: attempt.outcome.into(),
    }
}
