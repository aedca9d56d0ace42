//! Checks that this machine can run the engine of a cluster, before its backups are read.

use crate::server::{config::Config, runtime::open_runtime};
use mainstay_builds::{ARCH, Installs};
use mainstay_drivers::install::Distribution;
use mainstay_model::{Error, ErrorCode, Result};

/// Refuses where the engine of a cluster is not installed here, as `up` would find it, and cannot
/// be installed; where it is not known which one that is, where there is none at all.
pub(crate) async fn refuse_missing_engine(
    wanted: Option<(&str, &str)>,
    config: &Config,
) -> Result<()> {
    let uploaded = Installs::cache_in(&config.data_dir.join("engines")).entries();
    let builds: Vec<_> = config
        .catalogue
        .builds
        .iter()
        .chain(&uploaded)
        .filter(|build| build.arch == ARCH)
        .collect();
    let scratch = tempfile::Builder::new().prefix("mainstay-engines-").tempdir()?;
    let runtime = open_runtime(scratch.path())?;
    let mut missing = vec![];
    for engine in mainstay_engines::all() {
        let info = engine.info();
        if wanted.is_some_and(|(name, _)| name != info.name) {
            continue;
        }
        let found: Vec<String> = engine
            .discover(runtime.as_ref(), &config.engine_dirs)
            .await
            .into_iter()
            .map(|i| i.version)
            .collect();
        let major = |version: &str| version.split('.').next().map(String::from);
        let installable =
            builds.iter().filter(|build| build.name == info.name).map(|build| &build.version);
        if found
            .iter()
            .chain(installable)
            .any(|here| wanted.is_none_or(|(_, version)| major(here) == major(version)))
        {
            return Ok(());
        }
        let version = wanted
            .and_then(|(_, version)| major(version))
            .map(|v| format!(" {v}"))
            .unwrap_or_default();
        let others = if found.is_empty() {
            String::new()
        } else {
            format!(" (installed: {})", found.join(", "))
        };
        missing.push(format!(
            "{}{version} is not installed on this host{others}: {}",
            info.title,
            info.install_advice(Distribution::detect(), false).hint
        ));
    }
    let why = format!(
        "{}. For unpacked packages, use --engine-dir or MAINSTAY_ENGINE_DIRS",
        missing.join("; ")
    );
    // An engine that only another version of Mainstay knows is refused with its name, later.
    if missing.is_empty() {
        Ok(())
    } else {
        Err(Error::conflict(ErrorCode::EngineNotInstalled, why))
    }
}
