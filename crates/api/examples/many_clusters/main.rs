//! A control plane with very many clusters of three nodes each, and all of its background tasks.
//! The agents are simulated, in a second process. It fails if a goal is missed, other than those
//! for requests and cores, which depend too much on the machine.
//!
//! `cargo run --release -p mainstay-api --example many_clusters [-- CLUSTERS HOSTS SECONDS]`

mod agents;

use agents::Placed;
use mainstay_control::{
    App, AppDependencies, ControlOptions,
    app::{agents::HostNetwork, recent_metrics::NodeSample},
    requests::{hosts, people::tokens},
    services::{self, nodes::leaders, people::projects},
    tasks,
};
use mainstay_model::{
    ClusterId, ClusterName, Error, HostId, NodeId, Result, Secret, Time,
    cluster::{Cluster, ClusterMode, DesiredState, SocketAddress},
    credentials::{Accounts, Credentials},
    fleet::{Host, HostIdentity},
    node::{EngineState, Node},
};
use mainstay_operations::{RunnerOptions, SystemClock};
use mainstay_rpc::AgentClient;
use mainstay_store::{self as store, Sealer, Store};
use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    process::{ExitCode, Stdio},
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

/// The paths that clients request in turn, twenty a second. `N` stands for a cluster's name.
const REQUEST_PATHS: [&str; 8] = [
    "/clusters?limit=50",
    "/clusters/N",
    "/clusters/N/nodes",
    "/clusters/N/backups",
    "/clusters/N/metrics",
    "/alerts",
    "/operations",
    "/coordination",
];

/// Reaches each simulated agent by the socket with its host's name in this directory.
struct Sockets(PathBuf);

impl HostNetwork for Sockets {
    fn agent_client(&self, host: &Host) -> AgentClient {
        AgentClient::local(self.0.join(&host.name)).expect("an agent")
    }
    fn ca_fingerprint(&self) -> Result<String> {
        Err(Error::internal("no host joins"))
    }
    fn sign_host(&self, _: &Host, _: &str) -> Result<(String, Time)> {
        Err(Error::internal("no certificate ends"))
    }
    fn sign_node(&self, _: &[String]) -> Result<(mainstay_model::Secret, Time)> {
        Err(Error::internal("no node has a certificate"))
    }
}

async fn add_hosts(app: &App, count: usize) -> Result<Vec<Host>> {
    let first = Host {
        name: "h0".into(),
        address: Some([10, 77, 0, 1].into()),
        ..services::hosts::first(app).await?
    };
    let member = Some(HostIdentity {
        public_key: String::new(),
        certificate_until: app.now().plus_days(90),
    });
    let other = |n: usize| {
        let address = Some([10, 77, 0, n as u8 + 1].into());
        Host {
            id: HostId::new(),
            name: format!("h{n}"),
            address,
            member: member.clone(),
            ..first.clone()
        }
    };
    let all: Vec<Host> = std::iter::once(first.clone()).chain((1..count).map(other)).collect();
    let mut tx = app.store.begin_write().await?;
    for host in &all {
        store::hosts::put(&mut tx, host).await?;
    }
    store::commit(tx).await.map(|()| all)
}

fn address(n: usize) -> SocketAddress {
    SocketAddress { host: format!("127.64.{}.{}", n / 250, n % 250 + 1), port: 5432 }
}

/// Stores `count` clusters in the state that they would have after running for an hour.
async fn add_clusters(app: &App, hosts: &[Host], count: usize) -> Result<Vec<Placed>> {
    let project = projects::resolve(app, projects::DEFAULT).await?.id;
    let password = Secret::new("x".repeat(28));
    let user = Credentials {
        user: "app".into(),
        password: password.clone(),
        database: Some("app".into()),
    };
    let accounts = Accounts { user, users: vec![], admin: password.clone(), replication: password };
    let mut tx = app.store.begin_write().await?;
    let mut all = vec![];
    for n in 0..count {
        let placed = Placed {
            cluster: ClusterId::new(),
            nodes: [0, 1, 2].map(|i| (NodeId::new(), (n + i) % hosts.len())),
        };
        let cluster = Cluster {
            id: placed.cluster.clone(),
            project: project.clone(),
            name: ClusterName::parse(&format!("shop-{n}"))?,
            engine: "postgres".into(),
            version: "15".into(),
            mode: ClusterMode::PrimaryReplica,
            desired_state: DesiredState::Running,
            phase: None,
            phase_reason: None,
            primary: Some(placed.nodes[0].0.clone()),
            protected: false,
            auto_failover: true,
            settings: Default::default(),
            allow_list: vec![],
            read_write: address(4 * n),
            read_only: Some(SocketAddress { port: 5433, ..address(4 * n) }),
            next_node: 4,
            generation: 1,
            created_at: app.now(),
            deleted_at: None,
            bin: None,
            setup: Default::default(),
            failover: None,
            pitr: None,
        };
        store::clusters::insert(&mut tx, &cluster).await?;
        store::accounts::put(&mut tx, app.store.sealer(), &cluster.id, &accounts).await?;
        for (i, (id, host)) in (1..).zip(placed.nodes.clone()) {
            let name = format!("shop-{n}-{i}");
            let host = hosts[host].id_unless_first();
            let address = address(4 * n + i as usize);
            let node = Node {
                id,
                cluster: cluster.id.clone(),
                name,
                number: i,
                host,
                address,
                phase: None,
                unverified: None,
                created_at: app.now(),
            };
            store::nodes::insert(&mut tx, &node).await?;
        }
        all.push(placed);
    }
    store::commit(tx).await?;
    leaders::change(app, |stored| {
        stored.agent_managed = all.iter().map(|placed| placed.cluster.clone()).collect();
        stored.coordination.etcd = hosts[..3].iter().map(|host| host.id.clone()).collect();
        stored.coordination.hosts =
            hosts[..3].iter().filter_map(|host| Some((host.id.clone(), host.address?))).collect();
    })
    .await?;
    // Fill the metrics with an hour of samples, five seconds apart.
    let began = app.now().plus_seconds(-3600);
    let measured = agents::measured();
    for at in (0..3600)
        .step_by(5)
        .map(|seconds| began.plus_seconds(seconds))
        .filter(|at| app.metrics.try_begin_step(3 * count, *at))
    {
        let sample = NodeSample::new(at, &measured, &app.observed(&NodeId::new()));
        all.iter()
            .flat_map(|placed| &placed.nodes)
            .for_each(|(node, _)| app.metrics.record(node.clone(), sample.clone()));
    }
    // The averages count as stored, up to the start of the last complete period of five minutes.
    app.metrics.mark_stored(app.now().micros() / 300_000_000 * 300 - 300);
    Ok(all)
}

