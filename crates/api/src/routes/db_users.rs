//! Database users.

use crate::{
    auth::Caller,
    body::{Json as Body, Query},
    problem::Answer,
    routes::{
        answers::{Would, accepted, part},
        on_cluster::{OnCluster, find},
    },
    shared::Shared,
};
use axum::{
    Extension, Json,
    extract::{Path, State},
    response::IntoResponse,
};
use mainstay_api_types as dto;
use mainstay_control::{
    ops::clusters::set_db_user::{self, Change, SetDbUser},
    requests::clusters::{self, db_users},
};
use mainstay_model::{cluster::Cluster, error::shown};

type Named = Path<(String, String)>;

pub async fn list(State(s): State<Shared>, Extension(c): Extension<Caller>, Path(id): Path<String>, q: Query) -> Answer {
    Ok(part(&q, db_users::list(&s.app, &find(&s, &c, &id).await?).await?, |user| &user.name)?.into_response())
}

pub async fn show_credentials(State(s): State<Shared>, Extension(c): Extension<Caller>, Path((id, name)): Named) -> Answer {
    let login = clusters::credentials_of(&s.app, &find(&s, &c, &id).await?, Some(&name)).await?;
    Ok(Json(super::clusters::shown_credentials(login)).into_response())
}

pub async fn create(on: OnCluster, Body(dto::CreateDbUser { name, access, databases, keys }): Body<dto::CreateDbUser>) -> Answer {
    let cluster = on.cluster().await?;
    let user = dto::DbUser { name, access, databases, keys, disabled: false, created_at: on.shared.app.now() };
    let state = db_users::plan_create(&on.shared.app, &cluster, user).await?;
    let is_first = state.configure.as_ref().is_some_and(|configure| configure.settings != cluster.settings);
    let notes = is_first.then(|| "the settings for replication are turned on; they take effect after a restart".into());
    answer(&on, &cluster, (state, notes.into_iter().collect()), None).await
}

pub async fn rotate(on: OnCluster, Path((_, name)): Named) -> Answer {
    change(&on, &name, Change::Rotate, None).await
}

pub async fn disable(on: OnCluster, Path((_, name)): Named) -> Answer {
    change(&on, &name, Change::Disable, None).await
}

pub async fn enable(on: OnCluster, Path((_, name)): Named) -> Answer {
    change(&on, &name, Change::Enable, None).await
}

pub async fn delete(on: OnCluster, Path((_, name)): Named, Body(b): Body<dto::Confirm>) -> Answer {
    change(&on, &name, Change::Delete, b.confirm.as_deref()).await
}

async fn change(on: &OnCluster, name: &str, change: Change, confirm: Option<&str>) -> Answer {
    let cluster = on.cluster().await?;
    answer(on, &cluster, db_users::plan_change(&on.shared.app, &cluster, name, change).await?, confirm).await
}

async fn answer(on: &OnCluster, cluster: &Cluster, (state, notes): (set_db_user::State, Vec<String>), confirm: Option<&str>) -> Answer {
    if !on.is_dry_run() {
        return accepted(&on.shared, &db_users::set(&on.shared.app, &on.caller.actor, cluster, &state, confirm).await?, None).await;
    }
    let what = match state.change {
        Change::Create => format!("is created with {} access", state.user.access.as_str()),
        Change::Rotate => "gets a new password; open connections are kept".into(),
        Change::Disable => "can no longer log in; open connections are closed".into(),
        Change::Enable => "can log in again".into(),
        Change::Delete => "is deleted; open connections are closed".into(),
    };
    let would = Would::of::<SetDbUser>(format!("user {} of {} {what}", shown(&state.user.name), cluster.name));
    would.without(&state.idle_steps()).warning(notes).locking(cluster.id.as_str()).planned(&on.shared).await
}
