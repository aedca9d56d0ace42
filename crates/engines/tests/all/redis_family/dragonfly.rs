//! Tests Dragonfly's memory, threads, limits and statistics against its stub, for which a value
//! such as `250MB` has that size.

use super::{experimental::dragonfly_fixture, *};
use mainstay_drivers::{runtime::ResourceLimits, workload::StatementStats};
use mainstay_model::{ErrorCode, node::PositionUnit, node_limit::LimitName};

const MB: u64 = 1 << 20;

fn with_setting(node: &Node, name: &str, value: &str) -> Node {
    let mut node = node.clone();
    node.plan.settings.insert(name.into(), value.into());
    node
}

async fn prepare_start(fixture: &Fixture, node: &Node) -> Node {
    fixture.engine.server().unwrap().prepare_start(node).await.unwrap()
}

/// Starts the node as an agent does, after `prepare_start`.
async fn start(fixture: &Fixture, node: &Node) {
    fixture.start(&prepare_start(fixture, node).await).await;
}

async fn restart(fixture: &Fixture, node: &Node) {
    fixture.stop(node).await;
    start(fixture, node).await;
}

pub(super) async fn primary_with(
    fixture: &Fixture,
    cluster: &str,
    name: &str,
    value: &str,
) -> Node {
    let node = with_setting(&fixture.node(cluster, 1), name, value);
    fixture.engine.server().unwrap().bootstrap(&node).await.unwrap();
    start(fixture, &node).await;
    node
}

/// Returns a replica with the primary's settings, which is not started yet.
async fn join_replica(fixture: &Fixture, primary: &Node) -> Node {
    let mut node = fixture.node(primary.plan.cluster_name.as_str(), 2);
    node.plan.settings.clone_from(&primary.plan.settings);
    let replicas = fixture.engine.replicas().unwrap();
    replicas.join(&node, &as_peer(primary), &Progress::default()).await.unwrap();
    node
}

