//! Reads the topics, queues or indices of all running clusters for `/metrics`.

use crate::{
    App,
    app::recent_objects::ObjectReading,
    plan::clusters::topology::Topology,
    services::{clusters::topology::cached_clusters, monitoring::objects},
};
use futures::future::join_all;
use mainstay_model::{Result, objects::ObjectKind};
use std::{collections::HashSet, sync::Arc};

pub(crate) async fn all(app: &App) -> Result<()> {
    let cache = cached_clusters(app).await?;
    let running: Vec<&Topology> = cache.expected_running().map(|topology| &**topology).collect();
    let mut wanted = HashSet::new();
    let mut readings = vec![];
    for topology in running {
        let cluster = &topology.cluster;
        if !cluster.setup.attached && has_objects(app, &cluster.engine).await? {
            wanted.insert(cluster.id.clone());
            readings.push(read(app, topology));
        }
    }
    app.objects.retain(|cluster| wanted.contains(cluster));
    join_all(readings).await;
    Ok(())
}

async fn has_objects(app: &App, engine: &str) -> Result<bool> {
    for kind in ObjectKind::ALL {
        if app.engine_supports(engine, kind.as_str()).await? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Stores the result at once, so that it does not wait for slower clusters. A failure replaces the
/// last figures, which are no longer known to be true.
async fn read(app: &App, topology: &Topology) {
    let cluster = &topology.cluster;
    let started_at = app.now();
    // The empty filter matches all names.
    let found = objects::read(app, topology, "").await;
    if let Err(e) = &found {
        tracing::debug!("the objects of cluster {} are unknown: {}", cluster.name, e.message);
    }
    let found = found.ok().map(Arc::new);
    app.objects.set(cluster.id.clone(), ObjectReading { started_at, found });
}
