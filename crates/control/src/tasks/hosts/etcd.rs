//! Keeps etcd on three hosts unless the user has one, and tells all hosts where it is.
//!
//! A single member is never replaced: etcd is rebuilt empty, as all its contents can be recreated.
//! That needs every host, because one that is left out could act on an old leader record. First all
//! hosts stop using etcd, so that no failover can begin. Then the leader records that they have
//! seen are stored. Only then does the new etcd start.

use crate::{
    App,
    plan::nodes::leader::etcd_members,
    services::{
        hosts,
        nodes::leaders::{self, StoredFailover},
    },
};
use futures::future::{join_all, try_join_all};
use mainstay_model::{NodeId, OptionalExtension, Result, fleet::Host, leader::CoordinationConfig};
use mainstay_rpc::verbs::{CheckEtcd, ListLeaders, SetCoordination};
use mainstay_store as store;
use std::collections::BTreeSet;

/// A host that has just failed must not delay the news of it.
const ANSWERS: std::time::Duration = std::time::Duration::from_secs(2);

pub async fn all(app: &App) -> Result<()> {
    let mut stored = leaders::stored(app).await?;
    if app.agent.is_single_host() && !stored.coordination.has_etcd() {
        return Ok(());
    }
    let all = hosts::all(app).await?;
    join_all(all.iter().map(|host| check(app, host))).await;
    let able: Vec<&Host> = all
        .iter()
        .filter(|host| app.failover.etcd.lock().get(&host.id).is_some_and(|etcd| etcd.is_installed))
        .collect();
    let now = &stored.coordination;
    let is_whole = now.etcd.iter().all(|id| {
        all.iter().any(|host| host.id == *id && host.address.as_ref() == now.hosts.get(id))
    });
    let can_begin = !now.has_etcd() && !etcd_members(&able, &[]).is_empty();
    let is_due = stored.is_rebuilding || !is_whole || can_begin || now.external != external(app);
    if is_due && all.iter().all(|host| app.failover.etcd.lock().contains_key(&host.id)) {
        rebuild(app, &all, &able, &stored).await?;
        stored = leaders::stored(app).await?;
    }
    if stored.is_rebuilding {
        return Ok(());
    }
    let answering =
        all.iter().filter(|host| !app.agent.is_unreachable(host.id_unless_first().as_ref()));
    join_all(answering.map(|host| tell(app, host, &all, &stored))).await.into_iter().collect()
}

fn external(app: &App) -> Vec<String> {
    app.options.external_etcd.as_ref().map(|(members, _)| members.clone()).unwrap_or_default()
}

async fn check(app: &App, host: &Host) {
    let health = tokio::time::timeout(
        ANSWERS,
        app.agent.on(host.id_unless_first().as_ref()).call(&CheckEtcd {}),
    )
    .await;
    let mut all = app.failover.etcd.lock();
    all.retain(|id, _| {
        *id != host.id && (host.member.is_some() || app.agent.joined_host(id).is_some())
    });
    all.extend(health.ok().and_then(Result::ok).map(|health| (host.id.clone(), health)));
}

async fn tell(app: &App, host: &Host, all: &[Host], stored: &StoredFailover) -> Result<()> {
    let hosts = all.iter().filter_map(|host| Some((host.id.clone(), host.address?))).collect();
    let first = all.first().and_then(|first| first.address);
    let removed = stored.removed.keys().cloned().collect();
    let coordination = CoordinationConfig {
        hosts,
        listen: host.listen_address,
        first,
        removed,
        ..stored.coordination.clone()
    };
    if app
        .failover
        .last_sent
        .lock()
        .get(&host.id)
        .is_some_and(|told| told.coordination.as_ref() == Some(&coordination))
    {
        return Ok(());
    }
    let login = app.options.external_etcd.as_ref().map(|(_, login)| login.clone());
    if login.is_none() && !coordination.external.is_empty() {
        // The hosts go on with the login that they have until all of them answer, and etcd can be
        // rebuilt.
        return Ok(());
    }
    let verb = SetCoordination {
        own: host.id.clone(),
        coordination,
        primaries: stored.primaries.clone(),
        login,
    };
    app.agent.on(host.id_unless_first().as_ref()).call(&verb).await?;
    app.failover.last_sent.lock().entry(host.id.clone()).or_default().coordination =
        Some(verb.coordination);
    Ok(())
}