async fn read_flag(node: &Node, name: &str) -> String {
    run_as_admin::<Vec<String>>(node, &format!("CONFIG GET {name}")).await.remove(1)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn data_that_has_outgrown_maxmemory_is_started_copied_and_promoted() {
    let fixture = dragonfly_fixture().await;
    let node = primary_with(&fixture, "full", "maxmemory", "256MB").await;
    let limit = (256 * MB).to_string();
    run::<()>(&node, "SET large 250MB").await;
    assert!(try_run::<()>(&mut client(&node).await, "SET more x").await.is_err());
    assert!(fixture.probe(&node).await.write_refusal().is_some());

    // The first load makes the data larger than the limit, and the second snapshot records that.
    restart(&fixture, &node).await;
    restart(&fixture, &node).await;
    assert_eq!(run::<String>(&node, "GET large").await, "250MB");
    assert_eq!(read_flag(&node, "maxmemory").await, limit);

    let replica = join_replica(&fixture, &node).await;
    start(&fixture, &replica).await;
    assert_eq!(run::<String>(&replica, "GET large").await, "250MB");
    fixture.failover().promote(&replica, &[]).await.unwrap();
    assert_eq!(read_flag(&replica, "maxmemory").await, limit);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn maxmemory_is_not_lowered_below_the_data() {
    let fixture = dragonfly_fixture().await;
    let node = primary_with(&fixture, "lowered", "maxmemory", "1GB").await;
    run::<()>(&node, "SET large 300MB").await;
    assert_eq!(fixture.engine.resident_bytes(&node).await.unwrap(), Some(301 * MB));

    let too_low = with_setting(&node, "maxmemory", "256MB");
    let warning = fixture.engine.settings_warning(&too_low).await.unwrap();
    assert!(warning.unwrap().contains("cannot be lowered"));
    assert_eq!(fixture.engine.configure(&too_low).await.unwrap_err().code, ErrorCode::DoesNotFit);

    let enough = with_setting(&node, "maxmemory", "512MB");
    assert_eq!(fixture.engine.configure(&enough).await.unwrap(), ConfigureOutcome::RestartNeeded);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_keeps_its_old_snapshot_until_it_has_a_copy() {
    let fixture = dragonfly_fixture().await;
    let primary = primary_with(&fixture, "copied", "maxmemory", "1GB").await;
    run::<()>(&primary, "SET large 500MB").await;
    let replica = join_replica(&fixture, &primary).await;
    let summary = replica.paths.data.join("dump-summary.dfs");
    std::fs::write(&summary, "of the former primary").unwrap();

    let too_small = with_setting(&replica, "maxmemory", "256MB");
    let service = fixture.launch(&prepare_start(&fixture, &too_small).await).await;
    eventually("the replica says that it does not copy", async || {
        let log = std::fs::read_to_string(&service.spec.log_file).unwrap();
        let detail = fixture.probe(&too_small).await.detail.unwrap_or_default();
        log.contains("Could not load snapshot") && detail.contains("not receiving")
    })
    .await;
    fixture.stop(&too_small).await;
    assert_eq!(std::fs::read(&summary).unwrap(), b"of the former primary");

    fixture.launch(&prepare_start(&fixture, &replica).await).await;
    eventually("the missing schedule is reported", async || {
        let problem = fixture.probe(&replica).await.post_start_problem;
        problem.is_some_and(|problem| problem.contains("snapshot_cron"))
    })
    .await;
    fixture.engine.after_start(&replica).await.unwrap();
    assert_eq!(read_flag(&replica, "snapshot_cron").await, "*/1 * * * *");
    assert_eq!(fixture.probe(&replica).await.post_start_problem, None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_setting_lets_scripts_use_undeclared_keys() {
    const SCRIPT: &str = "EVAL redis.call('set','bull:jobs:1','x') 0";
    let fixture = dragonfly_fixture().await;
    let node = fixture.primary("jobs").await;
    let refusal = try_run::<()>(&mut client(&node).await, SCRIPT).await.unwrap_err();
    assert!(refusal.to_string().contains("undeclared key"), "{refusal}");
    restart(&fixture, &with_setting(&node, "default_lua_flags", "allow-undeclared-keys")).await;
    run::<()>(&node, SCRIPT).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn threads_follow_the_plan_and_no_key_is_lost() {
    if std::thread::available_parallelism().unwrap().get() < 2 {
        return mainstay_testkit::skipped("two threads need two processors");
    }
    let fixture = dragonfly_fixture().await;
    let mut node = primary_with(&fixture, "sized", "maxmemory", "512MB").await;
    assert_eq!(info_field(&node, "thread_count").await, "2");
    for key in ["a", "b", "c"] {
        run::<()>(&node, &format!("SET {key} x")).await;
    }

    // An earlier release has written the number of threads here.
    std::fs::write(node.paths.data.join("role.flags"), "--proactor_threads=2\n").unwrap();
    node.plan.limits = Some(ResourceLimits { cpus: 1, memory_bytes: 2 << 30 });
    // The second start finds a file of the second thread beside a snapshot of one thread.
    for _ in 0..2 {
        restart(&fixture, &node).await;
        assert_eq!(info_field(&node, "thread_count").await, "1");
        assert_eq!(run::<Vec<String>>(&node, "KEYS *").await.len(), 3);
    }
    assert!(!node.paths.data.join("dump-0001.dfs").exists());

    node.plan.limits = None;
    restart(&fixture, &with_setting(&node, "maxmemory", "300MB")).await;
    assert_eq!(info_field(&node, "thread_count").await, "1");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reached_connection_limit_is_reported() {
    let fixture = dragonfly_fixture().await;
    let node = primary_with(&fixture, "crowded", "maxclients", "2").await;
    let _clients = [client(&node).await, client(&node).await];
    assert!(login(&node, "default", USER_PASSWORD).await.is_err());
    let limits = fixture.probe(&node).await.health.limits;
    let limit = limits.iter().find(|limit| limit.name == LimitName::Connections).unwrap();
    assert!(limit.refuses_clients(), "{limit:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replicas_sessions_and_statistics_are_reported() {
    let fixture = dragonfly_fixture().await;
    let primary = fixture.primary("watched").await;
    let replica = fixture.replica(&primary, 2).await;
    let mut application = client(&primary).await;
    for words in ["SET k v", "GET k", "GET other"] {
        try_run::<()>(&mut application, words).await.unwrap();
    }

    let address = format!("{}:{}", replica.plan.address, replica.plan.port);
    eventually("the replica is listed by its address, and is no client", async || {
        let observation = fixture.probe(&primary).await;
        observation.replicas == [address.as_str()] && observation.connections == Some(1)
    })
    .await;
    assert_eq!(fixture.probe(&replica).await.lag_unit(), PositionUnit::Changes);

    let workload = fixture.engine.capabilities().workload.unwrap();
    let counters = workload.counters(&primary).await.unwrap();
    assert_eq!((counters.cache_hits, counters.cache_misses), (1, 1));
    assert_eq!(counters.rejected_connections, None);
    assert_eq!(workload.largest(&primary).await.unwrap().items.len(), 1);
    let StatementStats::Recorded { all, .. } = workload.statement_stats(&primary).await.unwrap()
    else {
        panic!("no statistics")
    };
    assert_eq!(all.iter().find(|command| command.id == "get").unwrap().calls, 2);
    assert!(all.iter().all(|command| command.id != "dfly"));

    let sessions = workload.sessions(&primary).await.unwrap();
    assert_eq!(sessions.len(), 1, "{sessions:?}");
    assert!(workload.end_session(&primary, sessions[0].id, true).await.unwrap());
    assert!(try_run::<()>(&mut application, "GET k").await.is_err());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_compares_the_keys_and_the_memory() {
    let fixture = dragonfly_fixture().await;
    let node = primary_with(&fixture, "counted", "maxmemory", "256MB").await;
    run::<()>(&node, "SET small x").await;
    run::<()>(&node, "SET large 250MB").await;
    let mut source = fixture.backups().capture(&node, &Progress::default()).await.unwrap();
    let target = with_setting(&fixture.node("restored", 1), "maxmemory", "256MB");
    let target = Node { exposure: Exposure::Isolated, ..target };
    let data = target.paths.data.clone();
    let storing = tokio::task::spawn_blocking(move || {
        std::fs::create_dir_all(&data).unwrap();
        while let Some(entry) = source.next() {
            let entry = entry.unwrap();
            if let SourceEntryKind::File { open, .. } = entry.kind {
                let mut file = std::fs::File::create(data.join(entry.path)).unwrap();
                std::io::copy(&mut open().unwrap(), &mut file).unwrap();
            }
        }
        source.finish().unwrap()
    });
    let mut metadata = storing.await.unwrap();
    assert_eq!(metadata.exact["snapshot_keys"], 2);

    fixture.backups().prepare_restore(&target, &metadata).await.unwrap();
    start(&fixture, &target).await;
    let checks = fixture.backups().check_restore(&target, &metadata).await.unwrap();
    assert!(failed_checks(&checks).is_empty(), "{checks:?}");
    assert!(checks.iter().any(|check| check.detail.contains("writes are refused")), "{checks:?}");

    metadata.exact.insert("snapshot_keys".into(), 3);
    let checks = fixture.backups().check_restore(&target, &metadata).await.unwrap();
    assert_eq!(failed_checks(&checks).len(), 1, "{checks:?}");
}
