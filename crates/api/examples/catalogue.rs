//! Benchmark of the control plane with very many backups: fills a store with `EACH` backups of
//! `CLUSTERS` clusters and measures API requests and background tasks.
//!
//! `cargo run --release -p mainstay-api --example catalogue [-- CLUSTERS EACH
//! [STORE-URL_SETTING]]`; see `bench/catalogue.sh`. No databases run: only the store, the API and
//! the tasks are measured. The store is created in a temporary directory, or is the given
//! PostgreSQL database.
use mainstay_control::{
    App, AppDependencies, ControlOptions, plan,
    requests::{
        backups::{retention, schedules},
        people::tokens,
    },
    services::{people::projects, storages},
    tasks::{
        self,
        backups::{expire, overdue, restore_tests},
    },
};
use mainstay_model::{
    BackupId, ClusterId, ClusterName, Result, Time,
    backup::{Backup, BackupKind, BackupMetadata, BackupStatus, Check, StoredCopy, Verification},
    cluster::{Cluster, ClusterMode, DesiredState, SocketAddress},
    retention::Retention,
    schedule::{Schedule, Timing},
};
use mainstay_operations::{Clock, RunnerOptions};
use mainstay_store::{self as store, Sealer, Store, retention::Notes, storages::StorageRow};
use std::{
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering},
    },
    time::{Duration, Instant},
};
use tokio_util::sync::CancellationToken;

const DAY: i64 = 86_400;
/// Number of measurements. The median and the slowest are printed.
const ROUNDS: usize = 11;

/// A clock that moves only when it is set. It holds microseconds since 1970.
struct ManualClock(AtomicI64);

impl Clock for ManualClock {
    fn now(&self) -> Time {
        Time::from_micros(self.0.load(Ordering::SeqCst))
    }
}

impl ManualClock {
    fn set(&self, now: Time) {
        self.0.store(now.micros(), Ordering::SeqCst);
    }
}

struct Scale {
    clusters: i64,
    /// The number of backups of each cluster.
    each: i64,
}

async fn open(url: &str, dir: &std::path::Path, clock: &Arc<ManualClock>) -> Result<Arc<App>> {
    let parts = AppDependencies {
        store: Store::open(url, Sealer::from_key([5; 32])).await?,
        agent: mainstay_rpc::AgentClient::local(dir.join("nobody.sock"))?,
        clock: clock.clone(),
        options: ControlOptions {
            protects_by_default: false,
            default_storage: dir.join("storage"),
            ..ControlOptions::default()
        },
        runner_options: RunnerOptions::default(),
        notifiers: Arc::new(mainstay_testkit::FakeNotifiers::default()),
        providers: Arc::new(mainstay_world::FakeCloud::default()),
        ssh: Arc::new(mainstay_world::FakeCloud::default()),
    };
    App::open(parts).await
}

fn cluster(app: &App, storage: &StorageRow, n: i64) -> Result<Cluster> {
    Ok(Cluster {
        id: ClusterId::new(),
        project: storage.project.clone(),
        name: ClusterName::parse(&format!("shop-{n}"))?,
        engine: "memo".into(),
        version: "1".into(),
        mode: ClusterMode::Single,
        desired_state: DesiredState::Running,
        phase: None,
        phase_reason: None,
        primary: None,
        protected: false,
        auto_failover: true,
        settings: Default::default(),
        allow_list: vec![],
        read_write: SocketAddress { host: "127.0.0.1".into(), port: 1 },
        read_only: None,
        next_node: 1,
        generation: 0,
        created_at: app.now().plus_days(-400),
        deleted_at: None,
        bin: None,
        setup: Default::default(),
        failover: None,
        pitr: None,
    })
}

