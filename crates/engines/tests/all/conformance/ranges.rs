//! Selects the engines and versions that a case runs with.

use crate::conformance::fixture::{Fixture, kill_leftover_instances, missing};
use mainstay_drivers::engine::{ClientRouting, Engine, InstalledEngine};
use mainstay_runtimes::{Options, ProcessRuntime};
use std::{
    io::Read,
    path::{Path, PathBuf},
    sync::Arc,
};

/// Runs a case with every installed version of every engine with replicas.
pub async fn on_every_edition(case: impl AsyncFn(&Fixture)) {
    run(EngineKind::Replicating, Range::All, case).await;
}

/// Does the same, but without the [`EDITIONS`] of PostgreSQL.
pub async fn on_every_version(case: impl AsyncFn(&Fixture)) {
    run(EngineKind::Replicating, Range::Versions, case).await;
}

/// Runs a case with the newest version of each engine with replicas, for behaviour that all
/// versions share.
pub async fn on_newest(case: impl AsyncFn(&Fixture)) {
    run(EngineKind::Replicating, Range::Newest, case).await;
}

/// Runs a case with the engines without replicas, whose nodes vote.
pub async fn on_voting(case: impl AsyncFn(&Fixture)) {
    run(EngineKind::Voting, Range::All, case).await;
}

/// Runs a case with both kinds of engines.
pub async fn on_all_engines(range: Range, case: impl AsyncFn(&Fixture)) {
    run(EngineKind::Any, range, case).await;
}

#[derive(Clone, Copy, PartialEq)]
pub enum Range {
    All,
    Versions,
    Newest,
}

#[derive(Clone, Copy, PartialEq)]
enum EngineKind {
    Replicating,
    Voting,
    Any,
}

/// The variable that names the one engine to test. The runner sets it, so that each case is one
/// test for each engine.
const ENGINE_VARIABLE: &str = "MAINSTAY_ENGINE";
/// The engines that are PostgreSQL with an extension.
const EDITIONS: [&str; 2] = ["timescaledb", "hydra"];
/// Versions that are tested only under their own name, so that fetching them changes no other test.
/// Each has that name, as in `scripts/fetch.sh`, the engine, and the major version.
pub const LATER: [(&str, &str, &str); 3] =
    [("postgresql18", "postgres", "18"), ("valkey9", "valkey", "9"), ("redis8", "redis", "8")];

async fn run(wanted_kind: EngineKind, range: Range, case: impl AsyncFn(&Fixture)) {
    kill_leftover_instances().await;
    let range = if mainstay_testkit::soaks() { Range::All } else { range };
    if !mainstay_testkit::soaks() {
        mainstay_drivers::background::use_normal_priority();
    }
    let only = std::env::var(ENGINE_VARIABLE).ok();
    let mut applies = false;
    for engine in engines() {
        let name = only.as_deref().unwrap_or(engine.info().name);
        let info = engine.info();
        let kind = if engine.capabilities().failover.is_some() {
            EngineKind::Replicating
        } else {
            EngineKind::Voting
        };
        let is_in_range = [EngineKind::Any, kind].contains(&wanted_kind)
            && (range == Range::All || !EDITIONS.contains(&info.name));
        if !is_in_range || engine_of(name) != info.name {
            continue;
        }
        let (tested, versions) = versions(engine.as_ref(), name).await;
        let most = if range == Range::Newest && kind == EngineKind::Replicating {
            1
        } else {
            tested.len()
        };
        for installed in tested.iter().take(most) {
            let fixture = Fixture::new(engine.clone(), installed.clone(), versions.clone()).await;
            // The runner shows this line if the case fails.
            eprintln!("{} {}", info.title, installed.version);
            case(&fixture).await;
            applies |= fixture.was_used();
            if fixture.was_used() && info.experimental.is_some() {
                let server =
                    if is_stub(info.name, installed) { "a stub" } else { "the real server" };
                mainstay_testkit::used_server(&format!(
                    "{} {}: {server}",
                    info.title, installed.version
                ));
            }
        }
    }
    if !applies {
        mainstay_testkit::not_applicable();
    }
}