/// Takes in the keys of the latest life that any host is in. Returns that life, and the primaries
/// of clusters without a row, which are newer than Mainstay's own database and must keep serving.
async fn collect_keys(app: &App, all: &[Host]) -> Result<(i64, Vec<NodeId>)> {
    let life_of =
        |host: &Host| app.failover.etcd.lock().get(&host.id).and_then(|etcd| etcd.incarnation);
    let last_life = all.iter().filter_map(life_of).max().unwrap_or(0);
    // A first host that takes over again has missed a life. Its keys are older, although their
    // revisions may be higher.
    let current: Vec<&Host> =
        all.iter().filter(|host| life_of(host).is_none_or(|life| life == last_life)).collect();
    let seen = try_join_all(current.iter().map(|host| async {
        app.agent.on(host.id_unless_first().as_ref()).call(&ListLeaders {}).await
    }))
    .await?;
    let mut clusters = BTreeSet::new();
    for (cluster, value) in seen.into_iter().flatten() {
        app.failover.cache_record(&cluster, value);
        clusters.insert(cluster);
    }
    let mut primaries = vec![];
    for cluster in clusters {
        if app.cluster(&cluster).await.optional()?.is_none() {
            primaries.extend(
                app.failover.leader_record(&cluster).map(|value| value.record.last_primary),
            );
        }
    }
    Ok((last_life, primaries))
}

async fn rebuild(app: &App, all: &[Host], able: &[&Host], before: &StoredFailover) -> Result<()> {
    leaders::change(app, |stored| stored.is_rebuilding = true).await?;
    let stopped = StoredFailover {
        coordination: CoordinationConfig {
            etcd: vec![],
            external: vec![],
            ..before.coordination.clone()
        },
        ..before.clone()
    };
    join_all(all.iter().map(|host| tell(app, host, all, &stopped)))
        .await
        .into_iter()
        .collect::<Result<()>>()?;
    let (last_life, mut unknown) = collect_keys(app, all).await?;
    let clusters = app.live_clusters().await?;
    for cluster in &clusters {
        let _turn = app.failover.locks.acquire(&cluster.id).await;
        if let Some(value) =
            app.failover.leader_record(&cluster.id).filter(|value| !value.record.paused)
        {
            // Mainstay's own database may be an old copy, which does not have that node.
            unknown.extend(
                leaders::record(app, &cluster.id, &value.record)
                    .await
                    .optional()?
                    .is_none()
                    .then_some(value.record.last_primary),
            );
        }
    }
    let external = external(app);
    let etcd =
        if external.is_empty() { etcd_members(able, &before.coordination.etcd) } else { vec![] };
    let hosts = all
        .iter()
        .filter(|host| etcd.contains(&host.id))
        .filter_map(|host| Some((host.id.clone(), host.address?)))
        .collect();
    let lease_ms = if before.coordination.incarnation == 0 {
        app.options.lease_ms
    } else {
        before.coordination.lease_ms
    };
    let incarnation = app.now().micros().max(before.coordination.incarnation.max(last_life) + 1);
    let mut tx = app.store.begin_write().await?;
    let primaries = store::clusters::all_alive(&mut tx)
        .await?
        .into_iter()
        .filter_map(|cluster| cluster.primary)
        .chain(unknown)
        .collect();
    let begin = |stored: &mut StoredFailover| {
        let lease_ms = stored.next_lease_ms.take().or(lease_ms);
        let coordination = CoordinationConfig {
            incarnation,
            etcd,
            external,
            hosts,
            lease_ms,
            ..CoordinationConfig::default()
        };
        *stored = StoredFailover {
            coordination,
            primaries,
            is_rebuilding: false,
            agent_managed: Default::default(),
            ..stored.clone()
        };
    };
    leaders::change_in(&mut tx, begin).await?;
    store::commit(tx).await?;
    app.failover.clear_records();
    Ok(())
}
