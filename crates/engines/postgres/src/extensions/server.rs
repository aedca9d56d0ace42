//! What extensions need in a server's configuration. A *served* node is one that clients connect
//! to, unlike an isolated instance, which is temporary and which only the agent can reach.

use super::{
    offered::{AUDIT, CRON, has_library},
    parameters::{CRON_DATABASE, LAUNCH_JOBS},
};
use crate::{
    connect::cluster_database,
    edition,
    monitoring::{STAT_STATEMENTS, TRACK_SETTING},
};
use mainstay_drivers::engine::Node;
use mainstay_engine_support::host_files;
use mainstay_model::engine::{PRELOAD_SETTING, PendingSetting};

/// The libraries that every server loads if its host has them. `CREATE EXTENSION` then needs no
/// restart, and data that has these extensions works wherever it is restored.
pub(super) const ALWAYS_LOADED: [&str; 2] = [CRON, AUDIT];

/// The setting with which newer minor versions limit the plugins for logical decoding.
const OUTPUT_PLUGINS: &str = "output_plugin_libraries";

/// A variable for the environment of an isolated instance. libpq then looks for this service before
/// each connection, and fails with its name. So no foreign server is contacted, even where the
/// instance cannot be cut off from the network.
pub(crate) const NO_CONNECTIONS: (&str, &str) =
    ("PGSERVICE", "none: a temporary instance of Mainstay contacts no other server");

/// Returns the value of `shared_preload_libraries` for a served node. A server does not start if a
/// library is missing, so only installed ones are named.
pub(crate) fn preload_libraries(node: &Node) -> String {
    let settings = &node.plan.settings;
    let is_named = settings
        .get(PRELOAD_SETTING)
        .is_some_and(|libraries| libraries.split(',').any(|named| named == STAT_STATEMENTS));
    let tracks_statements = settings.get(TRACK_SETTING).is_some_and(|track| track != "none");
    let explains = settings.contains_key("auto_explain.log_min_duration");
    let chosen = [(STAT_STATEMENTS, is_named || tracks_statements), ("auto_explain", explains)];
    libraries(node, chosen.into_iter().filter_map(|(name, is_wanted)| is_wanted.then_some(name)))
}

fn libraries(node: &Node, chosen: impl Iterator<Item = &'static str>) -> String {
    let installed = chosen.chain(ALWAYS_LOADED).filter(|name| has_library(node, name));
    let of_edition = edition::for_node(node).map(|edition| edition.extension);
    of_edition.into_iter().chain(installed).collect::<Vec<_>>().join(",")
}

/// The only database in which pg_cron can be created.
pub(crate) fn cron_database(node: &Node) -> &str {
    let chosen = node.plan.settings.get(CRON_DATABASE).filter(|name| !name.is_empty());
    chosen.map_or_else(|| cluster_database(node), String::as_str)
}

/// Returns the settings of a served node that users cannot change, or whose default is Mainstay's.
pub(crate) fn served_lines(node: &Node) -> Vec<(&'static str, String)> {
    let mut lines = vec![(PRELOAD_SETTING, preload_libraries(node))];
    if has_library(node, CRON) {
        lines.extend([
            (CRON_DATABASE, cron_database(node).to_string()),
            // Otherwise a job would have to log in, and has no password.
            ("cron.use_background_workers", "on".into()),
            ("cron.enable_superuser_jobs", "off".into()),
        ]);
    }
    if has_library(node, "wal2json") && knows_setting(node, OUTPUT_PLUGINS) {
        lines.push((OUTPUT_PLUGINS, "pgoutput, test_decoding, wal2json".into()));
    }
    lines
}

/// Returns the settings with which an isolated instance can use its extensions, but runs no job.
pub(crate) fn isolated_lines(node: &Node) -> Vec<(&'static str, String)> {
    let mut lines = vec![(PRELOAD_SETTING, libraries(node, std::iter::empty()))];
    if has_library(node, CRON) {
        // No slot is left for pg_cron's launcher, whose session would keep its database from being
        // renamed. TimescaleDB's launcher comes first, and gets its slot.
        let is_timescale = edition::for_node(node).is_some_and(|e| e.extension == "timescaledb");
        lines.extend([
            ("max_worker_processes", u8::from(is_timescale).to_string()),
            (LAUNCH_JOBS, "off".into()),
            (CRON_DATABASE, cron_database(node).to_string()),
        ]);
    }
    lines
}

/// Whether the server's `postgresql.conf.sample` names the setting. An unknown setting would keep
/// the server from starting. The path of pg_cron's control file only locates the sample, which is
/// one directory above it; pg_cron need not be installed.
fn knows_setting(node: &Node, name: &str) -> bool {
    let control = edition::control_path(&node.installed.bin_dir, CRON);
    let sample = control.and_then(|path| {
        host_files::read_to_string(path.parent()?.with_file_name("postgresql.conf.sample")).ok()
    });
    sample.is_some_and(|text| text.contains(name))
}

/// Whether a difference from the running server calls for a restart. A library that is loaded only
/// because the host has it does not, nor does Mainstay's own default for pg_cron's database.
pub(crate) fn is_pending(node: &Node, pending: &PendingSetting) -> bool {
    match pending.name.as_str() {
        PRELOAD_SETTING => chosen_libraries(&pending.value) != chosen_libraries(&pending.in_force),
        CRON_DATABASE => pending.in_force != cron_database(node),
        _ => true,
    }
}

fn chosen_libraries(list: &str) -> Vec<&str> {
    let is_chosen = |name: &&str| !["", "none"].contains(name) && !ALWAYS_LOADED.contains(name);
    list.split(',').filter(is_chosen).collect()
}
