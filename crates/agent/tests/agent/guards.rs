//! The agent's safety checks: it refuses outdated generations, directories that do not belong to
//! the node, and paths given as names.

use crate::{host::Host, lifecycle::create_pair};
use mainstay_drivers::engine::NodePlan;
use mainstay_model::{ClusterId, Error, ErrorKind, NodeId};
use mainstay_rpc::verbs::*;
use std::{os::unix::fs::MetadataExt, os::unix::fs::PermissionsExt, path::PathBuf};

fn node_root(host: &Host, plan: &NodePlan) -> PathBuf {
    host.world.data_dir().join("nodes").join(plan.id.as_str())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_order_of_the_past_is_refused_also_after_a_crash() {
    let mut host = Host::new().await;
    let (first, second) = create_pair(&host, "memo").await;
    host.perform_at(5, StartNode { plan: first.clone() }).await.unwrap();
    for restart in [false, true] {
        if restart {
            host.kill().await;
            host.start().await.unwrap();
        }
        let before = host.world.snapshot();
        let assert_stale = |e: Error| {
            assert_eq!((e.kind, e.code.as_str()), (ErrorKind::Conflict, "stale_generation"))
        };
        assert_stale(host.perform_at(4, StopNode { node: first.id.clone() }).await.unwrap_err());
        assert_stale(host.perform_at(4, RemoveNode { node: first.id.clone() }).await.unwrap_err());
        assert_stale(
            host.perform_at(0, PromoteReplica { plan: first.clone(), replicas: vec![] })
                .await
                .unwrap_err(),
        );
        assert_stale(
            host.perform_at(4, RemoveInactiveData { node: first.id.clone(), label: "x".into() })
                .await
                .unwrap_err(),
        );
        assert_stale(
            host.perform_at(
                4,
                FollowPrimary { plan: first.clone(), upstream: host.world.upstream(&second) },
            )
            .await
            .unwrap_err(),
        );
        assert_eq!(host.world.snapshot(), before);
        assert_eq!(
            host.perform_at(0, ProbeNodes { plans: vec![first.clone()] }).await.unwrap().len(),
            1
        );
    }
    host.perform_at(5, StopNode { node: first.id.clone() }).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_of_another_cluster_is_refused() {
    let host = Host::new().await;
    let (first, _) = create_pair(&host, "memo").await;
    let other = NodePlan { cluster: ClusterId::new(), ..first.clone() };
    assert_eq!(host.expect_error(StartNode { plan: other }).await.code, "other_cluster");
    let e = host.expect_error(StartNode { plan: NodePlan { id: NodeId::new(), ..first } }).await;
    assert_eq!(e.kind, ErrorKind::NotFound);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_directory_that_is_not_the_nodes_is_never_started_nor_removed() {
    let host = Host::new().await;
    let (first, second) = create_pair(&host, "ledger").await;
    for node in [&first, &second] {
        host.perform(StopNode { node: node.id.clone() }).await.unwrap();
    }
    let identity = |plan: &NodePlan| node_root(&host, plan).join("identity.json");
    let own_identity = std::fs::read(identity(&first)).unwrap();

    std::fs::copy(identity(&second), identity(&first)).unwrap();
    let e = host.expect_error(StartNode { plan: first.clone() }).await;
    assert_eq!((e.kind, e.code.as_str()), (ErrorKind::Integrity, "foreign_directory"));
    assert!(e.message.contains(second.id.as_str()), "{e}");
    assert_eq!(
        host.expect_error(RemoveNode { node: first.id.clone() }).await.code,
        "foreign_directory"
    );
    let swap = SwapData { plan: first.clone(), label: String::new(), aside: "old".into() };
    assert_eq!(host.expect_error(swap).await.code, "foreign_directory");

    std::fs::remove_file(identity(&first)).unwrap();
    for e in [
        host.expect_error(StartNode { plan: first.clone() }).await,
        host.expect_error(BootstrapNode { plan: first.clone() }).await,
    ] {
        assert_eq!(e.code, "foreign_directory");
    }
    assert!(node_root(&host, &first).join("data/db.json").exists());

    std::fs::write(identity(&first), own_identity).unwrap();
    host.perform(StartNode { plan: first.clone() }).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn data_that_is_gone_is_never_made_anew() {
    let host = Host::new().await;
    let (first, second) = create_pair(&host, "memo").await;
    let assert_data_missing =
        |e: Error| assert_eq!((e.kind, e.code.as_str()), (ErrorKind::Integrity, "data_missing"));
    for plan in [&first, &second] {
        host.perform(StopNode { node: plan.id.clone() }).await.unwrap();
        let data = node_root(&host, plan).join("data");
        let kept = node_root(&host, plan).join("kept");
        std::fs::rename(&data, &kept).unwrap();
        for empty in [false, true] {
            if empty {
                // This is what an unmounted volume looks like, or one with a fresh file system.
                std::fs::create_dir_all(data.join("lost+found")).unwrap();
            }
            assert_data_missing(host.expect_error(StartNode { plan: plan.clone() }).await);
            assert_data_missing(host.expect_error(BootstrapNode { plan: plan.clone() }).await);
            assert_data_missing(
                host.expect_error(JoinNode {
                    from: None,
                    plan: plan.clone(),
                    upstream: host.world.upstream(&first),
                })
                .await,
            );
            assert_data_missing(host.expect_error(ResumeWrites { plan: plan.clone() }).await);
        }
        assert!(!data.join("db.json").exists());
        std::fs::remove_dir_all(&data).unwrap();
        std::fs::rename(&kept, &data).unwrap();
        host.perform(StartNode { plan: plan.clone() }).await.unwrap();
    }
    host.perform(StopNode { node: first.id.clone() }).await.unwrap();
    std::fs::rename(node_root(&host, &first), host.world.scratch().join("elsewhere")).unwrap();
    assert_eq!(
        host.expect_error(StartNode { plan: first.clone() }).await.code,
        "foreign_directory"
    );
    assert_eq!(
        host.expect_error(BootstrapNode { plan: first.clone() }).await.code,
        "foreign_directory"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_records_are_made_again_from_the_identity_of_the_directory() {
    let mut host = Host::new().await;
    let (first, _) = create_pair(&host, "memo").await;
    host.perform(StopNode { node: first.id.clone() }).await.unwrap();
    host.kill().await;
    let record = host.world.data_dir().join(format!("agent/nodes/{}.json", first.id));
    std::fs::write(&record, "{").unwrap();
    host.start().await.unwrap();
    let e = host.expect_error(StartNode { plan: first.clone() }).await;
    assert_eq!(e.kind, ErrorKind::Integrity, "{e}");
    host.kill().await;
    std::fs::remove_file(record).unwrap();
    host.start().await.unwrap();
    host.perform(StartNode { plan: first.clone() }).await.unwrap();
    assert_eq!(host.world.memo.read(&first.id).unwrap(), ["a", "b"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn passwords_lie_sealed_in_the_records_also_in_those_of_before() {
    let mut host = Host::new().await;
    let (first, _) = create_pair(&host, "memo").await;
    host.kill().await;
    let file = host.world.data_dir().join(format!("agent/nodes/{}.json", first.id));
    let read = || std::fs::read_to_string(&file).unwrap();
    let secrets =
        [&first.accounts.user.password, &first.accounts.admin, &first.accounts.replication]
            .map(|s| s.reveal().to_string());
    let in_clear = || secrets.iter().any(|secret| read().contains(secret));
    assert!(!in_clear(), "{}", read());
    let mut old_record: serde_json::Value = serde_json::from_str(&read()).unwrap();
    old_record["plan"]["accounts"] = serde_json::to_value(&first.accounts).unwrap();
    std::fs::write(&file, old_record.to_string()).unwrap();
    assert!(in_clear());
    host.start().await.unwrap();
    assert!(!in_clear(), "{}", read());
    host.perform(StartNode { plan: first.clone() }).await.unwrap();
    assert_eq!(host.world.memo.read(&first.id).unwrap(), ["a", "b"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn labels_are_names_and_never_paths() {
    let host = Host::new().await;
    let (first, _) = create_pair(&host, "memo").await;
    host.perform(StopNode { node: first.id.clone() }).await.unwrap();
    let before = host.world.snapshot();
    let long = "x".repeat(82);
    for bad in [
        "../x",
        "..",
        ".",
        "/etc",
        "a/b",
        "data",
        "run",
        "log",
        "identity.json",
        ".hidden",
        "A",
        "a\0b",
        "a b",
        "-x",
        &long,
    ] {
        let repository = host.world.repository(&host.cluster);
        let restore = StageRestore {
            plan: first.clone(),
            repository,
            snapshot: "s".into(),
            label: bad.into(),
            restore_test: None,
            replay: None,
            accept_differences: false,
            slots: None,
        };
        for e in [
            host.expect_error(restore).await,
            host.expect_error(SwapData {
                plan: first.clone(),
                label: bad.into(),
                aside: "old".into(),
            })
            .await,
            host.expect_error(SwapData {
                plan: first.clone(),
                label: String::new(),
                aside: bad.into(),
            })
            .await,
            host.expect_error(SwapBack {
                plan: first.clone(),
                label: "new".into(),
                aside: bad.into(),
            })
            .await,
            host.expect_error(RemoveInactiveData { node: first.id.clone(), label: bad.into() })
                .await,
        ] {
            assert_eq!(
                (e.kind, e.code.as_str()),
                (ErrorKind::Invalid, "invalid_label"),
                "{bad:?}: {e}"
            );
        }
    }
    let same = SwapData { plan: first.clone(), label: "x".into(), aside: "x".into() };
    assert_eq!(host.expect_error(same).await.kind, ErrorKind::Invalid);
    assert_eq!(host.world.snapshot(), before);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_link_in_the_place_of_a_directory_is_not_followed() {
    let host = Host::new().await;
    let (first, _) = create_pair(&host, "memo").await;
    host.perform(StopNode { node: first.id.clone() }).await.unwrap();
    let outside = host.world.scratch().join("outside");
    std::fs::create_dir(&outside).unwrap();
    std::fs::write(outside.join("precious"), "x").unwrap();
    std::os::unix::fs::symlink(&outside, node_root(&host, &first).join("new")).unwrap();
    let e = host
        .expect_error(SwapData { plan: first.clone(), label: "new".into(), aside: "old".into() })
        .await;
    assert_eq!(e.kind, ErrorKind::Integrity, "{e}");
    // Only the link is removed, and not its target.
    host.perform(RemoveInactiveData { node: first.id.clone(), label: "new".into() }).await.unwrap();
    assert!(!node_root(&host, &first).join("new").exists());
    assert!(outside.join("precious").exists());
    let data = node_root(&host, &first).join("data");
    std::fs::rename(&data, node_root(&host, &first).join("kept")).unwrap();
    std::os::unix::fs::symlink(&outside, &data).unwrap();
    assert_eq!(
        host.expect_error(StartNode { plan: first.clone() }).await.kind,
        ErrorKind::Integrity
    );
    host.perform(RemoveNode { node: first.id.clone() }).await.unwrap();
    assert!(outside.join("precious").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_start_says_why_and_no_secret_leaves() {
    let host = Host::new().await;
    let (first, second) = create_pair(&host, "memo").await;
    let same_port = NodePlan {
        port: first.port,
        address: first.address,
        ..host.world.plan("memo", &host.cluster, 3)
    };
    let e = host.expect_error(BootstrapNode { plan: same_port.clone() }).await;
    assert_eq!(e.code, "start_failed");
    assert!(e.message.contains("fatal: address 127.99.0.1:7000 is in use"), "{e}");
    host.perform(RemoveNode { node: same_port.id }).await.unwrap();
    let leaky_error =
        Error::failed("sql".into(), "ALTER ROLE app PASSWORD 'users-password' \x1b[31mfailed")
            .with_internal_detail("admins-password");
    host.world.faults.fail("engine.accounts", 1, leaky_error);
    let e = host.expect_error(EnsureAccounts { plan: second }).await;
    assert_eq!(e.message, "ALTER ROLE app PASSWORD '•••' failed");
    assert_eq!(e.internal_detail.as_deref(), Some("•••"));
}

#[tokio::test(flavor = "multi_thread")]
async fn files_belong_to_the_engines_user_and_shut_parents_are_named() {
    if !rustix::process::geteuid().is_root() {
        mainstay_testkit::skipped("owners of files: only root may give files away");
        return;
    }
    let mut host = Host::stopped();
    host.engine_user = Some("nobody".into());
    host.start().await.unwrap();
    let plan = host.world.plan("memo", &host.cluster, 1);
    let closed_dir = host.world.scratch();
    std::fs::set_permissions(&closed_dir, std::fs::Permissions::from_mode(0o700)).unwrap();
    let e = host.expect_error(PrepareNode { plan: plan.clone() }).await;
    assert_eq!(e.code, "unreachable_directory");
    assert!(e.message.ends_with(&format!("run: chmod o+x {}", closed_dir.display())), "{e}");
    std::fs::set_permissions(&closed_dir, std::fs::Permissions::from_mode(0o711)).unwrap();
    host.perform(PrepareNode { plan: plan.clone() }).await.unwrap();
    let nobody = std::fs::read_to_string("/etc/passwd")
        .unwrap()
        .lines()
        .find(|l| l.starts_with("nobody:"))
        .unwrap()
        .split(':')
        .nth(2)
        .unwrap()
        .to_string();
    for name in ["", "data", "run", "log"] {
        let found = node_root(&host, &plan).join(name).metadata().unwrap();
        assert_eq!(
            (found.uid().to_string(), found.mode() & 0o7777),
            (nobody.clone(), 0o700),
            "{name}"
        );
    }
    let record =
        host.world.data_dir().join(format!("agent/nodes/{}.json", plan.id)).metadata().unwrap();
    assert_eq!((record.uid(), record.mode() & 0o7777), (0, 0o600));
    assert_eq!(host.world.data_dir().join("nodes").metadata().unwrap().mode() & 0o7777, 0o711);
}

#[tokio::test(flavor = "multi_thread")]
async fn interrupted_removals_are_finished_at_the_next_start() {
    let mut host = Host::new().await;
    host.kill().await;
    let remnant = host.world.data_dir().join("tmp/removed-0123456789abcdef");
    std::fs::create_dir_all(remnant.join("deep")).unwrap();
    std::fs::create_dir_all(host.world.data_dir().join("tmp/removed-2024")).unwrap();
    host.start().await.unwrap();
    mainstay_testkit::eventually("the deletion is finished", async || !remnant.exists()).await;
    assert!(
        host.world.data_dir().join("tmp/removed-2024").exists(),
        "what is not the agent's is left alone"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fenced_node_is_started_by_nothing_until_its_data_was_replaced() {
    let mut host = Host::new().await;
    let (first, second) = create_pair(&host, "ledger").await;
    host.perform(FenceNode { node: first.id.clone() }).await.unwrap();
    host.perform(PromoteReplica { plan: second.clone(), replicas: vec![] }).await.unwrap();
    let upstream = host.world.upstream(&second);
    for restart in [false, true] {
        if restart {
            host.kill().await;
            host.start().await.unwrap();
        }
        for e in [
            host.expect_error(StartNode { plan: first.clone() }).await,
            host.expect_error(ResumeWrites { plan: first.clone() }).await,
            host.expect_error(FollowPrimary { plan: first.clone(), upstream: upstream.clone() })
                .await,
            host.expect_error(JoinNode {
                from: None,
                plan: first.clone(),
                upstream: upstream.clone(),
            })
            .await,
            host.expect_error(BootstrapNode { plan: first.clone() }).await,
        ] {
            assert_eq!((e.kind, e.code.as_str()), (ErrorKind::Conflict, "fenced"), "{e}");
        }
    }
    // Undoing a new copy brings back the old data, which stays fenced.
    let aside = SwapData { plan: first.clone(), label: String::new(), aside: "old".into() };
    let back = SwapBack { plan: first.clone(), label: String::new(), aside: "old".into() };
    for _ in 0..2 {
        host.perform(aside.clone()).await.unwrap();
        host.perform(JoinNode { from: None, plan: first.clone(), upstream: upstream.clone() })
            .await
            .unwrap();
        host.perform(StopNode { node: first.id.clone() }).await.unwrap();
        host.perform(back.clone()).await.unwrap();
        assert_eq!(host.expect_error(StartNode { plan: first.clone() }).await.code, "fenced");
    }
    host.perform(aside).await.unwrap();
    host.perform(JoinNode { from: None, plan: first.clone(), upstream }).await.unwrap();
    host.perform(RemoveInactiveData { node: first.id.clone(), label: "old".into() }).await.unwrap();
    host.perform(StopNode { node: first.id.clone() }).await.unwrap();
    host.perform(StartNode { plan: first.clone() }).await.unwrap();
    // Releasing a fence does not start the node, but allows a start.
    host.perform(FenceNode { node: second.id.clone() }).await.unwrap();
    host.perform(ReleaseFence { node: second.id.clone() }).await.unwrap();
    host.perform(StartNode { plan: second }).await.unwrap();
}
