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