/// Returns the cluster's backup number `n`. One in 97 has failed, and one in 31 is manual.
fn backup(
    cluster: &Cluster,
    schedule: &Schedule,
    storage: &StorageRow,
    created_at: Time,
    n: i64,
) -> Backup {
    let failed = n % 97 == 13;
    let status = if failed { BackupStatus::Failed } else { BackupStatus::Completed };
    let by_hand = n % 31 == 7;
    let copy = StoredCopy {
        storage: storage.id.clone(),
        storage_name: storage.name.to_string(),
        kind: storage.kind.clone(),
        status,
        snapshot: (!failed)
            .then(|| "5f2a0c9e7d1b4f6a8c3e5d7b9a1f2c4e6d8b0a2c4e6f8d0b2a4c6e8f0a1b3c5d".into()),
        added_bytes: Some(12_345_678),
        verified_at: (!failed).then_some(created_at),
        error: failed.then(|| "it does not answer".into()),
        tries: 0,
        tried_at: None,
        lock: None,
        expires_at: None,
        deleting_until: None,
        error_actions: vec![],
    };
    Backup {
        part_of: None,
        id: BackupId::new(),
        project: cluster.project.clone(),
        cluster: cluster.id.clone(),
        cluster_name: cluster.name.clone(),
        kind: if by_hand { BackupKind::Manual } else { BackupKind::Scheduled },
        schedule: (!by_hand).then(|| schedule.id.clone()),
        status,
        verification: if failed { Verification::None } else { Verification::Verified },
        description: "schedule default".into(),
        engine: "memo".into(),
        engine_version: "1".into(),
        created_at,
        finished_at: Some(created_at.plus_seconds(40)),
        expires_at: Some(created_at.plus_days(400)),
        retention: Some(Retention::from_days(400)),
        pinned: false,
        deleting: None,
        data_bytes: Some(1 << 30),
        metadata: Some(BackupMetadata {
            engine: "memo".into(),
            engine_version: "1".into(),
            history: "7341".into(),
            ..BackupMetadata::default()
        }),
        checks: vec![Check::new("read_back", !failed, "1073741824 bytes read back and good")],
        restore_test: None,
        replay: Default::default(),
        error: failed.then(|| "local: it does not answer".into()),
        copies: vec![copy],
        error_actions: vec![],
    }
}

/// Creates every cluster with its backups, its schedule (next due at 03:00) and a retention run an
/// hour ago.
async fn fill(app: &App, scale: &Scale) -> Result<()> {
    let project = projects::resolve(app, projects::DEFAULT).await?.id;
    let storage = storages::resolve(app, &project, storages::LOCAL_STORAGE_NAME).await?;
    let timing = Timing::new(Timing::every_day(), [3].into(), "UTC")?;
    for n in 0..scale.clusters {
        let cluster = cluster(app, &storage, n)?;
        let mut schedule = schedule(app, &cluster, &storage, &timing)?;
        plan::backups::schedule::reset_due_times(&mut schedule, app.now(), rules())?;
        let mut tx = app.store.begin_write().await?;
        store::clusters::insert(&mut tx, &cluster).await?;
        store::schedules::insert(&mut tx, &schedule).await?;
        for days_ago in 0..scale.each {
            let created_at = app.now().plus_seconds(-3600 - DAY * days_ago);
            let row = backup(&cluster, &schedule, &storage, created_at, days_ago);
            store::backups::insert(&mut tx, &row).await?;
        }
        store::retention::put_notes(
            &mut tx,
            &cluster.id,
            &Notes { at: app.now(), warnings: vec![] },
        )
        .await?;
        store::commit(tx).await?;
    }
    Ok(())
}

fn rules() -> plan::backups::schedule::Rules {
    plan::backups::schedule::Rules { catch_up_seconds: 6 * 3600, jitter_seconds: 30 }
}

fn schedule(
    app: &App,
    cluster: &Cluster,
    storage: &StorageRow,
    timing: &Timing,
) -> Result<Schedule> {
    Ok(Schedule {
        id: Default::default(),
        project: cluster.project.clone(),
        owner: cluster.into(),
        name: mainstay_model::Name::parse(schedules::DEFAULT_NAME)?,
        enabled: true,
        timing: timing.clone(),
        retention: Retention::from_days(400),
        storages: vec![storage.id.clone()],
        copy_retention: Default::default(),
        done_until: app.now(),
        next_at: None,
        overlap: Default::default(),
        stop_nodes: false,
        waiting: None,
        created_at: app.now().plus_days(-400),
        waiting_actions: vec![],
    })
}

