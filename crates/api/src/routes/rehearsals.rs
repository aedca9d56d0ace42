//! Rehearsals of the disaster recovery.

use crate::{body::Json as Body, problem::Answer, shared::Shared};
use axum::{
    Json,
    extract::{Path, State},
};
use mainstay_api_types as dto;
use mainstay_control::requests::restores::rehearsals;
use mainstay_model::{Time, moment};

pub(crate) async fn list(State(s): State<Shared>) -> Answer<Json<dto::Rehearsals>> {
    Ok(Json(rehearsals::list(&s.app).await?))
}

pub(crate) async fn start(State(s): State<Shared>) -> Answer<Json<dto::Rehearsals>> {
    Ok(Json(rehearsals::request(&s.app).await?))
}

pub(crate) async fn report(
    State(s): State<Shared>,
    Path(id): Path<String>,
) -> Answer<Json<dto::RehearsalReport>> {
    let report = rehearsals::get(&s.app, &id).await?;
    let day = report.started_at.in_utc().split(' ').next().map(String::from).unwrap_or_default();
    Ok(Json(dto::RehearsalReport {
        file_name: format!("rehearsal-{day}.md"),
        markdown: report.to_markdown(),
    }))
}

pub(crate) async fn schedule(
    State(s): State<Shared>,
    Body(b): Body<dto::SetRehearsalSchedule>,
) -> Answer<Json<dto::Rehearsals>> {
    let parsed = b
        .first_at
        .map(|text| moment::parse(&text, s.app.now(), None))
        .transpose()
        .map_err(|e| e.with_field("first_at"))?;
    Ok(Json(
        rehearsals::schedule(&s.app, b.every_days, parsed.map(|at| Time::from(at.timestamp())))
            .await?,
    ))
}
