//! The handlers for disks that hold clusters or backup storages of the project.

use crate::{
    auth::Caller,
    body::{Json as Body, Query},
    problem::Answer,
    routes::{answers::part, on_cluster::find},
    shared::ApiState,
};
use axum::{
    Extension, Json,
    extract::{Path, State},
    response::IntoResponse,
};
use mainstay_api_types as dto;
use mainstay_control::{
    plan::monitoring::disk_alerts::{DiskUsage, ProjectOnDisk, used_percent},
    requests::hosts::{
        disk_use::{self, DiskUse},
        disks,
    },
};

fn use_view(disk_use: DiskUse) -> dto::DiskUse {
    dto::DiskUse {
        cluster: disk_use.cluster,
        node: disk_use.node,
        kind: disk_use.kind.into(),
        bytes: disk_use.bytes,
        command: disk_use.command,
    }
}

fn view(usage: DiskUsage, project_on_disk: ProjectOnDisk, uses: Option<Vec<DiskUse>>) -> dto::Disk {
    dto::Disk {
        path: usage.disk.path.display().to_string(),
        total_bytes: usage.disk.total_bytes,
        free_bytes: usage.disk.free_bytes,
        used_percent: used_percent(&usage.disk),
        days_to_full: usage.days_to_full,
        reserve_bytes: usage.disk.reserve_bytes,
        clusters: project_on_disk.clusters.into_iter().map(|(_, name)| name).collect(),
        storages: project_on_disk.storages,
        uses: uses.map(|uses| uses.into_iter().map(use_view).collect()),
    }
}

pub(crate) async fn list(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    query: Query,
) -> Answer {
    let mut items: Vec<dto::Disk> = vec![];
    for (usage, project_on_disk) in disks::of_project(&shared.app, &caller.project.id).await? {
        let uses = disk_use::on_disk(&shared.app, &usage.disk, &project_on_disk).await?;
        items.push(view(usage, project_on_disk, uses));
    }
    Ok(part(&query, items, |d| &d.path)?.into_response())
}

/// Releases the disk space that Mainstay reserves for the case that a disk is full.
pub(crate) async fn release(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
) -> Answer {
    caller.on("disk", "reserve", "reserve");
    Ok(Json(dto::ReleasedReserve { bytes: disks::release_reserve(&shared.app, None).await? })
        .into_response())
}

/// Frees disk space that a cluster uses, and returns how many bytes that was.
pub(crate) async fn free(
    State(shared): State<ApiState>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    Body(body): Body<dto::FreeDiskSpace>,
) -> Answer {
    let bytes = disk_use::free(
        &shared.app,
        &find(&shared, &caller, &id).await?,
        body.replaced_data,
        body.confirm.as_deref(),
    )
    .await?;
    Ok(Json(dto::FreedDiskSpace { bytes }).into_response())
}