fn print_timings(what: &str, mut took: Vec<Duration>) {
    took.sort();
    let median = took[took.len() / 2];
    let worst = took[took.len() - 1];
    println!(
        "{what:<58} {:>9.1} ms   (slowest {:.1})",
        median.as_secs_f64() * 1e3,
        worst.as_secs_f64() * 1e3
    );
}

/// Runs `work` `rounds` times, prints the timings, and returns the last result.
async fn timed<T>(what: &str, rounds: usize, mut work: impl AsyncFnMut() -> T) -> T {
    let mut took = Vec::new();
    let mut last = None;
    for _ in 0..rounds {
        let begun = Instant::now();
        last = Some(work().await);
        took.push(begun.elapsed());
    }
    print_timings(what, took);
    last.expect("at least one round")
}

struct ApiClient {
    url: String,
    token: String,
    http: reqwest::Client,
}

impl ApiClient {
    async fn get(&self, path: &str) -> serde_json::Value {
        let answer = self
            .http
            .get(format!("{}/api/v1{path}", self.url))
            .bearer_auth(&self.token)
            .send()
            .await
            .expect("an answer");
        assert_eq!(answer.status(), 200, "{path}");
        answer.json().await.expect("JSON")
    }
}

/// Returns the cursor of a page near the end of the backup list. It is built as the store builds
/// its cursors, from the oldest backup of one cluster.
async fn late_page_cursor(app: &App, scale: &Scale) -> String {
    let mut conn = app.store.read().await.expect("the store");
    let clusters = store::clusters::all_alive(&mut conn).await.expect("clusters");
    let middle = &clusters[clusters.len() / 2];
    let backups = store::backups::of_cluster(&mut conn, &middle.id).await.expect("backups");
    let last = &backups[backups.len() - 1];
    assert_eq!(backups.len() as i64, scale.each);
    let key = ("backups", (last.created_at.micros(), last.id.to_string()));
    base64(&serde_json::to_vec(&key).expect("a cursor"))
}

/// Encodes as URL-safe Base64, without padding.
fn base64(bytes: &[u8]) -> String {
    const DIGITS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
    let mut out = String::new();
    for chunk in bytes.chunks(3) {
        let number =
            (0..3).fold(0u32, |n, i| n << 8 | u32::from(chunk.get(i).copied().unwrap_or(0)));
        (0..=chunk.len())
            .for_each(|i| out.push(DIGITS[(number >> (18 - 6 * i)) as usize & 63] as char));
    }
    out
}

async fn measure_lists(client: &ApiClient, cursor: &str) {
    let pages = [
        ("all backups of the project, first page of 100", "/backups?limit=100".to_string()),
        ("all backups, a page near the end", format!("/backups?limit=100&cursor={cursor}")),
        ("failed backups", "/backups?limit=100&status=failed".into()),
        ("completed manual backups", "/backups?limit=100&kind=manual&status=completed".into()),
        ("backups being deleted (none)", "/backups?limit=100&status=deleting".into()),
        (
            "backups of one cluster with the reason to keep them",
            "/backups?limit=100&cluster=shop-7".into(),
        ),
        ("clusters, first page of 100", "/clusters?limit=100".into()),
        ("one cluster's schedules", "/schedules?cluster=shop-7".into()),
    ];
    for (what, path) in pages {
        timed(what, ROUNDS, async || client.get(&path).await).await;
    }
}

async fn measure_background_tasks(app: &App) {
    timed("overdue backups of all clusters", 5, async || overdue::all(app).await.expect("a look"))
        .await;
    timed("retention: hourly run for all clusters", 5, async || {
        expire::all(app).await.expect("a look")
    })
    .await;
    timed("retention: plan for every backup", 2, async || {
        let clusters = store::clusters::all_alive(&mut app.store.read().await.expect("the store"))
            .await
            .expect("clusters");
        for cluster in &clusters {
            retention::preview_current_policy(app, &cluster.id).await.expect("a plan");
        }
    })
    .await;
    timed("restore tests: select the next cluster", 3, async || {
        let _ = restore_tests::start_next_test(app).await; // without an agent it ends at the check for free space
    })
    .await;
    timed("schedules: check when nothing is due", ROUNDS, async || {
        tasks::backups::schedule::tick(app).await.expect("a look")
    })
    .await;
}

