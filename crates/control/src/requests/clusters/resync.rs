//! The route that rebuilds a cluster's replicas from the primary, with its preview.

use crate::{
    App,
    ops::nodes::resync::Resync,
    requests::{
        call::{Call, Plan, Preview},
        clusters::impact,
        nodes::{self, lookup},
    },
    services::clusters::{require_running, topology::Topology},
};
use mainstay_api_types as dto;
use mainstay_model::{Result, cluster::Cluster, write_loss::WriteLoss};

/// With `request.rewind`, a fenced former primary copies only what differs.
pub async fn resync_cluster(call: Call, id: String, request: dto::Resync) -> Result<Plan> {
    let cluster = call.unchanged_cluster(&id).await?;
    require_running(&cluster)?;
    let topology = lookup::topology(&call.app, &cluster).await?;
    // This only checks that each named node exists and may be rebuilt.
    for node in &request.nodes {
        lookup::replica(&topology, node)?;
    }
    let preview = call.preview(preview_resync(&call.app, &cluster, &topology, &request)).await?;
    Ok(Plan::start(preview, async move {
        let confirm = request.confirm.as_deref();
        nodes::rebuild(&call.app, &call.actor, &cluster, &request.nodes, confirm, request.rewind)
            .await
    }))
}

async fn preview_resync(
    app: &App,
    cluster: &Cluster,
    topology: &Topology,
    request: &dto::Resync,
) -> Result<Preview> {
    let (state, _) = nodes::plan_rebuild(app, cluster, &request.nodes, request.rewind).await?;
    let chosen = state.nodes;
    let summary = format!("the selected replicas of {} will be rebuilt", cluster.name);
    let mut preview = Preview::of::<Resync>(summary).locking(cluster.id.as_str());
    let mut rewinds_any = false;
    for node in topology.nodes.iter().filter(|node| chosen.contains(&node.id)) {
        let name = &node.name;
        let is_rewound = request.rewind && node.is_fenced();
        rewinds_any |= is_rewound;
        preview = preview.also(match is_rewound {
            true => format!("{name} will be rewound: only what differs is copied, and writes that only it has are kept aside; if that is not possible, all data is copied"),
            false => format!("the data of {name} will be deleted and copied again from the primary"),
        });
        let has_lost_nothing = cluster.setup.loss_of_fenced(node) == Some(&WriteLoss::Nothing);
        if node.is_fenced() && !request.rewind && !has_lost_nothing {
            preview = preview.warn([format!("{name} is fenced and may have writes that no other node has; only a rewind keeps them")]);
        }
    }
    // Only the rewind itself finds out how much differs.
    let bytes =
        if rewinds_any { None } else { impact::seed_bytes(app, topology, chosen.len()).await };
    let warnings = nodes::rebuild_warnings(app, cluster, &chosen).await?;
    let closed_count = impact::count_node_connections(app, topology, &chosen).await;
    Ok(preview
        .warn(warnings)
        .number("bytes_to_copy", bytes)
        .number("connections_cut", closed_count))
}
