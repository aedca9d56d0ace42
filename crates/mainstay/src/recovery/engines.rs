//! Checks that this machine can run the engine of a cluster, before its backups are read.

use crate::server::{config::Config, runtime::open_runtime};
use mainstay_builds::{ARCH, Installs};
use mainstay_drivers::install::Distribution;
use mainstay_model::{Error, ErrorCode, Result};

/// Fails unless the `required` engine, given as name and version, is installed or installable here
/// in the same major version. With `None`, any engine will do.
pub(crate) async fn refuse_missing_engine(
    required: Option<(&str, &str)>,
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
        if required.is_some_and(|(name, _)| name != info.name) {
            continue;
        }
        let installed: Vec<String> = engine
            .discover(runtime.as_ref(), &config.engine_dirs)
            .await
            .into_iter()
            .map(|installation| installation.version)
            .collect();
        let major = |version: &str| version.split('.').next().map(String::from);
        let installable =
            builds.iter().filter(|build| build.name == info.name).map(|build| &build.version);
        if installed
            .iter()
            .chain(installable)
            .any(|available| required.is_none_or(|(_, version)| major(available) == major(version)))
        {
            return Ok(());
        }
        let version = required
            .and_then(|(_, version)| major(version))
            .map(|major| format!(" {major}"))
            .unwrap_or_default();
        let others = if installed.is_empty() {
            String::new()
        } else {
            format!(" (installed: {})", installed.join(", "))
        };
        missing.push(format!(
            "{}{version} is not installed on this host{others}: {}",
            info.title,
            info.install_advice(Distribution::detect(), false).hint
        ));
    }
    let message = format!(
        "{}. For unpacked packages, use --engine-dir or MAINSTAY_ENGINE_DIRS",
        missing.join("; ")
    );
    // `missing` is empty if only another version of Mainstay knows the required engine. Such an
    // engine is refused later, with its name.
    if missing.is_empty() {
        Ok(())
    } else {
        Err(Error::conflict(ErrorCode::EngineNotInstalled, message))
    }
}
