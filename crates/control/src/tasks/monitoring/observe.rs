//! Probes every node and keeps the latest result.

use crate::{
    App,
    state::{
        clusters::topology::{Topology, census},
        monitoring::probe,
    },
};
use futures::{StreamExt, stream};
use mainstay_model::{HostId, Result};
use std::collections::{HashMap, HashSet};

/// How many nodes a host is asked about in one call, and how many such calls may be under way: a node that hangs delays only
/// those of its own call.
const TOGETHER: usize = 12;
const CALLS: usize = 3;

pub async fn all(app: &App) -> Result<()> {
    let census = census(app).await?;
    let (mut batches, mut on_host) = (vec![Vec::<&Topology>::new()], HashMap::<Option<&HostId>, usize>::new());
    for topology in census.staying() {
        if on_host.values().any(|nodes| *nodes >= TOGETHER) {
            on_host.clear();
            batches.push(vec![]);
        }
        topology.nodes.iter().for_each(|node| *on_host.entry(node.host.as_ref()).or_default() += 1);
        batches.last_mut().into_iter().for_each(|batch| batch.push(topology));
    }
    let mut looks = vec![];
    for batch in &batches {
        looks.push(async { probe::look_together(app, batch).await.map(drop) });
    }
    let looked: Vec<Result<()>> = stream::iter(looks).buffer_unordered(CALLS).collect().await;
    let alive: HashSet<_> = census.staying().flat_map(|topology| &topology.nodes).map(|node| &node.id).collect();
    app.probes.keep_only(|node| alive.contains(node));
    looked.into_iter().collect()
}
