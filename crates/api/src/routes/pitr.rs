//! The handlers for point-in-time recovery (PITR).

use crate::{
    auth::Caller,
    body::Json as Body,
    problem::Answer,
    routes::{
        answers::with_etag,
        on_cluster::{OnCluster, find, tag},
    },
    shared::ApiState,
    views,
};
use axum::{
    Extension, Json,
    extract::{Path, State},
};
use mainstay_api_types as dto;
use mainstay_control::{ops::backups::set_pitr, requests::backups::pitr};
use mainstay_model::cluster::Cluster;

pub(crate) fn wish(body: dto::SetPointInTime) -> pitr::PitrRequest {
    pitr::PitrRequest { on: body.on, storages: body.storages, keep_days: body.keep_days }
}

pub(crate) async fn show(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
) -> Answer {
    let cluster = find(&shared, &caller, &id).await?;
    Ok(with_etag(
        &tag(&cluster),
        Json(views::point_in_time(pitr::view(&shared.app, &cluster).await?)),
    ))
}

pub(crate) async fn set(on: OnCluster, Body(body): Body<dto::SetPointInTime>) -> Answer {
    let is_enabled = on.cluster().await?.pitr.is_some();
    let on = on.hiding(match (body.on, is_enabled) {
        (true, false) => &["last_wal"],
        (true, true) => &["last_wal", "base"],
        (false, _) => &["base"],
    });
    let summary = match body.on {
        true => {
            "point-in-time recovery (PITR) will be enabled; the recovery window will start with the next backup"
        }
        false => {
            "point-in-time recovery (PITR) will be disabled; from then on, only backups can be restored"
        }
    };
    let settings = wish(body);
    let check = async |cluster: &Cluster| {
        pitr::resolve_config(&on.shared.app, cluster, &settings).await.map(drop)
    };
    let submit = async |cluster: &Cluster| {
        pitr::set(&on.shared.app, &on.caller.actor, cluster, &settings).await
    };
    on.run::<set_pitr::SetPitr, _, _>(summary, check, submit).await
}
