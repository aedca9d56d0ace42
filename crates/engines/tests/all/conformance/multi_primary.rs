//! Tests multi-primary clusters: writes on all nodes, the loss of a node, a join under load, a full
//! stop, backup and restore.

use crate::conformance::{
    fixture::*,
    load::Load,
    mysql_dumps::{is_mysql_family, run_client, try_run_client},
};
use mainstay_drivers::{
    engine::Node, multi_primary::MultiPrimary, progress::Progress, runtime::StopMode,
};
use mainstay_model::{Time, health::EngineWarningKind, node::WalPosition};
use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

/// The first of the numbers that no load writes.
const RESERVED_NUMBERS: u64 = 1_000_000;

/// The nodes of a running cluster. Each knows the others.
struct Peers<'a> {
    fixture: &'a Fixture,
    engine: &'a dyn MultiPrimary,
    nodes: Vec<Node>,
}

impl<'a> Peers<'a> {
    /// Starts a cluster of `count` nodes. `None` if the engine has no such clusters, or lacks a
    /// tool that they need.
    async fn deploy(fixture: &'a Fixture, cluster: &str, count: u32) -> Option<Peers<'a>> {
        let engine = fixture.engine.capabilities().multi_primary?;
        let first = without_peers(fixture.node(cluster));
        fixture.create_dirs(&first).await;
        fixture.engine.server().unwrap().bootstrap(&first).await.unwrap();
        if let Err(e) = fixture.engine.server().unwrap().prepare_start(&first).await {
            assert_eq!(e.code, "tool_missing", "{e}");
            missing(&format!(
                "several primaries of {} {}: {e}",
                fixture.engine.info().name,
                fixture.installed.version
            ));
            return None;
        }
        let mut peers = Peers::from_first_node(fixture, engine, first).await;
        for number in 2..=count {
            peers.join(number).await;
        }
        Some(peers)
    }

    /// Starts a cluster of one node, with the data that it has.
    async fn from_first_node(
        fixture: &'a Fixture,
        engine: &'a dyn MultiPrimary,
        first: Node,
    ) -> Peers<'a> {
        let peers = Peers { fixture, engine, nodes: vec![first] };
        peers.bootstrap_node(&peers.nodes[0]).await;
        peers
    }

    async fn bootstrap_node(&self, node: &Node) {
        let service = self.engine.bootstrap().unwrap().bootstrap_service(
            &self.fixture.engine.server().unwrap().prepare_start(node).await.unwrap(),
        );
        self.fixture
            .runtime
            .put_files(node.installed.user.as_deref(), service.files)
            .await
            .unwrap();
        self.fixture.runtime.ensure_running(&served_instance(node), &service.spec).await.unwrap();
        self.finish_start(node).await;
        self.fixture.account_manager().ensure(node).await.unwrap();
    }

    /// Starts a node that finds the other members by itself.
    async fn start(&self, node: &Node) {
        self.fixture.launch(node, &served_instance(node), None).await;
        self.finish_start(node).await;
    }

    async fn finish_start(&self, node: &Node) {
        self.wait_until_serving(node).await;
        self.fixture.engine.after_start(node).await.unwrap();
    }

