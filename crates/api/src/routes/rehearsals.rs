//! The handlers for rehearsals of the disaster recovery.

use crate::{body::Json as Body, problem::Answer, shared::ApiState};
use axum::{
    Json,
    extract::{Path, State},
};
use mainstay_api_types as dto;
use mainstay_control::requests::restores::rehearsals;
use mainstay_model::{Time, time_input};

pub(crate) async fn list(State(shared): State<ApiState>) -> Answer<Json<dto::Rehearsals>> {
    Ok(Json(rehearsals::list(&shared.app).await?))
}

pub(crate) async fn start(State(shared): State<ApiState>) -> Answer<Json<dto::Rehearsals>> {
    Ok(Json(rehearsals::request(&shared.app).await?))
}

pub(crate) async fn report(
    State(shared): State<ApiState>,
    Path(id): Path<String>,
) -> Answer<Json<dto::RehearsalReport>> {
    let report = rehearsals::get(&shared.app, &id).await?;
    let day =
        report.started_at.format_utc().split(' ').next().map(String::from).unwrap_or_default();
    Ok(Json(dto::RehearsalReport {
        file_name: format!("rehearsal-{day}.md"),
        markdown: report.to_markdown(),
    }))
}

pub(crate) async fn schedule(
    State(shared): State<ApiState>,
    Body(body): Body<dto::SetRehearsalSchedule>,
) -> Answer<Json<dto::Rehearsals>> {
    let parsed = body
        .first_at
        .map(|text| time_input::parse(&text, shared.app.now(), None))
        .transpose()
        .map_err(|e| e.with_field("first_at"))?;
    Ok(Json(
        rehearsals::schedule(
            &shared.app,
            body.every_days,
            parsed.map(|at| Time::from(at.timestamp())),
        )
        .await?,
    ))
}
