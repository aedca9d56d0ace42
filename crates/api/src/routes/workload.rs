//! Sessions, top queries, sizes and pages of live data.

use crate::{
    auth::Caller,
    body::Query,
    endpoint::{ADMIN, Endpoint, Method::*, Noun, OPERATOR, VIEWER},
    problem::Answer,
    routes::on_cluster::find,
    shared::Shared,
};
use axum::{
    Extension, Json,
    extract::{Path, State},
    http::StatusCode,
    response::IntoResponse,
};
use mainstay_api_types as dto;
use mainstay_control::requests::inspect;
use mainstay_model::{Error, browse::PageRequest};

pub fn routes() -> Noun {
    let read = |path, id, summary| Endpoint::new(Get, path, id, summary, VIEWER);
    let end = |path, id, summary| Endpoint::new(Post, path, id, summary, OPERATOR).status(204).checked();
    let browse = |path, id, summary, name| {
        let database = ("database", "Name of the database. Default: the one in the cluster's connection URL.");
        Endpoint::new(Get, path, id, summary, ADMIN)
            .query(&[database, name, ("cursor", "Value of `next_cursor` on the previous page.")])
            .audited()
    };
    let period = [("since", "Start of the period. Default: one hour before its end."), ("until", "End of the period. Default: now.")];
    let pattern = ("pattern", "A part of the name of a table, or a pattern of keys such as `user:*`. Default: all.");
    Noun::new("activity")
        .route(read("/clusters/{id}/sessions", "listDbSessions", "List client sessions").reply::<dto::DbSessions>(), sessions)
        .route(end("/clusters/{id}/nodes/{node}/sessions/{session}/cancel", "cancelQuery", "Cancel the query of a session"), cancel)
        .route(end("/clusters/{id}/nodes/{node}/sessions/{session}/terminate", "terminateSession", "Terminate a session"), terminate)
        .route(
            read("/clusters/{id}/top-queries", "showTopQueries", "Show top queries").query(&period).reply::<dto::TopQueries>(),
            top_queries,
        )
        .route(read("/clusters/{id}/largest", "showLargest", "Show the largest tables or keys").reply::<dto::Largest>(), largest)
        .route(browse("/clusters/{id}/data", "browseData", "List tables or keys", pattern).reply::<dto::DataItems>(), items)
        .route(
            browse("/clusters/{id}/data/rows", "browseRows", "Show rows or a value", ("name", "Name of the table or key."))
                .reply::<dto::DataRows>(),
            rows,
        )
}

async fn sessions(State(s): State<Shared>, Extension(c): Extension<Caller>, Path(id): Path<String>) -> Answer {
    let cluster = find(&s, &c, &id).await?;
    let (sessions, warnings) = inspect::sessions(&s.app, &cluster, c.is_viewer()).await?;
    let (prepared_transactions, left_out) = inspect::prepared_transactions(&s.app, &cluster).await?;
    Ok(Json(dto::DbSessions { sessions, prepared_transactions, warnings: [warnings, left_out].concat() }).into_response())
}

type Session = Path<(String, String, String)>;

async fn cancel(State(s): State<Shared>, Extension(c): Extension<Caller>, path: Session) -> Answer {
    end(&s, &c, path, false).await
}

async fn terminate(State(s): State<Shared>, Extension(c): Extension<Caller>, path: Session) -> Answer {
    end(&s, &c, path, true).await
}

async fn end(s: &Shared, c: &Caller, Path((id, node, session)): Session, terminates: bool) -> Answer {
    let cluster = find(s, c, &id).await?;
    let number = session.parse::<i64>().ok().and_then(|number| u64::try_from(number).ok());
    inspect::end_session(&s.app, &cluster, &node, number.ok_or_else(|| Error::not_found("session", &session))?, terminates).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

async fn top_queries(State(s): State<Shared>, Extension(c): Extension<Caller>, Path(id): Path<String>, q: Query) -> Answer {
    let (cluster, now) = (find(&s, &c, &id).await?, s.app.now());
    let until = q.time("until", now)?.map_or(now, |until| until.min(now));
    let since = q.time("since", now)?.unwrap_or(until.plus_seconds(-3600));
    let (found, warnings) = inspect::top_queries(&s.app, &cluster, (since, until), c.is_viewer()).await?;
    let (since, until) = found.covers.unzip();
    Ok(Json(dto::TopQueries { queries: found.queries, since, until, needs_setting: found.needs_setting, warnings }).into_response())
}

async fn largest(State(s): State<Shared>, Extension(c): Extension<Caller>, Path(id): Path<String>) -> Answer {
    Ok(Json(inspect::largest(&s.app, &find(&s, &c, &id).await?, c.is_viewer()).await?).into_response())
}

fn page(q: &Query, name: &str) -> PageRequest {
    PageRequest { database: q.get("database").map(Into::into), name: name.into(), cursor: q.get("cursor").map(Into::into) }
}

async fn items(State(s): State<Shared>, Extension(c): Extension<Caller>, Path(id): Path<String>, q: Query) -> Answer {
    Ok(Json(inspect::items(&s.app, &find(&s, &c, &id).await?, page(&q, q.get("pattern").unwrap_or_default())).await?).into_response())
}

async fn rows(State(s): State<Shared>, Extension(c): Extension<Caller>, Path(id): Path<String>, q: Query) -> Answer {
    let cluster = find(&s, &c, &id).await?;
    let name = q.get("name").ok_or_else(|| Error::invalid("name", "choose a table or key"))?;
    Ok(Json(inspect::rows(&s.app, &cluster, page(&q, name)).await?).into_response())
}
