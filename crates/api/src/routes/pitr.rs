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
use mainstay_model::{cluster::Cluster, text::pluralize, wal::PitrConfig};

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
    let current = on.cluster().await?;
    let on = on.hiding(match (body.on, current.pitr.is_some()) {
        (true, false) => &["last_wal"],
        (true, true) => &["last_wal", "base"],
        (false, _) => &["base"],
    });
    let settings = wish(body);
    let wanted = pitr::resolve_config(&on.shared.app, &current, &settings).await?;
    let summary = describe_change(current.pitr.as_ref(), wanted.as_ref());
    let check = async |cluster: &Cluster| {
        pitr::resolve_config(&on.shared.app, cluster, &settings).await.map(drop)
    };
    let submit = async |cluster: &Cluster| {
        pitr::set(&on.shared.app, &on.caller.actor, cluster, &settings).await
    };
    on.run::<set_pitr::SetPitr, _, _>(&summary, check, submit).await
}

/// Says what changes, and what that means for the recovery window. `None` means that PITR is off.
fn describe_change(before: Option<&PitrConfig>, after: Option<&PitrConfig>) -> String {
    let Some(after) = after else {
        return "point-in-time recovery (PITR) will be disabled; from then on, only backups can be restored".into();
    };
    let Some(before) = before else {
        return "point-in-time recovery (PITR) will be enabled; the recovery window will start with the next backup".into();
    };
    let added = after.storages.iter().filter(|id| !before.storages.contains(id)).count();
    let removed = before.storages.iter().filter(|id| !after.storages.contains(id)).count();
    let mut parts: Vec<String> = vec!["point-in-time recovery (PITR) will stay enabled".into()];
    if after.keep_days != before.keep_days {
        let days = pluralize(after.keep_days, "day");
        parts.push(format!("it will keep {days} instead of {}", before.keep_days));
    }
    if added > 0 {
        parts.push(format!("the WAL will be archived to {}", pluralize(added, "new storage")));
    }
    if removed > 0 {
        parts.push(format!("archiving to {} will stop", pluralize(removed, "storage")));
    }
    if parts.len() == 1 {
        parts.push("no setting will change".into());
    }
    let window = if removed > 0 || after.keep_days < before.keep_days {
        "the recovery window may get shorter"
    } else {
        "the recovery window will be kept"
    };
    format!("{}; {window}", parts.join("; "))
}

#[cfg(test)]
mod tests {
    use super::{PitrConfig, describe_change};

    #[test]
    fn a_change_says_whether_the_window_is_kept() {
        let week = PitrConfig { storages: vec![], keep_days: 7 };
        for (keep_days, end) in [
            (7, "no setting will change; the recovery window will be kept"),
            (14, "14 days instead of 7; the recovery window will be kept"),
            (1, "1 day instead of 7; the recovery window may get shorter"),
        ] {
            let after = PitrConfig { storages: vec![], keep_days };
            let summary = describe_change(Some(&week), Some(&after));
            assert!(summary.ends_with(end), "{summary}");
        }
    }
}