/// Measures the start of all scheduled backups. The schedules are due in the same minute, each at
/// its own second of the first thirty, so the clock is moved through these seconds.
async fn measure_due_schedules(app: &App, clock: &ManualClock, scale: &Scale) {
    let first = {
        let mut conn = app.store.read().await.expect("the store");
        store::schedules::next_at(&mut conn).await.expect("a time").expect("one is due")
    };
    let due_minute = Time::from_micros(first.micros() / 60_000_000 * 60_000_000);
    let mut total = Duration::ZERO;
    let mut slowest = Duration::ZERO;
    for second in 0..=30 {
        clock.set(due_minute.plus_seconds(second));
        let begun = Instant::now();
        tasks::backups::schedule::tick(app).await.expect("a look");
        let took = begun.elapsed();
        total += took;
        slowest = slowest.max(took);
    }
    let mut conn = app.store.read().await.expect("the store");
    let running =
        store::backups::BackupFilter { status: Some(BackupStatus::Running), ..Default::default() };
    let mut paging = store::Paging::new(Some(500), None).expect("a page");
    let mut started_count = 0;
    loop {
        let page = store::backups::list(&mut conn, &running, &paging).await.expect("a page");
        started_count += page.items.len() as i64;
        let Some(next) = page.next else { break };
        paging.cursor = Some(next);
    }
    assert_eq!(started_count, scale.clusters, "a backup was started for each");
    println!(
        "{:<58} {:>9.1} ms   (slowest second {:.1})",
        format!("{started_count} schedules due in one minute, all started"),
        total.as_secs_f64() * 1e3,
        slowest.as_secs_f64() * 1e3
    );
}

#[tokio::main]
async fn main() {
    let mut args = std::env::args().skip(1);
    let number =
        |arg: Option<String>, default: i64| arg.map_or(default, |a| a.parse().expect("a number"));
    let scale = Scale { clusters: number(args.next(), 10_000), each: number(args.next(), 100) };
    let dir = tempfile::tempdir().expect("a directory");
    let url =
        args.next().unwrap_or_else(|| store::sqlite_url(&dir.path().join("db")).expect("a path"));
    let clock = Arc::new(ManualClock(AtomicI64::new(
        Time::parse("2026-11-30T12:00:00Z").expect("a time").micros(),
    )));
    let app = open(&url, dir.path(), &clock).await.expect("a store");
    let token = tokens::ensure_administrator(&app, None)
        .await
        .expect("a token")
        .expect("a new store")
        .reveal()
        .to_string();
    let begun = Instant::now();
    fill(&app, &scale).await.expect("it is filled");
    println!(
        "{} backups of {} clusters, created in {:.0} s",
        scale.clusters * scale.each,
        scale.clusters,
        begun.elapsed().as_secs_f64()
    );
    expire::all(&app).await.expect("a first look"); // the first run does not trust the clock
    app.store.close().await;

    let app = timed("opening the store and the journal", 1, async || {
        open(&url, dir.path(), &clock).await.expect("a store")
    })
    .await;
    let stop = CancellationToken::new();
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let at = format!("http://{}", listener.local_addr().expect("an address"));
    tokio::spawn(mainstay_api::serve(
        listener,
        app.clone(),
        mainstay_api::Options::default(),
        stop.clone(),
    ));
    let http = reqwest::Client::builder().user_agent("catalogue").build().unwrap();
    let client = ApiClient { url: at, token, http };
    let cursor = late_page_cursor(&app, &scale).await;
    measure_lists(&client, &cursor).await;
    measure_background_tasks(&app).await;
    measure_due_schedules(&app, &clock, &scale).await;
    stop.cancel();
}