fn read_proc_self(file: &str) -> String {
    std::fs::read_to_string(Path::new("/proc/self").join(file)).expect("Linux")
}

/// Returns the CPU time of this process: `utime` plus `stime`, which count 100 ticks a second.
fn processor_seconds() -> f64 {
    let stat = read_proc_self("stat");
    stat.rsplit(") ")
        .next()
        .into_iter()
        .flat_map(|rest| rest.split(' ').skip(11).take(2))
        .flat_map(str::parse::<f64>)
        .sum::<f64>()
        / 100.0
}

fn peak_mib() -> f64 {
    read_proc_self("status")
        .lines()
        .find_map(|line| line.strip_prefix("VmHWM:")?.split_whitespace().next()?.parse().ok())
        .unwrap_or(f64::NAN)
        / 1024.0
}

/// Sends requests for `seconds`, and returns their latencies in milliseconds by path. A request is
/// sent on time even if earlier ones are still under way.
async fn send_requests(
    url: &str,
    token: &str,
    clusters: usize,
    seconds: u64,
) -> BTreeMap<&'static str, Vec<f64>> {
    let http = reqwest::Client::builder().user_agent("many_clusters").build().unwrap();
    let mut tick = tokio::time::interval(Duration::from_millis(50));
    let mut in_flight = vec![];
    for (n, path) in REQUEST_PATHS.into_iter().cycle().take(20 * seconds as usize).enumerate() {
        let due = tick.tick().await;
        // Multiplying by a prime scatters the requests over the clusters.
        let request = http
            .get(format!(
                "{url}/api/v1{}",
                path.replace('N', &format!("shop-{}", n * 7919 % clusters))
            ))
            .bearer_auth(token);
        in_flight.push(tokio::spawn(async move {
            request
                .send()
                .await
                .and_then(|answer| answer.error_for_status())
                .expect(path)
                .bytes()
                .await
                .expect(path);
            (path, due.elapsed().as_secs_f64() * 1e3)
        }));
    }
    let mut took = BTreeMap::<_, Vec<_>>::new();
    for answer in in_flight {
        let (path, ms) = answer.await.expect("an answer");
        took.entry(path).or_default().push(ms);
    }
    took
}

fn quantile(mut all: Vec<f64>, share: f64) -> f64 {
    all.sort_by(f64::total_cmp);
    all[((all.len() - 1) as f64 * share).round() as usize]
}

/// Returns the age in seconds of the oldest probe, among the nodes of every twentieth cluster. It
/// is `None` unless all these nodes are ready.
fn oldest_probe(app: &App, all: &[Placed]) -> Option<f64> {
    let age = |node| {
        Some(app.observed(node))
            .filter(|seen| seen.state == EngineState::Ready)
            .map(|seen| app.now().seconds_since(seen.at))
    };
    all.iter()
        .step_by(20)
        .flat_map(|placed| &placed.nodes)
        .try_fold(0.0, |oldest: f64, (node, _)| Some(oldest.max(age(node)?)))
}

async fn open(dir: &std::path::Path) -> Result<Arc<App>> {
    App::open(AppDependencies {
        store: Store::open(&store::sqlite_url(&dir.join("db"))?, Sealer::from_key([5; 32])).await?,
        agent: AgentClient::local(dir.join("h0"))?,
        clock: Arc::new(SystemClock),
        options: ControlOptions {
            protects_by_default: false,
            default_storage: dir.join("storage"),
            ..ControlOptions::default()
        },
        runner_options: RunnerOptions::default(),
        notifiers: Arc::new(mainstay_testkit::FakeNotifiers::default()),
        providers: Arc::new(mainstay_world::FakeCloud::default()),
        ssh: Arc::new(mainstay_world::FakeCloud::default()),
    })
    .await
}

