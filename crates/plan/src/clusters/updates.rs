//! Decides which updates are pending for a cluster, and which of them its maintenance window
//! applies.
//!
//! An engine comes from a *package* of the operating system, or from a *build* that Mainstay
//! installs. A *pinned* version names its builds, as in `18.6+3fa9c1d2e4b5`.

use crate::{
    clusters::vulnerabilities::{self, Vulnerabilities},
    hosts::build_updates,
};
use mainstay_drivers::upgrade::same_series;
use mainstay_model::{
    Action, ActionKind, Message, Time,
    build::{EngineBuild, VersionRequirement, is_pinned, plain_version},
    cluster::Cluster,
    engine::EngineEntry,
    health::{CreatedExtension, OutdatedExtension},
    maintenance::{BadBuild, PendingUpdate, PendingUpdateKind},
    node::{Node, NodeObservation},
    text::shell_word,
};
use mainstay_rpc::verbs::EngineProperties;
use std::collections::BTreeMap;

/// How long before the end of its life a version is pointed out.
const END_OF_LIFE_NOTICE_DAYS: i64 = 180;
/// The minimum time between weekly restarts. It is less than a week, as a change of the clock can
/// shorten one.
const WEEKLY_RESTART_SECONDS: f64 = 6.5 * 86_400.0;

/// The updates that are known to be pending. Their absence does not prove that a cluster is up to
/// date.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct AwaitingUpdates {
    /// The pinned version of the newest build of its series.
    pub new_build: Option<String>,
    /// The name of a node, and a file that it runs and that was replaced.
    pub replaced_file: Option<(String, String)>,
    /// Whether the engine's package was upgraded, so that the cluster's version is not installed.
    pub is_package_gone: bool,
    /// Whether a node has changed settings that take effect only after a restart.
    pub settings_wait: bool,
    /// When the version stops getting fixes. `None` if the day is not known.
    pub end_of_life: Option<Time>,
    pub vulnerabilities: Option<Vulnerabilities>,
    /// Whether the build has faulty extensions, and it is not known if a database uses them.
    pub has_unchecked_extensions: bool,
    /// The extensions whose faults the build has fixed, but a database still has.
    pub outdated_extensions: Vec<OutdatedExtension>,
}

/// Finds the cluster's pending updates. `engine` and `properties` are as the first host has them.
/// `builds` are those of the engine and of what it needs, such as Java.
pub fn pending(
    cluster: &Cluster,
    nodes: &[(&Node, &NodeObservation)],
    engine: &EngineEntry,
    properties: &EngineProperties,
    builds: &[EngineBuild],
) -> AwaitingUpdates {
    let version = &cluster.version;
    // This many leading version numbers must stay the same in an update.
    let series_length = properties.patch_numbers.unwrap_or(properties.series_numbers).max(1);
    let is_on_first_host = nodes.iter().all(|(node, _)| node.host.is_none());
    let has_packages = engine.versions.iter().any(|installed| !is_pinned(installed));
    let extensions =
        nodes.iter().find_map(|(_, observation)| observation.health.extensions.as_ref());
    AwaitingUpdates {
        vulnerabilities: vulnerabilities::find(
            cluster,
            builds,
            extensions.map_or(&[], Vec::as_slice),
        ),
        has_unchecked_extensions: extensions.is_none()
            && vulnerabilities::depends_on_extensions(cluster, builds),
        outdated_extensions: nodes
            .iter()
            .flat_map(|(_, observation)| observation.health.outdated_extensions.clone())
            .collect(),
        new_build: build_updates::newest_patch_version(builds, &cluster.engine, version)
            .filter(|to| same_series(version, to, series_length)),
        replaced_file: nodes.iter().find_map(|(node, observation)| {
            Some((node.name.clone(), observation.health.replaced_files.first()?.clone()))
        }),
        is_package_gone: is_on_first_host
            && has_packages
            && !is_pinned(version)
            && !engine.versions.contains(version),
        settings_wait: nodes
            .iter()
            .any(|(_, observation)| !observation.pending_settings.is_empty()),
        end_of_life: end_of_life(&properties.end_of_life, version),
    }
}

