//! Copies of clusters for tests.

use crate::{
    auth::Caller,
    body::{Json as Body, Query},
    problem::Answer,
    routes::{
        answers::{Would, accepted},
        on_cluster::{OnCluster, find},
    },
    shared::Shared,
};
use axum::{
    Extension,
    extract::{Path, State},
};
use mainstay_api_types as dto;
use mainstay_control::{
    ops::restores::{
        latest::{CopyLatest, RefreshLatest},
        restore_in_place::RestoreInPlace,
        restore_new::RestoreNew,
    },
    requests::clusters::test_copies::{self, NewCopy},
};

pub async fn copy(
    State(s): State<Shared>,
    Extension(c): Extension<Caller>,
    Path(id): Path<String>,
    q: Query,
    Body(b): Body<dto::CopyCluster>,
) -> Answer {
    let source = find(&s, &c, &id).await?;
    let new = NewCopy { name: b.name, latest: b.latest, script: b.script, keep_databases: b.keep_databases, refresh: b.refresh };
    if q.is_true("dry_run") {
        let (planned, copy) = test_copies::plan(&s.app, &source, &new).await?;
        let created = format!("{} is created with the data of {}", new.name, source.name);
        let would = match copy.latest {
            true => Would::of::<CopyLatest>(format!("{created} from a new backup, which is kept for one day")),
            false => Would::of::<RestoreNew>(format!("{created} from {}", planned.plan.recovery_point)),
        };
        let would = planned.plan.notes.into_iter().fold(would, Would::also).warning(planned.plan.warnings);
        let masked = "the script runs before anybody can connect; other databases are left out unless they are named, and other \
                      logins are disabled";
        let would = if copy.script.is_some() { would.also(masked) } else { would };
        let would = match copy.refresh {
            Some(timing) => would.also(format!("the copy gets the newest data {timing}")),
            None => would,
        };
        return would.planned(&s).await;
    }
    let (target, operation) = test_copies::create(&s.app, &c.actor, &source, &new).await?;
    accepted(&s, &operation, Some(("cluster", target.as_str()))).await
}

pub async fn refresh(on: OnCluster) -> Answer {
    let app = &on.shared.app;
    let cluster = on.cluster().await?;
    let source = test_copies::source(app, &cluster).await?;
    if !on.is_dry_run() {
        return accepted(&on.shared, &test_copies::refresh(app, &on.caller.actor, &cluster).await?, None).await;
    }
    let summary = |data: &str| format!("{}: its data is replaced by {data} of {}, without a safety backup", cluster.name, source.name);
    let would = match cluster.setup.copy.as_ref().is_some_and(|copy| copy.latest) {
        true => Would::of::<RefreshLatest>(summary("the present data")),
        false => Would::of::<RestoreInPlace>(summary("that of the newest backup")),
    };
    let would = would.also("its address and login stay; it gets the version of that data if that is newer");
    would.without(RestoreInPlace::SKIPPED_IN_REFRESH).locking(cluster.id.as_str()).planned(&on.shared).await
}
