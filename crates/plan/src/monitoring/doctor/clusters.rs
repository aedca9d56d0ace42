//! The checks of one cluster.

use crate::{
    backups::offsite::Obstacle,
    monitoring::doctor::facts::{ClusterFacts, Gap, HostLoss, NodeCertificate, ScheduleFacts},
};
use mainstay_model::{cluster::DesiredState, maintenance::PendingUpdateKind};

/// A renewal is due 30 days before the end, so it has failed for more than a week by then.
const CERTIFICATE_DAYS_LEFT: i64 = 21;
/// The removal of an old password may wait this long for another operation.
const OVERLAP_GRACE_SECONDS: i64 = 600;

/// A copy gets its data from another cluster, and needs no backups of its own.
fn needs_backups(f: &ClusterFacts) -> bool {
    f.cluster.setup.copy.is_none()
}

/// A copy that expires is not checked for availability. The checks of security apply to it, as it
/// may hold real data.
pub(super) fn is_temporary(f: &ClusterFacts) -> bool {
    f.cluster.expires_at().is_some()
}

/// Whether Mainstay runs its nodes and endpoints.
fn is_managed(f: &ClusterFacts) -> bool {
    !f.cluster.setup.attached
}

pub(super) fn is_running(f: &ClusterFacts) -> bool {
    is_managed(f) && f.cluster.desired_state == DesiredState::Running
}

/// The arguments that name a schedule.
fn schedule_arguments(f: &ClusterFacts, schedule: &ScheduleFacts) -> String {
    match &schedule.group {
        Some(group) => format!("--group {group} --name {}", schedule.name),
        None => format!("{} --name {}", f.cluster.name, schedule.name),
    }
}

pub fn endpoint_address_lost(f: &ClusterFacts) -> Option<Gap> {
    match &f.lost_endpoint {
        Ok(lost) => lost.as_ref().map(|lost| Gap::new(&lost.problem).run(&lost.command)),
        Err(why) => Some(Gap::unknown(format!("its address could not be checked: {why}"))),
    }
}

pub fn no_schedule(f: &ClusterFacts) -> Option<Gap> {
    if !needs_backups(f) || f.schedules.iter().any(|schedule| schedule.is_enabled) {
        return None;
    }
    let Some(paused) = f.schedules.iter().find(|schedule| schedule.group.is_none()) else {
        return Some(
            Gap::new("the cluster has no schedule")
                .run_in(f.project, &format!("schedule set {}", f.cluster.name)),
        );
    };
    let command = format!("schedule resume {}", schedule_arguments(f, paused));
    Some(Gap::new(format!("the schedule {} is paused", paused.name)).run_in(f.project, &command))
}

/// It goes by what has arrived off-site. A project without off-site storage, and a cluster without
/// an active schedule, have findings of their own.
pub fn backups_only_local(f: &ClusterFacts) -> Option<Gap> {
    let assessment = f.offsite.as_ref()?;
    let name = &f.cluster.name;
    if let Some(stop) = &assessment.unsaved_stop {
        let (why, command) = stop.advice(f.cluster, &assessment.storage);
        let detail =
            format!("the last writes before the stop at {} are not off-site: {why}", stop.at);
        return Some(Gap::new(detail).run_in(f.project, &command));
    }
    let use_storage = format!("storage use {} --cluster {name}", assessment.storage);
    let point = match &assessment.offsite {
        Ok(point) => point,
        Err(obstacle) => {
            let gap = Gap::new(obstacle.reason());
            return Some(match obstacle {
                Obstacle::NoStorage | Obstacle::NoBackup => gap.run_in(f.project, &use_storage),
                Obstacle::KitNotSaved => {
                    gap.run("mainstay backup control-plane --save-kit control-plane.kit")
                }
                Obstacle::OwnBackupMissing => gap.run("mainstay backup control-plane --now"),
                Obstacle::StorageUnreachable => {
                    gap.run_in(f.project, &format!("storage check {}", assessment.storage))
                }
            });
        }
    };
    let has_schedule = f.schedules.iter().any(|schedule| schedule.is_enabled);
    let (why, command) = if f.cluster.pitr.is_some() && !assessment.archives_offsite {
        ("the WAL archive stays on this machine", use_storage)
    } else if has_schedule && assessment.interval_seconds.is_none() {
        ("no active schedule writes to an off-site storage", use_storage)
    } else {
        match &assessment.outdated(f.cluster, f.now)?.group {
            Some(group) if !point.replays_wal => {
                ("its group has no newer backup there", format!("group backup {group}"))
            }
            _ => ("newer data has not arrived there", use_storage),
        }
    };
    Some(
        Gap::new(format!("the off-site restore point is {}: {why}", point.at))
            .run_in(f.project, &command),
    )
}

pub fn restore_not_tested(f: &ClusterFacts) -> Option<Gap> {
    if f.is_restore_tested || !needs_backups(f) || !is_managed(f) {
        return None;
    }
    Some(match &f.last_backup {
        Some(backup) => Gap::new("no restore test has passed")
            .run_in(f.project, &format!("backup test {backup}")),
        None => Gap::new("the cluster has no good backup yet")
            .run_in(f.project, &format!("backup create {}", f.cluster.name)),
    })
}

pub fn tls_not_required(f: &ClusterFacts) -> Option<Gap> {
    let cluster = f.cluster;
    if cluster.setup.require_tls || cluster.read_write.is_local() || !is_managed(f) {
        return None;
    }
    let detail = format!("the endpoint {} accepts connections without TLS", cluster.read_write);
    Some(Gap::new(detail).run_in(f.project, &format!("cluster tls {} require", cluster.name)))
}