/// Looks the version up in `days`, which has the end-of-life date of each series.
fn end_of_life(days: &BTreeMap<String, String>, version: &str) -> Option<Time> {
    let (_, day) = days
        .iter()
        .find(|(series, _)| VersionRequirement::parse(series).matches_version(version))?;
    Time::parse(&format!("{day}T00:00:00Z"))
}

/// Formats the date in UTC, such as `2027-11-11`.
pub fn format_day(at: Time) -> String {
    at.format_utc().chars().take(10).collect()
}

/// Whether a change from one version to the other may be made without a person. That is so if the
/// first `patch_numbers` version numbers are equal; with `None`, no change is allowed.
pub fn is_patch(from: &str, to: &str, patch_numbers: Option<usize>) -> bool {
    from == to || patch_numbers.is_some_and(|count| same_series(from, to, count))
}

/// `version 18.6`, or `a new build of version 18.6`.
fn describe_target(from: &str, to: &str) -> String {
    let build = if plain_version(from) == plain_version(to) { "a new build of " } else { "" };
    format!("{build}version {}", plain_version(to))
}

pub fn describe_update(from: &str, to: &str) -> String {
    format!("the update from {} to {}", plain_version(from), describe_target(from, to))
}

/// Returns the record of a failed update to the pending build: a node did not start with it. A
/// maintenance window does not try that update again.
pub fn bad_build<'a>(cluster: &'a Cluster, pending: &AwaitingUpdates) -> Option<&'a BadBuild> {
    let bad = cluster.setup.maintenance_log.as_ref()?.bad_build.as_ref()?;
    (bad.from == cluster.version && pending.new_build.as_ref() == Some(&bad.to)).then_some(bad)
}

impl AwaitingUpdates {
    /// Describes the known faults of the databases' extensions and of the build, each with the
    /// action that ends it.
    pub fn faults(&self, cluster: &Cluster) -> Vec<(Message, Action)> {
        let of_extension = |outdated: &OutdatedExtension| {
            let CreatedExtension { database, name, version } = &outdated.extension;
            let update = ActionKind::AddExtension
                .on(&cluster.name)
                .target(name)
                .with_args(format!("--database {}", shell_word(database)));
            let text = format!(
                "database {database} still has {name} {version}, which has known problems: {}. \
                 To update the extension, run {update}",
                outdated.advisories.join("; ")
            );
            (Message::new(text, [update.clone()]), update)
        };
        let of_build = self.vulnerabilities.iter();
        let of_build = of_build.map(|found| (found.describe(cluster), found.action(cluster)));
        self.outdated_extensions.iter().map(of_extension).chain(of_build).collect()
    }

    /// Says when the version stops getting fixes, if that is soon or in the past.
    pub fn describe_end_of_life(&self, version: &str, now: Time) -> Option<String> {
        let at = self.end_of_life.filter(|at| *at <= now.plus_days(END_OF_LIFE_NOTICE_DAYS))?;
        let ends = if at <= now { "reached" } else { "reaches" };
        Some(format!(
            "version {} {ends} the end of its life on {}, after which it gets no security fixes",
            plain_version(version),
            format_day(at)
        ))
    }