/// Returns the engines that this suite tests. Attached engines have no server here, and Keycloak's
/// nodes are PostgreSQL's, so only the tests of the whole product cover them.
pub fn engines() -> impl Iterator<Item = Arc<dyn Engine>> {
    mainstay_engines::all().into_iter().filter(|engine| {
        engine.capabilities().attached.is_none()
            && engine.info().clients != ClientRouting::PrimaryOnly
    })
}

fn engine_of(name: &str) -> &str {
    LATER.iter().find(|later| later.0 == name).map_or(name, |later| later.1)
}

/// Returns a fixture for the newest version of another engine, or of one of [`LATER`].
pub async fn fixture_for(name: &str) -> Option<Fixture> {
    let engine = mainstay_engines::by_name(engine_of(name)).unwrap();
    let (tested, versions) = versions(engine.as_ref(), name).await;
    Some(Fixture::new(engine, tested.into_iter().next()?, versions).await)
}

/// Returns the versions to test under this name, and all installed versions, newest first.
async fn versions(engine: &dyn Engine, name: &str) -> (Vec<InstalledEngine>, Vec<InstalledEngine>) {
    let scratch = tempfile::tempdir().unwrap();
    let runtime = ProcessRuntime::new(scratch.path().join("runtime"), Options::default()).unwrap();
    let mut all = engine.discover(runtime.as_ref(), &extra_dirs(name)).await;
    let is_real = |installed: &InstalledEngine| !is_stub(engine.info().name, installed);
    // A stub may claim a newer version than the real server has.
    if all.iter().any(is_real) {
        all.retain(is_real);
    }
    let major = LATER.iter().find(|later| later.0 == name).map(|later| later.2);
    let is_tested = |installed: &&InstalledEngine| {
        major.is_none() || installed.version.split('.').next() == major
    };
    let tested: Vec<_> = all.iter().filter(is_tested).cloned().collect();
    match major {
        _ if !tested.is_empty() => {}
        Some(_) => {
            missing(&format!("{name} is not here; scripts/fetch.sh {name} .deps/{name} unpacks it"))
        }
        None => missing(&format!(
            "{} is not installed; {}",
            engine.info().title,
            engine.info().install_hint
        )),
    }
    (tested, all)
}

/// Whether the server's program is a script that `tests/stubs` has under that name.
fn is_stub(engine: &str, installed: &InstalledEngine) -> bool {
    let stubs = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/stubs");
    [engine.to_string(), format!("{engine}-server")].iter().any(|program| {
        let mut start = [0u8; 2];
        let read = std::fs::File::open(installed.bin_dir.join(program))
            .and_then(|mut file| file.read_exact(&mut start));
        stubs.join(program).exists() && read.is_ok() && &start == b"#!"
    })
}

/// Returns the folders with unpacked packages: those in `MAINSTAY_ENGINE_DIRS`, and those that
/// scripts fetched.
fn extra_dirs(name: &str) -> Vec<PathBuf> {
    /// Only tests of upgrades from these versions use them.
    const EARLIER: [&str; 5] = ["kafka43", "rabbitmq41", "rabbitmq42", "mariadb10", "mysql84"];
    let named = std::env::var_os("MAINSTAY_ENGINE_DIRS").unwrap_or_default();
    let named =
        std::env::split_paths(&named).filter(|p| p.is_dir()).filter_map(|p| p.canonicalize().ok());
    let fetched = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../.deps");
    let fetched = std::fs::read_dir(fetched)
        .into_iter()
        .flatten()
        .flatten()
        .filter_map(|e| e.path().canonicalize().ok());
    let is_hidden = |dir: &PathBuf| {
        LATER.iter().any(|later| later.0 != name && dir.ends_with(later.0))
            || EARLIER.iter().any(|earlier| dir.ends_with(earlier))
    };
    let mut all: Vec<_> = named.chain(fetched).filter(|dir| !is_hidden(dir)).collect();
    all.sort();
    all.dedup();
    all
}
