//! Tests backups and restores, under writes and with damage.

use super::*;

/// Commands that write one value of each type, whose dumps are compared after a restore.
const ONE_OF_EACH_TYPE: [&str; 8] = [
    "SET string value",
    "RPUSH list a b c",
    "SADD set 1 2 3",
    "ZADD sorted 1 a 2.5 b",
    "HSET hash f v g w",
    "XADD stream 1-1 a b",
    "PFADD log a b c",
    "SETBIT bits 100 1",
];

/// Returns the dump of the key that this command writes.
async fn dump_of_key(node: &Node, words: &str) -> Vec<u8> {
    run(node, &format!("DUMP {}", words.split(' ').nth(1).unwrap())).await
}

struct Writers {
    stop: Arc<AtomicBool>,
    tasks: Vec<tokio::task::JoinHandle<()>>,
    transactions: Arc<AtomicU64>,
}

impl Writers {
    /// Starts writers whose every transaction leaves `left` and `right` equal and adds a key.
    async fn start(node: &Node) -> Writers {
        let stop = Arc::new(AtomicBool::new(false));
        let transactions = Arc::new(AtomicU64::new(0));
        let mut tasks = vec![];
        for writer in 0..2 {
            let mut connection = client(node).await;
            let stop = stop.clone();
            let transactions = transactions.clone();
            tasks.push(tokio::spawn(async move {
                while !stop.load(Ordering::Relaxed) {
                    let n = transactions.fetch_add(1, Ordering::Relaxed);
                    let mut both = redis::pipe();
                    both.atomic()
                        .cmd("INCR")
                        .arg("left")
                        .cmd("SET")
                        .arg(format!("w{writer}:{n}"))
                        .arg("x")
                        .cmd("INCR")
                        .arg("right");
                    both.query_async::<()>(&mut connection).await.unwrap();
                }
            }));
        }
        Writers { stop, tasks, transactions }
    }

