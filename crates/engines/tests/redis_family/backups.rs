//! Backups and restores, under writes and with damage.

use super::*;

/// One value of each type, whose dumped form is compared after a restore.
const EVERYTHING: [&str; 8] = [
    "SET string value",
    "RPUSH list a b c",
    "SADD set 1 2 3",
    "ZADD sorted 1 a 2.5 b",
    "HSET hash f v g w",
    "XADD stream 1-1 a b",
    "PFADD log a b c",
    "SETBIT bits 100 1",
];

async fn dumped(node: &Node, words: &str) -> Vec<u8> {
    run(node, &format!("DUMP {}", words.split(' ').nth(1).unwrap())).await
}

struct Load {
    stop: Arc<AtomicBool>,
    tasks: Vec<tokio::task::JoinHandle<()>>,
    transactions: Arc<AtomicU64>,
}

impl Load {
    /// Writers whose every transaction leaves `left` and `right` equal and adds a key.
    async fn on(node: &Node) -> Load {
        let stop = Arc::new(AtomicBool::new(false));
        let transactions = Arc::new(AtomicU64::new(0));
        let mut tasks = vec![];
        for writer in 0..2 {
            let mut link = client(node).await;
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
                    both.query_async::<()>(&mut link).await.unwrap();
                }
            }));
        }
        Load { stop, tasks, transactions }
    }

    async fn end(self) -> u64 {
        self.stop.store(true, Ordering::Relaxed);
        for task in self.tasks {
            task.await.unwrap();
        }
        self.transactions.load(Ordering::Relaxed)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_under_writes_is_one_moment_and_comes_back_for_good() {
    for bed in beds().await {
        let primary = bed.primary("busy").await;
        for words in EVERYTHING {
            run::<redis::Value>(&primary, words).await;
        }
        fill(&primary, 8).await;
        let load = Load::on(&primary).await;
        eventually("writes happen", || async { load.transactions.load(Ordering::Relaxed) > 200 })
            .await;
        let taken = bed.dir.path().join("taken");
        let facts = bed.capture(&primary, &taken).await.unwrap();
        let written = load.end().await;

        assert_eq!(
            (facts.engine.as_str(), facts.engine_version.as_str()),
            (bed.engine.info().name, bed.installed.version.as_str())
        );
        assert_eq!((facts.role, facts.node.as_str()), (Some(NodeRole::Primary), "busy-1"));
        assert_eq!(facts.history, info(&primary, "master_replid").await);
        assert!(facts.stop.as_ref().unwrap().bytes >= facts.start.as_ref().unwrap().bytes);
        let file = std::fs::read(taken.join("dump.rdb")).unwrap();
        assert_eq!(file[file.len() - 9], 0xff, "the stream's own mark is stripped");

        let (node, checks) = bed.restore(&taken, &facts, "back").await;
        assert_eq!(failed(&checks), Vec::<&Check>::new());
        let mut seen = vec![];
        for (crash, round) in [(false, "first"), (true, "after a stop"), (false, "after a crash")] {
            bed.start(&node).await;
            let left: u64 = run(&node, "GET left").await;
            let right: u64 = run(&node, "GET right").await;
            assert_eq!(left, right, "{round}: half a transaction");
            assert!(left > 0, "{round}");
            assert!(left <= written, "{round}");
            assert_eq!(run::<u64>(&node, "DBSIZE").await, facts.exact["keys.db0"], "{round}");
            assert_eq!(
                run::<u64>(&node, "DBSIZE").await,
                left + 2 + 8 + EVERYTHING.len() as u64,
                "{round}"
            );
            for words in EVERYTHING {
                assert_eq!(
                    dumped(&node, words).await,
                    dumped(&primary, words).await,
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
                true => bed.runtime.kill(&instance(&node)).await,
                false => bed.stop(&node).await,
            }
        }
        assert!(seen.windows(2).all(|w| w[0] == w[1]));
        bed.start(&node).await;
        assert_eq!(bed.probe(&node).await.role, Some(NodeRole::Primary));
        let replica = bed.replica(&node, 2).await;
        eventually("a replica gets it all", || async {
            run::<u64>(&replica, "DBSIZE").await == facts.exact["keys.db0"]
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replicas_empty_ones_and_several_databases_are_backed_up() {
    for bed in beds().await {
        let primary = bed.primary("kinds").await;
        let empty = bed.capture(&primary, &bed.dir.path().join("empty")).await.unwrap();
        assert_eq!(empty.exact["keys.db0"], 0);
        let (node, checks) = bed.restore(&bed.dir.path().join("empty"), &empty, "void").await;
        assert_eq!(failed(&checks), Vec::<&Check>::new());
        bed.start(&node).await;
        assert_eq!(run::<u64>(&node, "DBSIZE").await, 0);

        let mut link = client(&primary).await;
        for words in ["SET a 1", "SET gone soon PX 400", "SELECT 5", "SET b 2", "SET c 3 EX 1000"] {
            try_run::<()>(&mut link, words).await.unwrap();
        }
        let replica = bed.replica(&primary, 2).await;
        let taken = bed.dir.path().join("taken");
        let facts = bed.capture(&replica, &taken).await.unwrap();
        assert_eq!((facts.role, facts.exact["keys.db5"]), (Some(NodeRole::Replica), 2));
        assert_eq!(facts.history, info(&primary, "master_replid").await);
        tokio::time::sleep(Duration::from_millis(500)).await;
        let (node, checks) = bed.restore(&taken, &facts, "later").await;
        assert_eq!(
            failed(&checks),
            Vec::<&Check>::new(),
            "a key that expired meanwhile is no loss"
        );
        bed.start(&node).await;
        let mut link = client(&node).await;
        assert_eq!(try_run::<u64>(&mut link, "DBSIZE").await.unwrap(), 1);
        try_run::<()>(&mut link, "SELECT 5").await.unwrap();
        assert_eq!(try_run::<u64>(&mut link, "DBSIZE").await.unwrap(), 2);
        assert!(try_run::<u64>(&mut link, "TTL c").await.unwrap() > 900);

        let mut lossy = facts.clone();
        lossy.exact.insert("keys.db5".into(), 9);
        let (_, checks) = bed.restore(&taken, &lossy, "lossy").await;
        assert!(
            matches!(failed(&checks)[..], [one] if one.name == "key_counts" && one.detail.contains("db5 has 2 keys")),
            "{checks:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_capture_that_is_cut_is_no_backup() {
    for bed in beds().await {
        let primary = bed.primary("cut").await;
        fill(&primary, 24).await;
        let mut source = bed.backups().capture(&primary, &Progress::default()).await.unwrap();
        let SourceEntryKind::File { open, .. } = source.next().unwrap().unwrap().kind else {
            panic!("not a file")
        };
        let mut reader = tokio::task::spawn_blocking(open).await.unwrap().unwrap();
        let mut some = vec![0; 100_000];
        reader.read_exact(&mut some).unwrap();
        bed.runtime.kill(&instance(&primary)).await;
        let rest =
            tokio::task::spawn_blocking(move || reader.read_to_end(&mut vec![])).await.unwrap();
        assert!(rest.is_err(), "the end of a connection is not the end of a file");
        assert_eq!(source.finish().unwrap_err().kind, ErrorKind::Integrity);

        bed.start(&primary).await;
        let mut source = bed.backups().capture(&primary, &Progress::default()).await.unwrap();
        let SourceEntryKind::File { open, .. } = source.next().unwrap().unwrap().kind else {
            panic!("not a file")
        };
        drop(tokio::task::spawn_blocking(open).await.unwrap().unwrap());
        assert!(source.finish().is_err(), "what nobody read is not captured");
        drop(source);
        eventually("the server is rid of it", || async {
            info(&primary, "rdb_bgsave_in_progress").await == "0"
        })
        .await;
        eventually("and of its link", || async { info(&primary, "connected_slaves").await == "0" })
            .await;

        let cancelled = Progress::default();
        let mut source = bed.backups().capture(&primary, &cancelled).await.unwrap();
        cancelled.cancel();
        let SourceEntryKind::File { open, .. } = source.next().unwrap().unwrap().kind else {
            panic!("not a file")
        };
        assert!(tokio::task::spawn_blocking(open).await.unwrap().is_err());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn damaged_files_never_reach_service() {
    for bed in beds().await {
        let primary = bed.primary("harm").await;
        fill(&primary, 1).await;
        let good = bed.dir.path().join("good");
        let facts = bed.capture(&primary, &good).await.unwrap();
        let bytes = std::fs::read(good.join("dump.rdb")).unwrap();
        let mut flipped = bytes.clone();
        let half = bytes[..bytes.len() / 2].to_vec();
        flipped[bytes.len() / 2] ^= 1;
        for (name, content) in [("flipped", flipped), ("half", half), ("nothing", vec![])] {
            let bad = bed.dir.path().join(name);
            std::fs::create_dir_all(&bad).unwrap();
            std::fs::write(bad.join("dump.rdb"), content).unwrap();
            let (_, checks) = bed.restore(&bad, &facts, name).await;
            assert_eq!(
                failed(&checks).iter().map(|c| c.name.as_str()).collect::<Vec<_>>(),
                ["snapshot_file"],
                "{name}: {checks:?}"
            );
        }

        // A file beside a log of other data, and a file without a log: neither is served.
        let mut node = bed.node("stale", 1);
        node.exposure = Exposure::Isolated;
        bed.engine.server().unwrap().bootstrap(&node).await.unwrap();
        let log = node.paths.data.join("appendonlydir");
        std::fs::write(
            log.join("appendonly.aof.manifest"),
            "file appendonly.aof.1.base.rdb seq 1 type b\n",
        )
        .unwrap();
        std::fs::copy(good.join("dump.rdb"), node.paths.data.join("dump.rdb")).unwrap();
        assert_eq!(
            failed(&bed.backups().prepare_restore(&node, &facts).await.unwrap()),
            Vec::<&Check>::new()
        );
        assert_eq!(std::fs::read_dir(&log).unwrap().count(), 0, "the stale log is gone");
        assert!(
            bed.backups()
                .finish_restore(&node)
                .await
                .unwrap_err()
                .message
                .contains("without any data")
        );
        let mut newer = facts.clone();
        newer.engine_version = "99.0.0".into();
        assert_eq!(
            bed.backups().prepare_restore(&node, &newer).await.unwrap_err().code,
            "version_too_old"
        );
        std::fs::remove_file(node.paths.data.join("dump.rdb")).unwrap();
        assert_eq!(
            bed.backups().prepare_restore(&node, &facts).await.unwrap_err().kind,
            ErrorKind::Integrity
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_isolated_instance_is_out_of_reach() {
    for bed in beds().await {
        let primary = bed.primary("isle").await;
        run::<()>(&primary, "SET a 1").await;
        let taken = bed.dir.path().join("taken");
        bed.capture(&primary, &taken).await.unwrap();
        // Beside the served instance of the same node, in the same folders.
        let beside = Node {
            exposure: Exposure::Isolated,
            paths: NodePaths { data: primary.paths.root.join("beside"), ..primary.paths.clone() },
            ..primary.clone()
        };
        std::fs::create_dir_all(&beside.paths.data).unwrap();
        std::fs::copy(taken.join("dump.rdb"), beside.paths.data.join("dump.rdb")).unwrap();
        bed.backups().prepare_restore(&beside, &BackupMetadata::default()).await.unwrap();
        bed.start(&beside).await;
        let pid = bed.runtime.pid(&instance(&beside)).unwrap();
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
        assert_eq!(bed.probe(&beside).await.role, Some(NodeRole::Primary));
        assert_eq!(run::<String>(&primary, "GET a").await, "1", "the served one goes on");
        bed.runtime.kill(&instance(&beside)).await;
    }
}

/// Notes whether the server was rewriting its log when writes would have been paused.
struct Watching(Node, tokio::runtime::Handle, std::sync::OnceLock<String>);

impl mainstay_drivers::gate::CaptureGate for Watching {
    fn wait_until_open(&self) -> mainstay_model::Result<()> {
        self.2.get_or_init(|| self.1.block_on(info(&self.0, "aof_rewrite_in_progress")));
        Ok(())
    }
    fn report_point_fixed(&self) {}
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_are_not_paused_for_the_rewrite_of_the_log() {
    for bed in beds().await {
        let node = bed.primary("shop").await;
        run::<()>(&node, "MSET a 1 b 2").await;
        admin::<()>(&node, "CONFIG SET rdb-key-save-delay 500000").await;
        admin::<()>(&node, "BGREWRITEAOF").await;
        admin::<()>(&node, "CONFIG SET rdb-key-save-delay 0").await;
        let gate =
            Arc::new(Watching(node.clone(), tokio::runtime::Handle::current(), Default::default()));
        let source = bed
            .engine
            .capabilities()
            .write_barrier
            .unwrap()
            .capture_at_gate(&node, gate.clone(), &Progress::default())
            .await
            .unwrap();
        assert_eq!(info(&node, "aof_rewrite_in_progress").await, "1");
        let into = bed.dir.path().join("captured");
        tokio::task::spawn_blocking(move || store(source, &into)).await.unwrap().unwrap();
        assert_eq!(gate.2.get().unwrap(), "0");
    }
}