    async fn wait_until_serving(&self, node: &Node) {
        let started = Instant::now();
        loop {
            let membership = self.engine.membership(node).await;
            if membership.as_ref().is_ok_and(|m| m.serves)
                && is_ready(&self.fixture.observe(node).await)
            {
                return;
            }
            self.engine.admit_member(node).await.unwrap();
            if started.elapsed() > DEFAULT_TIMEOUT {
                let log = self
                    .fixture
                    .runtime
                    .logs(&served_instance(node), 40)
                    .await
                    .unwrap_or_default()
                    .join("\n");
                panic!("{} does not serve: {membership:?}\n{log}", node.plan.name);
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    async fn join(&mut self, number: u32) {
        let mut node = self.fixture.sibling(&self.nodes[0], number);
        node.plan.peers = Some(self.nodes.iter().map(as_peer).collect());
        self.copy(&node).await;
        self.nodes.push(node);
        let all: Vec<_> = self.nodes.iter().map(as_peer).collect();
        for node in &mut self.nodes {
            node.plan.peers =
                Some(all.iter().filter(|peer| peer.node != node.plan.id).cloned().collect());
        }
    }

    /// Gives a node the data of the others, and starts it.
    async fn copy(&self, node: &Node) {
        self.fixture.create_dirs(node).await;
        self.engine.join(node, &as_peer(&self.nodes[0]), &Progress::default()).await.unwrap();
        self.start(node).await;
    }

    /// Waits until each of the nodes has the written numbers.
    async fn wait_for_numbers(&self, nodes: &[Node], written: &BTreeSet<u64>) {
        for node in nodes {
            let holds = async || {
                self.fixture
                    .client(node)
                    .await
                    .numbers()
                    .await
                    .is_ok_and(|found| found.is_superset(written))
            };
            eventually(&format!("{} holds what was written", node.plan.name), holds).await;
        }
    }

    /// Returns the text of the node's warning of this kind, or an empty text.
    async fn warning(&self, node: &Node, kind: EngineWarningKind) -> String {
        let checks = self.fixture.engine.capabilities().health.unwrap();
        let warnings = checks.check_health(node, Time(0)).await.unwrap().warnings;
        let found = warnings.into_iter().find(|found| found.kind == kind);
        found.map(|found| found.sentence).unwrap_or_default()
    }
}

fn without_peers(mut node: Node) -> Node {
    node.plan.peers = Some(vec![]);
    node
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_accept_writes_and_outlive_a_loss_and_a_full_stop() {
    on_every_edition(async |fixture| {
        let Some(mut peers) = Peers::deploy(fixture, "equal", 3).await else { return };
        fixture.client(&peers.nodes[0]).await.set_up().await.unwrap();
        peers.wait_for_numbers(&peers.nodes, &BTreeSet::new()).await;
        for (n, node) in (RESERVED_NUMBERS..).zip(&peers.nodes) {
            fixture.client(node).await.write(n).await.unwrap();
        }
        peers
            .wait_for_numbers(&peers.nodes, &(RESERVED_NUMBERS..RESERVED_NUMBERS + 3).collect())
            .await;

        let load = Load::start(fixture, &peers.nodes[0], 1).await;
        load.wait_for_writes(20).await;
        fixture.runtime.stop(&served_instance(&peers.nodes[2]), StopMode::Kill).await.unwrap();
        load.wait_for_writes(20).await;
        peers.start(&peers.nodes[2]).await;
        peers.join(4).await;
        load.wait_for_writes(20).await;
        let written = load.finish().await;
        peers.wait_for_numbers(&peers.nodes, &written).await;
        let others = peers.engine.membership(&peers.nodes[3]).await.unwrap().others;
        assert_eq!(others.len(), 3, "{others:?}");
        for node in peers.nodes.iter().filter(|_| is_mysql_family(fixture)) {
            crate::conformance::mysql_defaults::assert_defaults(node).await;
        }

        assert_restart_from_newest(&peers).await;
    })
    .await;
}

/// Stops each node with one write more than the one before, and starts the cluster again from the
/// newest.
async fn assert_restart_from_newest(peers: &Peers<'_>) {
    let fixture = peers.fixture;
    let mut positions = vec![];
    for (at, node) in peers.nodes.iter().enumerate() {
        let n = 2 * RESERVED_NUMBERS + at as u64;
        peers.wait_until_serving(node).await;
        fixture.client(node).await.write(n).await.unwrap();
        peers.wait_for_numbers(&peers.nodes[at..], &BTreeSet::from([n])).await;
        fixture.stop(node).await;
        positions.push(peers.engine.bootstrap().unwrap().last_position(node).await.unwrap());
    }
    let is_newer = |pair: &[WalPosition]| matches!(pair, [a, b] if a.history == b.history && a.bytes < b.bytes);
    assert!(positions.windows(2).all(is_newer), "{positions:?}");

    let (newest, others) = peers.nodes.split_last().unwrap();
    peers.bootstrap_node(newest).await;
    for node in others {
        peers.start(node).await;
    }
    peers
        .wait_for_numbers(
            &peers.nodes,
            &(2 * RESERVED_NUMBERS..2 * RESERVED_NUMBERS + peers.nodes.len() as u64).collect(),
        )
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_of_one_comes_back_to_all() {
    on_every_edition(async |fixture| {
        let Some(peers) = Peers::deploy(fixture, "kept", 2).await else { return };
        let first = &peers.nodes[0];
        let mut client = fixture.client(first).await;
        client.set_up().await.unwrap();
        for n in 0..10 {
            client.write(n).await.unwrap();
        }
        let snapshot = fixture.backup(first).await.snapshot;
        client.write(10).await.unwrap();
        drop(client);

        let copy = without_peers(fixture.node("copied"));
        fixture.create_dirs(&copy).await;
        fixture.restore_beside(&copy, &snapshot, "restored").await.unwrap();
        fixture.swap_data_dir(&copy, "restored", "before-restore");
        let mut copies = Peers::from_first_node(fixture, peers.engine, copy).await;
        copies.join(2).await;

        restore_in_place(&peers, &snapshot).await;
        let kept: BTreeSet<u64> = (0..10).collect();
        for node in copies.nodes.iter().chain(&peers.nodes) {
            assert_eq!(fixture.numbers(node).await, kept, "{}", node.plan.name);
        }
    })
    .await;
}

/// Restores the backup to one node, from which the others then copy the data.
async fn restore_in_place(peers: &Peers<'_>, snapshot: &str) {
    let fixture = peers.fixture;
    let (first, others) = peers.nodes.split_first().unwrap();
    fixture.restore_beside(first, snapshot, "restored").await.unwrap();
    for node in &peers.nodes {
        fixture.stop(node).await;
    }
    fixture.swap_data_dir(first, "restored", "previous");
    peers.bootstrap_node(first).await;
    for node in others {
        std::fs::rename(&node.paths.data, node.paths.root.join("old")).unwrap();
        peers.copy(node).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tables_that_are_not_replicated_are_named() {
    on_newest(async |fixture| {
        if !is_mysql_family(fixture) {
            return;
        }
        let Some(peers) = Peers::deploy(fixture, "kinds", 1).await else { return };
        let node = &peers.nodes[0];
        let usual = "CREATE TABLE parts (n int PRIMARY KEY) PARTITION BY KEY (n) PARTITIONS 2;
            ALTER TABLE parts ADD m int; CREATE VIEW v AS SELECT n FROM (SELECT n FROM parts) d";
        run_client(node, usual).await;
        assert_eq!(peers.warning(node, EngineWarningKind::TooFewCopies).await, "");

        let create = "CREATE TABLE old_kind (n int PRIMARY KEY) ENGINE = MyISAM";
        let upkeep = fixture.engine.capabilities().maintenance.unwrap();
        if fixture.engine.info().name == "mariadb" {
            let refusal = try_run_client(node, create.as_bytes()).await.unwrap_err();
            assert!(refusal.contains("Galera replication not supported"), "{refusal}");
            run_client(node, "CREATE TEMPORARY TABLE scratch (n int) ENGINE = MEMORY; INSERT INTO scratch VALUES (1)").await;
            // An earlier version has let such tables in.
            fixture.admin(node).await.run("SET GLOBAL wsrep_mode = ''").await.unwrap();
        }
        run_client(node, create).await;
        upkeep.maintain(node).await.unwrap();
        let warning = peers.warning(node, EngineWarningKind::TooFewCopies).await;
        assert!(warning.contains("app.old_kind (MyISAM)"), "{warning}");
        if fixture.engine.info().name == "mariadb" {
            let members = fixture.engine.capabilities().multi_primary.unwrap();
            let itself = as_peer(node);
            assert_eq!(members.sole_copies(node, &itself).await.unwrap(), None);
            run_client(node, "INSERT INTO old_kind VALUES (1)").await;
            let rows = members.sole_copies(node, &itself).await.unwrap().unwrap();
            assert!(rows.contains("app.old_kind"), "{rows}");
        }
        run_client(node, "DROP TABLE old_kind").await;
        assert_eq!(peers.warning(node, EngineWarningKind::TooFewCopies).await, "");
    })
    .await;
}

/// Waits until each node owns the `wanted` events: they are enabled or disabled there, not
/// replicated.
async fn wait_for_owned_events(nodes: &[Node], wanted: &[&str]) {
    const OWNED: &str = "SELECT EVENT_NAME, STATUS FROM information_schema.EVENTS
        WHERE STATUS IN ('ENABLED', 'DISABLED') ORDER BY 1";
    for (node, wanted) in nodes.iter().zip(wanted) {
        let owns = async || saw(run_client(node, OWNED).await) == *wanted;
        eventually(&format!("{} owns {wanted:?}", node.plan.name), owns).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_scheduled_event_stays_on_one_node() {
    const BOTH: &str = "bill\tENABLED\npaused\tDISABLED";
    on_newest(async |fixture| {
        if !is_mysql_family(fixture) {
            return;
        }
        let Some(mut peers) = Peers::deploy(fixture, "jobs", 1).await else { return };
        run_client(&peers.nodes[0], "CREATE EVENT bill ON SCHEDULE EVERY 1 DAY DO DO 1").await;
        peers.join(2).await;
        run_client(&peers.nodes[0], "CREATE EVENT paused ON SCHEDULE EVERY 1 DAY DISABLE DO DO 1")
            .await;
        for node in &mut peers.nodes {
            node.plan.settings.insert("event_scheduler".into(), "on".into());
            fixture.engine.after_start(node).await.unwrap();
            assert_eq!(run_client(node, "SELECT @@event_scheduler").await, "ON");
        }
        let first = &peers.nodes[0];
        let second = &peers.nodes[1];
        wait_for_owned_events(&peers.nodes, &[BOTH, ""]).await;
        assert_eq!(peers.warning(second, EngineWarningKind::Other).await, "");

        let count = "SELECT COUNT(*) FROM information_schema.EVENTS";
        eventually("both have arrived", async || run_client(second, count).await == "2").await;
        peers.engine.take_over_jobs(second, &as_peer(first)).await.unwrap();
        wait_for_owned_events(&peers.nodes, &["", BOTH]).await;
        let definers = "SELECT DISTINCT DEFINER FROM information_schema.EVENTS";
        assert_eq!(run_client(second, definers).await, "app@%");

        fixture.stop(second).await;
        let is_named = async || {
            saw(peers.warning(first, EngineWarningKind::Other).await).contains("no node: app.bill")
        };
        eventually("the event without a node is named", is_named).await;
    })
    .await;
}