    /// Describes each pending update, with the command that applies it.
    pub fn describe(&self, cluster: &Cluster, now: Time) -> Vec<PendingUpdate> {
        let name = &cluster.name;
        let version = &cluster.version;
        let window = cluster.setup.maintenance_window.as_ref();
        let auto_upgrades = window.is_some_and(|window| window.auto_upgrade);
        let update = |problem: String, is_automatic: bool, action: Action| {
            let how = if is_automatic {
                "the next maintenance window applies that, or now"
            } else {
                "to apply that"
            };
            Message::new(format!("{problem}; {how}: {}", action.command), [action])
        };
        let restart = || ActionKind::RestartCluster.on(name);
        let upgrade = || ActionKind::UpgradeCluster.on(name);
        let new_build = self.new_build.as_ref().map(|to| {
            let is_automatic = auto_upgrades && bad_build(cluster, self).is_none();
            update(
                format!("{} is available", describe_target(version, to)),
                is_automatic,
                upgrade().target(to),
            )
        });
        let replaced = match &self.replaced_file {
            _ if self.is_package_gone => Some(update(
                format!("the package of version {version} was replaced"),
                auto_upgrades,
                upgrade(),
            )),
            Some((node, file)) => Some(update(
                format!("{file} was replaced, and {node} still runs the old file"),
                auto_upgrades,
                restart(),
            )),
            None => None,
        };
        let settings = self
            .settings_wait
            .then(|| update("changed settings need a restart".into(), window.is_some(), restart()));
        let end_of_life = self.describe_end_of_life(version, now).map(|state| {
            let leave = upgrade().with_args("--to VERSION");
            Message::new(format!("{state}; to leave it: {}", leave.command), [leave])
        });
        let all = [
            (PendingUpdateKind::NewBuild, new_build),
            (PendingUpdateKind::ReplacedPackage, replaced),
            (PendingUpdateKind::Restart, settings),
            (PendingUpdateKind::EndOfLife, end_of_life),
        ];
        all.into_iter()
            .filter_map(|(kind, message)| {
                let Message { text: sentence, actions, .. } = message?;
                Some(PendingUpdate { kind: kind.into(), sentence, actions })
            })
            .collect()
    }
}

/// The work of a maintenance window. Each kind restarts all nodes, and so includes the kinds after
/// it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MaintenanceWork {
    /// An update to the build with this pinned version.
    NewBuild(String),
    ReplacedPackage,
    Settings,
    WeeklyRestart,
}

impl MaintenanceWork {
    pub fn in_words(&self, version: &str) -> String {
        match self {
            MaintenanceWork::NewBuild(to) => describe_update(version, to),
            MaintenanceWork::ReplacedPackage => "the restart for replaced packages".into(),
            MaintenanceWork::Settings => "the restart for changed settings".into(),
            MaintenanceWork::WeeklyRestart => "the weekly restart".into(),
        }
    }
}