/// Sends requests for `seconds`, and prints the figures. Returns whether the goals for probes,
/// memory and alerts are met.
async fn measure(app: &App, all: &[Placed], url: &str, token: &str, seconds: u64) -> Result<bool> {
    let before = processor_seconds();
    let mut oldest = 0.0_f64;
    let watch = async {
        for _ in 0..seconds {
            oldest = oldest.max(oldest_probe(app, all).unwrap_or(f64::INFINITY));
            sleep(Duration::from_secs(1)).await;
        }
    };
    let (took, ()) = tokio::join!(send_requests(url, token, all.len(), seconds), watch);
    let cores = (processor_seconds() - before) / seconds as f64;
    for (path, ms) in &took {
        println!(
            "{path:<24} median {:6.1} ms, slowest {:6.1} ms",
            quantile(ms.clone(), 0.5),
            quantile(ms.clone(), 1.0)
        );
    }
    let alerts = store::alerts::all_open(&mut *app.store.read().await?).await?;
    let goals = [
        ("p99 of all requests, ms", quantile(took.into_values().flatten().collect(), 0.99), 50.0),
        ("cores, with the requests", cores, 0.5),
        ("oldest probe, s", oldest, 10.0),
        ("most memory, MiB", peak_mib(), 1024.0),
        ("alerts", alerts.len() as f64, 0.0),
    ];
    goals.iter().for_each(|(what, is, most)| {
        println!("{what:<24} {is:7.2} (at most {most}){}", if is <= most { "" } else { " MISSED" })
    });
    alerts.iter().take(3).for_each(|alert| println!("{}", alert.condition.sentence));
    // The first two goals depend too much on the machine, so they are only printed.
    Ok(goals[2..].iter().all(|(_, is, most)| is <= most))
}

/// Starts the agents and the control plane, and measures twice: right after the start, and at rest.
/// Returns whether both measurements met the goals.
async fn run(clusters: usize, host_count: usize, seconds: u64) -> Result<bool> {
    let temporary = tempfile::tempdir()?;
    let dir = temporary.path();
    let app = open(dir).await?;
    let token = tokens::ensure_administrator(&app, None).await?.expect("a new store");
    let all = add_clusters(&app, &add_hosts(&app, host_count).await?, clusters).await?;
    std::fs::write(dir.join(agents::PLACED), serde_json::to_vec(&all).map_err(Error::internal)?)?;
    #[allow(clippy::disallowed_methods, reason = "this program again, which ends with its input")]
    let mut agents = std::process::Command::new(std::env::current_exe()?)
        .arg("--agents")
        .arg(dir)
        .stdin(Stdio::piped())
        .spawn()?;
    let began = Instant::now();
    let stop = CancellationToken::new();
    let until = async |what: &str, holds: &dyn Fn() -> bool| {
        while !holds() {
            assert!(began.elapsed() < Duration::from_secs(600), "not within ten minutes: {what}");
            sleep(Duration::from_millis(100)).await;
        }
        println!("{what} after {:.1} s", began.elapsed().as_secs_f64());
    };
    until("the agents answer", &|| (0..host_count).all(|n| dir.join(format!("h{n}")).exists()))
        .await;
    hosts::open(&app, Arc::new(Sockets(dir.into())), None, None).await?;
    let runner = app.runner.start(stop.clone()).await;
    tasks::start(&app, tasks::Overrides::default(), &stop)?;
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
    let url = format!("http://{}", listener.local_addr()?);
    tokio::spawn(mainstay_api::serve(
        listener,
        app.clone(),
        mainstay_api::Options::default(),
        stop.clone(),
    ));
    until("all nodes are probed", &|| oldest_probe(&app, &all).is_some()).await;
    until("all hosts have all endpoints", &|| dir.join(agents::TOLD).exists()).await;

    println!("\nafter the start; the daily retention check of every cluster begins at 60 s:");
    let starts_well = measure(&app, &all, &url, token.reveal(), seconds).await?;
    until("retention has checked all clusters", &|| app.task_results.all().contains_key("expire"))
        .await;
    println!("\nat rest:");
    let rests_well = measure(&app, &all, &url, token.reveal(), seconds).await?;
    stop.cancel();
    runner.await.map_err(Error::internal)?;
    agents.wait()?;
    Ok(starts_well && rests_well)
}

#[tokio::main]
async fn main() -> Result<ExitCode> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    if args.first().is_some_and(|first| first == "--agents") {
        return agents::serve(Path::new(&args[1])).await.map(|()| ExitCode::SUCCESS);
    }
    let number = |at: usize, default| {
        args.get(at)
            .map_or(default, |arg| arg.parse().expect("CLUSTERS, HOSTS and SECONDS are numbers"))
    };
    let is_met = run(number(0, 10_000), number(1, 10).max(3), number(2, 60) as u64).await?;
    Ok(if is_met { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
