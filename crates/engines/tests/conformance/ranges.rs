//! Which engines and versions a case runs with.

use crate::bed::{Bed, end_what_killed_runs_left, skipped, templates};
use mainstay_drivers::engine::{Clients, Engine, Installed};
use mainstay_runtimes::{Options, ProcessRuntime};
use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    sync::Arc,
    time::Instant,
};

/// Runs a case for every version of every engine with replicas that is installed here.
pub async fn everywhere(case: impl AsyncFn(&Bed)) {
    run(Range::All, case).await;
}

/// The same without engines that are another one with an extension.
pub async fn on_every_version(case: impl AsyncFn(&Bed)) {
    run(Range::Versions, case).await;
}

/// For cases about which versions of an engine do not differ: its newest one.
pub async fn on_newest(case: impl AsyncFn(&Bed)) {
    run(Range::Newest, case).await;
}

/// For engines without replicas.
pub async fn on_voting(case: impl AsyncFn(&Bed)) {
    run_on(true, Range::All, &case).await;
}

/// For what all engines owe.
pub async fn with_voting(range: Range, case: impl AsyncFn(&Bed)) {
    run(range, &case).await;
    on_voting(&case).await;
}

#[derive(Clone, Copy, PartialEq)]
pub enum Range {
    All,
    Versions,
    Newest,
}

async fn run(range: Range, case: impl AsyncFn(&Bed)) {
    assert!(run_on(false, range, &case).await || std::env::var_os(ONLY).is_some(), "no engine of the list is installed here");
}

/// Returns whether there was any.
async fn run_on(voting: bool, range: Range, case: &impl AsyncFn(&Bed)) -> bool {
    end_what_killed_runs_left().await;
    let range = if mainstay_testkit::soaks() { Range::All } else { range };
    let (mut servers, _kept_between_beds) = (BTreeSet::new(), templates());
    for (engine, versions) in installed().await.iter().filter(|(engine, _)| engine.failover().is_none() == voting) {
        let most = if range == Range::Newest { 1 } else { versions.len() };
        for installed in versions.iter().take(most) {
            let bed = Bed::new(engine.clone(), installed.clone(), versions.clone()).await;
            let is_new = servers.insert(engine.service(&bed.node("any")).spec.program);
            if !is_new && range != Range::All {
                continue;
            }
            // Shown where the case fails.
            eprintln!("{} {}", engine.info().title, installed.version);
            let begun = Instant::now();
            case(&bed).await;
            eprintln!("{} took {:?}", engine.info().title, begun.elapsed());
        }
    }
    !servers.is_empty()
}

/// Names the one engine to try.
const ONLY: &str = "MAINSTAY_ENGINE";
/// Servers whose every start takes long. `make test` tries them with the whole product, once.
const HEAVY: [&str; 3] = ["opensearch", "kafka", "clickhouse"];

/// Attached engines have no server here, and Keycloak's nodes are PostgreSQL's. Tests of the whole product try them.
fn has_own_nodes(engine: &Arc<dyn Engine>) -> bool {
    engine.attached().is_none() && engine.clients() != Clients::PrimaryOnly
}

fn is_left_to_soak(engine: &str) -> bool {
    HEAVY.contains(&engine) && !mainstay_testkit::soaks()
}

type Engines = Vec<(Arc<dyn Engine>, Vec<Installed>)>;

/// Every engine of the list with its versions here, newest first. Asked once: each answer is the start of a program.
async fn installed() -> &'static Engines {
    static FOUND: tokio::sync::OnceCell<Engines> = tokio::sync::OnceCell::const_new();
    let ask = || async {
        let scratch = tempfile::tempdir().unwrap();
        let runtime = ProcessRuntime::new(scratch.path().join("runtime"), Options::default()).unwrap();
        let (mut all, only) = (vec![], std::env::var(ONLY).ok());
        for engine in mainstay_engines::all().into_iter().filter(has_own_nodes) {
            if only.as_deref().map_or(!is_left_to_soak(engine.info().name), |only| only == engine.info().name) {
                let versions = engine.discover(runtime.as_ref(), &extra_dirs()).await;
                all.push((engine, versions));
            }
        }
        all
    };
    FOUND.get_or_init(ask).await
}

/// Says once which engines of the list are not tried, past the capture of tests that succeed.
pub async fn tell_absent() {
    for engine in HEAVY.into_iter().filter(|engine| is_left_to_soak(engine)) {
        skipped(&format!("{engine}: its conformance takes minutes; make soak runs it"));
    }
    for (engine, versions) in installed().await {
        if versions.is_empty() {
            let info = engine.info();
            skipped(&format!("{}: no version of it is installed here; {}", info.name, info.install_hint));
        }
    }
}

/// Folders with unpacked packages: those that are named, and those that scripts fetched.
fn extra_dirs() -> Vec<PathBuf> {
    let named = std::env::var_os("MAINSTAY_ENGINE_DIRS").unwrap_or_default();
    let named = std::env::split_paths(&named).filter(|p| p.is_dir()).filter_map(|p| p.canonicalize().ok());
    let fetched = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../.deps");
    let fetched = std::fs::read_dir(fetched).into_iter().flatten().flatten().filter_map(|e| e.path().canonicalize().ok());
    let mut all: Vec<_> = named.chain(fetched).collect();
    all.sort();
    all.dedup();
    all
}