/// Chooses the work for the maintenance window that opens at `begins`.
pub fn choose_work(
    cluster: &Cluster,
    pending: &AwaitingUpdates,
    begins: Time,
) -> Option<MaintenanceWork> {
    let window = cluster.setup.maintenance_window.as_ref()?;
    let restarted_in = cluster.setup.maintenance_log.as_ref().and_then(|log| log.restarted_in);
    let is_week_over =
        restarted_in.is_none_or(|last| begins.seconds_since(last) >= WEEKLY_RESTART_SECONDS);
    match &pending.new_build {
        Some(to) if window.auto_upgrade && bad_build(cluster, pending).is_none() => {
            Some(MaintenanceWork::NewBuild(to.clone()))
        }
        _ if window.auto_upgrade
            && (pending.replaced_file.is_some() || pending.is_package_gone) =>
        {
            Some(MaintenanceWork::ReplacedPackage)
        }
        _ if pending.settings_wait => Some(MaintenanceWork::Settings),
        _ => (window.weekly_restart && is_week_over).then_some(MaintenanceWork::WeeklyRestart),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_model::{
        ClusterId, ProjectId,
        maintenance::{MaintenanceLog, MaintenanceWindow},
        timing::RecurringWindow,
    };

    /// `9.1.0a` stands for 9.1.0 with the build `aaaaaaaaaaaa`.
    fn full(short: &str) -> String {
        let (version, id) = short.split_at(short.len() - 1);
        format!("{version}+{}", id.repeat(12))
    }

    fn shop(auto_upgrade: bool, weekly_restart: bool, log: MaintenanceLog) -> Cluster {
        let row = serde_json::json!({
            "id": ClusterId::new(), "project": ProjectId::new(), "name": "shop", "engine": "memo", "version": full("9.1.0a"),
            "mode": "single", "wanted": "running", "protected": false, "auto_failover": false, "settings": {}, "allow_list": [],
            "read_write": {"host": "127.70.1.2", "port": 1}, "next_node": 2, "generation": 1, "created_at": Time(0),
        });
        let mut cluster: Cluster = serde_json::from_value(row).unwrap();
        let window = RecurringWindow::parse("3-5", "UTC").unwrap();
        cluster.setup.maintenance_window = Some(Box::new(MaintenanceWindow {
            window,
            auto_upgrade,
            weekly_restart,
            done_until: Time(0),
        }));
        cluster.setup.maintenance_log = Some(Box::new(log));
        cluster
    }

    #[test]
    fn a_patch_keeps_the_series() {
        assert!(is_patch("7.0.15", "7.0.16", Some(2)));
        assert!(is_patch("7.0.15", "7.0.15", None));
        assert!(!is_patch("7.0.15", "8.0.2", Some(2)));
        assert!(!is_patch("7.0.15", "7.0.16", None));
    }

    #[test]
    fn a_window_does_only_what_was_asked_for() {
        let now = Time(0).plus_days(100);
        let build = |short: &str| AwaitingUpdates {
            new_build: Some(full(short)),
            ..AwaitingUpdates::default()
        };
        let replaced = AwaitingUpdates {
            replaced_file: Some(("shop-1".into(), "/usr/bin/memo".into())),
            ..AwaitingUpdates::default()
        };
        let settings = AwaitingUpdates { settings_wait: true, ..build("9.1.1b") };
        let bad_build =
            Some(BadBuild { from: full("9.1.0a"), to: full("9.1.1b"), why: String::new() });
        let bad = MaintenanceLog { bad_build, ..MaintenanceLog::default() };
        let restarted = |days: i64| MaintenanceLog {
            restarted_in: Some(now.plus_days(-days).plus_seconds(3600)),
            ..Default::default()
        };
        let fresh = MaintenanceLog::default;
        for (cluster, pending, expected) in [
            (shop(true, false, fresh()), AwaitingUpdates::default(), None),
            (
                shop(true, true, fresh()),
                build("9.1.1b"),
                Some(MaintenanceWork::NewBuild(full("9.1.1b"))),
            ),
            (shop(false, false, fresh()), build("9.1.1b"), None),
            (shop(true, false, fresh()), replaced.clone(), Some(MaintenanceWork::ReplacedPackage)),
            (shop(false, false, fresh()), replaced, None),
            (shop(false, false, fresh()), settings.clone(), Some(MaintenanceWork::Settings)),
            (shop(true, false, bad.clone()), build("9.1.1b"), None),
            (shop(true, false, bad.clone()), settings, Some(MaintenanceWork::Settings)),
            (
                shop(true, false, bad),
                build("9.1.2c"),
                Some(MaintenanceWork::NewBuild(full("9.1.2c"))),
            ),
            (
                shop(false, true, fresh()),
                AwaitingUpdates::default(),
                Some(MaintenanceWork::WeeklyRestart),
            ),
            (shop(false, true, restarted(6)), AwaitingUpdates::default(), None),
            (
                shop(false, true, restarted(7)),
                AwaitingUpdates::default(),
                Some(MaintenanceWork::WeeklyRestart),
            ),
        ] {
            assert_eq!(
                choose_work(&cluster, &pending, now),
                expected,
                "{pending:?} with {:?}",
                cluster.setup
            );
        }
    }

    #[test]
    fn the_end_of_life_is_shown_when_it_is_near_and_known() {
        let days = BTreeMap::from([("9.1".to_string(), "2027-11-11".to_string())]);
        assert_eq!(end_of_life(&days, "9.10.1"), None);
        let pending = AwaitingUpdates {
            end_of_life: end_of_life(&days, &full("9.1.0a")),
            ..AwaitingUpdates::default()
        };
        let cluster = shop(false, false, MaintenanceLog::default());
        let shown = |day: &str| {
            pending.describe(&cluster, Time::parse(&format!("{day}T12:00:00Z")).unwrap())
        };
        assert_eq!(shown("2027-05-01"), []);
        assert!(
            shown("2027-06-01")[0]
                .sentence
                .starts_with("version 9.1.0 reaches the end of its life on 2027-11-11")
        );
        assert!(shown("2027-11-12")[0].sentence.contains("reached"));
    }
}