pub fn no_allow_list(f: &ClusterFacts) -> Option<Gap> {
    if !f.cluster.is_open_to_all() {
        return None;
    }
    let detail = format!("the endpoint {} has no allow-list", f.cluster.read_write);
    Some(
        Gap::new(detail)
            .run_in(f.project, &format!("cluster allow {} --set NETWORK", f.cluster.name)),
    )
}

pub fn no_host_failover(f: &ClusterFacts) -> Option<Gap> {
    if !is_running(f) || is_temporary(f) {
        return None;
    }
    let name = &f.cluster.name;
    Some(match &f.host_loss {
        HostLoss::Survives => return None,
        HostLoss::OnlyHost => {
            Gap::new("Mainstay has only one host").run("mainstay host add NAME --ssh USER@ADDRESS")
        }
        HostLoss::NodesOnOneHost => {
            Gap::new("all nodes are on one host").run_in(f.project, &format!("node add {name}"))
        }
        HostLoss::NotReady(why) if f.cluster.auto_failover => {
            Gap::new(why).run_in(f.project, &format!("cluster show {name}"))
        }
        HostLoss::NotReady(why) => {
            Gap::new(why).run_in(f.project, &format!("cluster failover {name} on"))
        }
    })
}

pub fn updates_pending(f: &ClusterFacts) -> Option<Gap> {
    let all = f.updates.sentences(f.cluster, f.now);
    let waiting: Vec<String> = all
        .into_iter()
        .filter(|update| update.kind != PendingUpdateKind::EndOfLife)
        .map(|update| update.sentence)
        .collect();
    if waiting.is_empty() {
        return None;
    }
    let name = &f.cluster.name;
    let command = match &f.updates.new_build {
        Some(version) => format!("cluster upgrade {name} --to {}", shell_word(version)),
        None if f.updates.is_package_gone => format!("cluster upgrade {name}"),
        None => format!("cluster restart {name}"),
    };
    Some(Gap::new(waiting.join("; ")).run_in(f.project, &command))
}

pub fn end_of_life(f: &ClusterFacts) -> Option<Gap> {
    let all = f.updates.sentences(f.cluster, f.now);
    let update = all.into_iter().find(|update| update.kind == PendingUpdateKind::EndOfLife)?;
    Some(
        Gap::new(update.sentence)
            .run_in(f.project, &format!("cluster upgrade {} --to VERSION", f.cluster.name)),
    )
}

pub fn no_maintenance_window(f: &ClusterFacts) -> Option<Gap> {
    let window = f.cluster.setup.maintenance_window.as_ref();
    if window.is_some_and(|window| window.auto_upgrade) || !is_managed(f) || is_temporary(f) {
        return None;
    }
    if window.is_some() {
        let command = format!("cluster maintenance {} --auto-upgrade on", f.cluster.name);
        return Some(Gap::new("automatic updates are turned off").run_in(f.project, &command));
    }
    let command = format!(
        "cluster maintenance {} --window 'sun 03:00-05:00' --auto-upgrade on",
        f.cluster.name
    );
    Some(Gap::new("the cluster has no maintenance window").run_in(f.project, &command))
}

pub fn limits_not_enforced(f: &ClusterFacts) -> Option<Gap> {
    if is_temporary(f) {
        return None;
    }
    if f.has_unchecked_limits && is_running(f) {
        return Some(Gap::unknown("not every node has confirmed its limits yet"));
    }
    f.limit_problem.as_ref().map(Gap::new)
}

pub fn node_certificate_not_renewed(f: &ClusterFacts) -> Option<Gap> {
    let soon = f.now.plus_days(CERTIFICATE_DAYS_LEFT);
    let gaps = f.certificates.iter().filter_map(|(node, certificate)| match *certificate {
        NodeCertificate::ValidUntil(until) if until > soon => None,
        NodeCertificate::ValidUntil(until) => {
            Some(Gap::new(format!("the certificate of node {node} is valid only until {until}")))
        }
        NodeCertificate::Refused => {
            Some(Gap::new(format!("node {node} did not take its certificate at the last attempt")))
        }
        NodeCertificate::Unknown => Some(Gap::unknown(format!(
            "node {node} has not confirmed its certificate since Mainstay started"
        ))),
    });
    let worst = gaps.min_by_key(|gap| gap.is_unknown)?;
    Some(worst.run_in(f.project, &format!("cluster show {}", f.cluster.name)))
}

pub fn old_password_overdue(f: &ClusterFacts) -> Option<Gap> {
    if !is_running(f) {
        return None;
    }
    let (user, until) =
        f.overlaps.iter().find(|(_, until)| until.plus_seconds(OVERLAP_GRACE_SECONDS) <= f.now)?;
    let detail = format!("the old password of user {user} should have been removed at {until}");
    Some(
        Gap::new(detail).run_in(
            f.project,
            &format!("db-user end-overlap {} {}", f.cluster.name, shell_word(user)),
        ),
    )
}

/// The name of a database user can have any character, and people paste commands into a shell.
pub(super) fn shell_word(text: &str) -> String {
    let is_plain = text.chars().all(|c| c.is_ascii_alphanumeric() || "_.+-".contains(c));
    if is_plain { text.into() } else { format!("'{}'", text.replace('\'', r"'\''")) }
}

pub fn public_url_not_https(f: &ClusterFacts) -> Option<Gap> {
    let setting = f.public_url_setting?;
    let is_https = f.cluster.settings.get(setting).is_some_and(|url| url.starts_with("https://"));
    if is_https || !f.cluster.setup.require_tls {
        return None;
    }
    let command = format!("cluster settings {} --set {setting}=https://NAME", f.cluster.name);
    Some(
        Gap::new(format!("the setting {setting} is not an https:// address"))
            .run_in(f.project, &command),
    )
}