    /// Stops the writers, and returns the number of their transactions.
    async fn finish(self) -> u64 {
        self.stop.store(true, Ordering::Relaxed);
        for task in self.tasks {
            task.await.unwrap();
        }
        self.transactions.load(Ordering::Relaxed)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_under_writes_is_one_moment_and_comes_back_for_good() {
    for fixture in redis_fixtures().await {
        let primary = fixture.primary("busy").await;
        for words in ONE_OF_EACH_TYPE {
            run::<redis::Value>(&primary, words).await;
        }
        fill_with_noise(&primary, 8).await;
        let writers = Writers::start(&primary).await;
        eventually("writes happen", || async {
            writers.transactions.load(Ordering::Relaxed) > 200
        })
        .await;
        let taken = fixture.dir.path().join("taken");
        let metadata = fixture.capture_rdb(&primary, &taken).await.unwrap();
        let written = writers.finish().await;

        assert_eq!(
            (metadata.engine.as_str(), metadata.engine_version.as_str()),
            (fixture.engine.info().name, fixture.installed.version.as_str())
        );
        assert_eq!((metadata.role, metadata.node.as_str()), (Some(NodeRole::Primary), "busy-1"));
        assert_eq!(metadata.history, info_field(&primary, "master_replid").await);
        assert!(metadata.stop.as_ref().unwrap().bytes >= metadata.start.as_ref().unwrap().bytes);
        let file = std::fs::read(taken.join("dump.rdb")).unwrap();
        assert_eq!(file[file.len() - 9], 0xff, "the stream's own mark is stripped");

        let (node, checks) = fixture.restore_rdb(&taken, &metadata, "back").await;
        assert_eq!(failed_checks(&checks), Vec::<&Check>::new());
        let mut seen = vec![];
        for (crash, round) in [(false, "first"), (true, "after a stop"), (false, "after a crash")] {
            fixture.start(&node).await;
            let left: u64 = run(&node, "GET left").await;
            let right: u64 = run(&node, "GET right").await;
            assert_eq!(left, right, "{round}: half a transaction");
            assert!(left > 0, "{round}");
            assert!(left <= written, "{round}");
            assert_eq!(run::<u64>(&node, "DBSIZE").await, metadata.exact["keys.db0"], "{round}");
            assert_eq!(
                run::<u64>(&node, "DBSIZE").await,
                left + 2 + 8 + ONE_OF_EACH_TYPE.len() as u64,
                "{round}"
            );
            for words in ONE_OF_EACH_TYPE {
                assert_eq!(
                    dump_of_key(&node, words).await,
                    dump_of_key(&primary, words).await,
                    "{round}: {words}"
                );
            }
            assert_eq!(
                run::<Vec<u8>>(&node, "GET noise:7").await,
                run::<Vec<u8>>(&primary, "GET noise:7").await,
                "{round}"
            );
            seen.push(left);
            match crash {
                true => fixture.runtime.kill(&instance_id(&node)).await,
                false => fixture.stop(&node).await,
            }
        }
        assert!(seen.windows(2).all(|w| w[0] == w[1]));
        fixture.start(&node).await;
        assert_eq!(fixture.probe(&node).await.role, Some(NodeRole::Primary));
        let replica = fixture.replica(&node, 2).await;
        eventually("a replica gets it all", || async {
            run::<u64>(&replica, "DBSIZE").await == metadata.exact["keys.db0"]
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replicas_empty_ones_and_several_databases_are_backed_up() {
    for fixture in redis_fixtures().await {
        let primary = fixture.primary("kinds").await;
        let empty = fixture.capture_rdb(&primary, &fixture.dir.path().join("empty")).await.unwrap();
        assert_eq!(empty.exact["keys.db0"], 0);
        let (node, checks) =
            fixture.restore_rdb(&fixture.dir.path().join("empty"), &empty, "void").await;
        assert_eq!(failed_checks(&checks), Vec::<&Check>::new());
        fixture.start(&node).await;
        assert_eq!(run::<u64>(&node, "DBSIZE").await, 0);

        let mut connection = client(&primary).await;
        for words in ["SET a 1", "SET gone soon PX 400", "SELECT 5", "SET b 2", "SET c 3 EX 1000"] {
            try_run::<()>(&mut connection, words).await.unwrap();
        }
        let replica = fixture.replica(&primary, 2).await;
        let taken = fixture.dir.path().join("taken");
        let metadata = fixture.capture_rdb(&replica, &taken).await.unwrap();
        assert_eq!((metadata.role, metadata.exact["keys.db5"]), (Some(NodeRole::Replica), 2));
        assert_eq!(metadata.history, info_field(&primary, "master_replid").await);
        tokio::time::sleep(Duration::from_millis(500)).await;
        let (node, checks) = fixture.restore_rdb(&taken, &metadata, "later").await;
        assert_eq!(
            failed_checks(&checks),
            Vec::<&Check>::new(),
            "a key that expired meanwhile is no loss"
        );
        fixture.start(&node).await;
        let mut connection = client(&node).await;
        assert_eq!(try_run::<u64>(&mut connection, "DBSIZE").await.unwrap(), 1);
        try_run::<()>(&mut connection, "SELECT 5").await.unwrap();
        assert_eq!(try_run::<u64>(&mut connection, "DBSIZE").await.unwrap(), 2);
        assert!(try_run::<u64>(&mut connection, "TTL c").await.unwrap() > 900);

        let mut lossy = metadata.clone();
        lossy.exact.insert("keys.db5".into(), 9);
        let (_, checks) = fixture.restore_rdb(&taken, &lossy, "lossy").await;
        assert!(
            matches!(failed_checks(&checks)[..], [one] if one.name == "key_counts" && one.detail.contains("db5 has 2 keys")),
            "{checks:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_capture_that_is_cut_is_no_backup() {
    for fixture in redis_fixtures().await {
        let primary = fixture.primary("cut").await;
        fill_with_noise(&primary, 24).await;
        let mut source = fixture.backups().capture(&primary, &Progress::default()).await.unwrap();
        let SourceEntryKind::File { open, .. } = source.next().unwrap().unwrap().kind else {
            panic!("not a file")
        };
        let mut reader = tokio::task::spawn_blocking(open).await.unwrap().unwrap();
        let mut some = vec![0; 100_000];
        reader.read_exact(&mut some).unwrap();
        fixture.runtime.kill(&instance_id(&primary)).await;
        let rest =
            tokio::task::spawn_blocking(move || reader.read_to_end(&mut vec![])).await.unwrap();
        assert!(rest.is_err(), "the end of a connection is not the end of a file");
        assert_eq!(source.finish().unwrap_err().kind, ErrorKind::Integrity);

        fixture.start(&primary).await;
        let mut source = fixture.backups().capture(&primary, &Progress::default()).await.unwrap();
        let SourceEntryKind::File { open, .. } = source.next().unwrap().unwrap().kind else {
            panic!("not a file")
        };
        drop(tokio::task::spawn_blocking(open).await.unwrap().unwrap());
        assert!(source.finish().is_err(), "what nobody read is not captured");
        drop(source);
        eventually("the server is rid of it", || async {
            info_field(&primary, "rdb_bgsave_in_progress").await == "0"
        })
        .await;
        eventually("and of its link", || async {
            info_field(&primary, "connected_slaves").await == "0"
        })
        .await;

        let cancelled = Progress::default();
        let mut source = fixture.backups().capture(&primary, &cancelled).await.unwrap();
        cancelled.cancel();
        let SourceEntryKind::File { open, .. } = source.next().unwrap().unwrap().kind else {
            panic!("not a file")
        };
        assert!(tokio::task::spawn_blocking(open).await.unwrap().is_err());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn damaged_files_never_reach_service() {
    for fixture in redis_fixtures().await {
        let primary = fixture.primary("harm").await;
        fill_with_noise(&primary, 1).await;
        let good = fixture.dir.path().join("good");
        let metadata = fixture.capture_rdb(&primary, &good).await.unwrap();
        let bytes = std::fs::read(good.join("dump.rdb")).unwrap();
        let mut flipped = bytes.clone();
        let half = bytes[..bytes.len() / 2].to_vec();
        flipped[bytes.len() / 2] ^= 1;
        for (name, content) in [("flipped", flipped), ("half", half), ("nothing", vec![])] {
            let bad = fixture.dir.path().join(name);
            std::fs::create_dir_all(&bad).unwrap();
            std::fs::write(bad.join("dump.rdb"), content).unwrap();
            let (_, checks) = fixture.restore_rdb(&bad, &metadata, name).await;
            assert_eq!(
                failed_checks(&checks).iter().map(|c| c.name.as_str()).collect::<Vec<_>>(),
                ["snapshot_file"],
                "{name}: {checks:?}"
            );
        }

        // Neither a snapshot beside a stale append-only file nor one without any is served.
        let mut node = fixture.node("stale", 1);
        node.exposure = Exposure::Isolated;
        fixture.engine.server().unwrap().bootstrap(&node).await.unwrap();
        let log = node.paths.data.join("appendonlydir");
        std::fs::write(
            log.join("appendonly.aof.manifest"),
            "file appendonly.aof.1.base.rdb seq 1 type b\n",
        )
        .unwrap();
        std::fs::copy(good.join("dump.rdb"), node.paths.data.join("dump.rdb")).unwrap();
        assert_eq!(
            failed_checks(&fixture.backups().prepare_restore(&node, &metadata).await.unwrap()),
            Vec::<&Check>::new()
        );
        assert_eq!(std::fs::read_dir(&log).unwrap().count(), 0, "the stale log is gone");
        assert!(
            fixture
                .backups()
                .finish_restore(&node)
                .await
                .unwrap_err()
                .message
                .contains("without any data")
        );
        let mut newer = metadata.clone();
        newer.engine_version = "99.0.0".into();
        assert_eq!(
            fixture.backups().prepare_restore(&node, &newer).await.unwrap_err().code,
            "version_too_old"
        );
        std::fs::remove_file(node.paths.data.join("dump.rdb")).unwrap();
        assert_eq!(
            fixture.backups().prepare_restore(&node, &metadata).await.unwrap_err().kind,
            ErrorKind::Integrity
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_isolated_instance_is_out_of_reach() {
    for fixture in redis_fixtures().await {
        let primary = fixture.primary("isle").await;
        run::<()>(&primary, "SET a 1").await;
        let taken = fixture.dir.path().join("taken");
        fixture.capture_rdb(&primary, &taken).await.unwrap();
        // The isolated instance runs beside the served instance of the same node, in the same
        // folders.
        let isolated = Node {
            exposure: Exposure::Isolated,
            paths: NodePaths { data: primary.paths.root.join("beside"), ..primary.paths.clone() },
            ..primary.clone()
        };
        std::fs::create_dir_all(&isolated.paths.data).unwrap();
        std::fs::copy(taken.join("dump.rdb"), isolated.paths.data.join("dump.rdb")).unwrap();
        fixture.backups().prepare_restore(&isolated, &BackupMetadata::default()).await.unwrap();
        fixture.start(&isolated).await;
        let pid = fixture.runtime.pid(&instance_id(&isolated)).unwrap();
        let listening: Vec<_> = std::fs::read_dir(format!("/proc/{pid}/fd"))
            .unwrap()
            .filter_map(|fd| {
                std::fs::read_link(fd.ok()?.path())
                    .ok()?
                    .to_str()?
                    .strip_prefix("socket:[")?
                    .strip_suffix(']')
                    .map(String::from)
            })
            .collect();
        let tcp = ["tcp", "tcp6"]
            .map(|f| std::fs::read_to_string(format!("/proc/net/{f}")).unwrap_or_default())
            .concat();
        assert!(!tcp.lines().any(|l| {
            l.split_whitespace().nth(9).is_some_and(|inode| listening.iter().any(|i| i == inode))
        }));
        assert_eq!(fixture.probe(&isolated).await.role, Some(NodeRole::Primary));
        assert_eq!(run::<String>(&primary, "GET a").await, "1", "the served one goes on");
        fixture.runtime.kill(&instance_id(&isolated)).await;
    }
}

/// A gate that records whether the server was rewriting its append-only file when writes would have
/// been paused.
struct RecordingGate {
    node: Node,
    handle: tokio::runtime::Handle,
    rewrite_in_progress: std::sync::OnceLock<String>,
}

impl mainstay_drivers::gate::CaptureGate for RecordingGate {
    fn wait_until_open(&self) -> mainstay_model::Result<()> {
        self.rewrite_in_progress.get_or_init(|| {
            self.handle.block_on(info_field(&self.node, "aof_rewrite_in_progress"))
        });
        Ok(())
    }
    fn report_point_fixed(&self) {}
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_are_not_paused_for_the_rewrite_of_the_log() {
    for fixture in redis_fixtures().await {
        let node = fixture.primary("shop").await;
        run::<()>(&node, "MSET a 1 b 2").await;
        run_as_admin::<()>(&node, "CONFIG SET rdb-key-save-delay 500000").await;
        run_as_admin::<()>(&node, "BGREWRITEAOF").await;
        run_as_admin::<()>(&node, "CONFIG SET rdb-key-save-delay 0").await;
        let gate = Arc::new(RecordingGate {
            node: node.clone(),
            handle: tokio::runtime::Handle::current(),
            rewrite_in_progress: Default::default(),
        });
        let source = fixture
            .engine
            .capabilities()
            .write_barrier
            .unwrap()
            .capture_at_gate(&node, gate.clone(), &Progress::default())
            .await
            .unwrap();
        assert_eq!(info_field(&node, "aof_rewrite_in_progress").await, "1");
        let into = fixture.dir.path().join("captured");
        tokio::task::spawn_blocking(move || write_rdb(source, &into)).await.unwrap().unwrap();
        assert_eq!(gate.rewrite_in_progress.get().unwrap(), "0");
    }
}
