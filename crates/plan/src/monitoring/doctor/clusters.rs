//! The checks of one cluster.
//!
//! Each check is named after the problem that it finds. It returns a [`Gap`] (the problem, and the
//! command that fixes it), or `None` if the check passes or does not apply.

use crate::{
    backups::offsite::Obstacle,
    monitoring::doctor::facts::{ClusterFacts, Gap, HostLoss, NodeCertificate, ScheduleFacts},
};
use mainstay_model::{
    Action, ActionKind, Message, cluster::DesiredState, maintenance::PendingUpdateKind,
    text::shell_word,
};

/// A renewal is due 30 days before the end, so it has failed for more than a week by then.
const CERTIFICATE_DAYS_LEFT: i64 = 21;
/// The removal of an old password may wait this long for another operation.
const OVERLAP_GRACE_SECONDS: i64 = 600;

/// A copy gets its data from another cluster, and needs no backups of its own.
fn needs_backups(facts: &ClusterFacts) -> bool {
    facts.cluster.setup.copy.is_none()
}

/// A copy that expires is not checked for availability. The checks of security apply to it, as it
/// may hold real data.
pub(super) fn is_temporary(facts: &ClusterFacts) -> bool {
    facts.cluster.expires_at().is_some()
}

/// Whether Mainstay runs its nodes and endpoints.
fn is_managed(facts: &ClusterFacts) -> bool {
    !facts.cluster.setup.attached
}

pub(super) fn is_running(facts: &ClusterFacts) -> bool {
    is_managed(facts) && facts.cluster.desired_state == DesiredState::Running
}

/// The arguments that name a schedule.
fn schedule_arguments(facts: &ClusterFacts, schedule: &ScheduleFacts) -> String {
    match &schedule.group {
        Some(group) => format!("--group {group} --name {}", schedule.name),
        None => format!("{} --name {}", facts.cluster.name, schedule.name),
    }
}

pub fn endpoint_address_lost(facts: &ClusterFacts) -> Option<Gap> {
    match &facts.lost_endpoint {
        Ok(lost) => lost.as_ref().map(|lost| Gap::new(&lost.problem).run(&lost.command)),
        Err(why) => Some(Gap::unknown(format!("its address could not be checked: {why}"))),
    }
}

pub fn no_schedule(facts: &ClusterFacts) -> Option<Gap> {
    if !needs_backups(facts) || facts.schedules.iter().any(|schedule| schedule.is_enabled) {
        return None;
    }
    let Some(paused) = facts.schedules.iter().find(|schedule| schedule.group.is_none()) else {
        return Some(
            Gap::new("the cluster has no schedule")
                .run_in(facts.project, &format!("schedule set {}", facts.cluster.name)),
        );
    };
    let resume = ActionKind::ResumeSchedule
        .on(&facts.cluster.name)
        .without_names()
        .with_args(schedule_arguments(facts, paused));
    Some(
        Gap::new(format!("the schedule {} is paused", paused.name))
            .advise_in(facts.project, resume),
    )
}

/// Finds a cluster that has no off-site restore point, or an outdated one. It judges by the data
/// that has arrived off-site. A project without off-site storage, and a cluster without an active
/// schedule, have findings of their own.
pub fn backups_only_local(facts: &ClusterFacts) -> Option<Gap> {
    let assessment = facts.offsite.as_ref()?;
    let name = &facts.cluster.name;
    // The cluster is stopped, and its last writes have not reached an off-site storage.
    if let Some(stop) = &assessment.unsaved_stop {
        let (why, action) = stop.advice(facts.cluster, &assessment.storage);
        let detail =
            format!("the last writes before the stop at {} are not off-site: {why}", stop.at);
        return Some(Gap::new(detail).advise_in(facts.project, action));
    }
    let use_storage = ActionKind::UseStorage.on(name).target(&assessment.storage);
    let point = match &assessment.offsite {
        Ok(point) => point,
        Err(Obstacle::NoBackup) if assessment.expects_first_backup(facts.cluster, facts.now) => {
            let gap = Gap::new("its first off-site backup is not finished yet; give it a minute");
            return Some(gap.advise_in(facts.project, ActionKind::ShowBackups.on(name)));
        }
        Err(obstacle) => {
            let gap = Gap::new(obstacle.reason());
            return Some(match obstacle {
                Obstacle::NoStorage | Obstacle::NoBackup => {
                    gap.advise_in(facts.project, use_storage)
                }
                Obstacle::KitNotSaved => {
                    gap.advise(ActionKind::SaveControlPlaneKit.action().with_args("recovery.kit"))
                }
                Obstacle::OwnBackupMissing => gap.advise(ActionKind::BackUpControlPlane.action()),
                Obstacle::StorageUnreachable => gap
                    .advise_in(facts.project, ActionKind::CheckStorage.target(&assessment.storage)),
            });
        }
    };
    // There is an off-site restore point. The check passes if newer data follows it in time.
    let has_schedule = facts.schedules.iter().any(|schedule| schedule.is_enabled);
    let (why, action) = if facts.cluster.pitr.is_some() && !assessment.archives_offsite {
        ("the WAL archive stays on this machine", use_storage)
    } else if has_schedule && assessment.interval_seconds.is_none() {
        ("no active schedule writes to an off-site storage", use_storage)
    } else {
        match &assessment.outdated(facts.cluster, facts.now)?.group {
            Some(group) if !point.replays_wal => {
                ("its group has no newer backup there", ActionKind::BackUpGroup.target(group))
            }
            _ => ("newer data has not arrived there", use_storage),
        }
    };
    Some(
        Gap::new(format!("the off-site restore point is {}: {why}", point.at))
            .advise_in(facts.project, action),
    )
}

pub fn no_pitr(facts: &ClusterFacts) -> Option<Gap> {
    let cluster = facts.cluster;
    let can_have_pitr = facts.engine_has_pitr && !cluster.is_multi_primary();
    if cluster.pitr.is_some() || !can_have_pitr || !needs_backups(facts) || !is_running(facts) {
        return None;
    }
    Some(
        Gap::new("a restore loses all writes since the last backup")
            .advise_in(facts.project, ActionKind::EnablePitr.on(&cluster.name)),
    )
}

pub fn restore_not_tested(facts: &ClusterFacts) -> Option<Gap> {
    if facts.is_restore_tested || !needs_backups(facts) || !is_managed(facts) {
        return None;
    }
    Some(match &facts.last_backup {
        Some(backup) => Gap::new("no restore test has passed")
            .advise_in(facts.project, ActionKind::TestRestore.target(backup)),
        None => Gap::new("the cluster has no good backup yet")
            .advise_in(facts.project, ActionKind::BackUp.on(&facts.cluster.name)),
    })
}

pub fn tls_not_required(facts: &ClusterFacts) -> Option<Gap> {
    let cluster = facts.cluster;
    if cluster.setup.require_tls || cluster.read_write.is_local() || !is_managed(facts) {
        return None;
    }
    let detail = format!("the endpoint {} accepts connections without TLS", cluster.read_write);
    Some(Gap::new(detail).advise_in(facts.project, ActionKind::RequireTls.on(&cluster.name)))
}

pub fn no_allow_list(facts: &ClusterFacts) -> Option<Gap> {
    if !facts.cluster.is_open_to_all() {
        return None;
    }
    let detail = format!("the endpoint {} admits every address", facts.cluster.read_write);
    Some(Gap::new(detail).advise_in(
        facts.project,
        ActionKind::ChangeAllowList.on(&facts.cluster.name).with_args("--set NETWORK"),
    ))
}

/// A staging copy can be made again, and an installation on one machine has no host to fail over
/// to. Its off-site restore points are checked instead.
pub fn no_host_failover(facts: &ClusterFacts) -> Option<Gap> {
    if !is_running(facts) || facts.cluster.setup.copy.is_some() {
        return None;
    }
    let name = &facts.cluster.name;
    Some(match &facts.host_loss {
        HostLoss::Survives | HostLoss::OnlyHost => return None,
        HostLoss::NodesOnOneHost => Gap::new("all nodes are on one host")
            .advise_in(facts.project, ActionKind::AddNode.on(name)),
        HostLoss::NotReady(why) if facts.cluster.auto_failover => {
            Gap::new(why.clone()).advise_in(facts.project, ActionKind::ShowCluster.on(name))
        }
        HostLoss::NotReady(why) => {
            Gap::new(why.clone()).run_in(facts.project, &format!("cluster failover {name} on"))
        }
    })
}

pub fn updates_pending(facts: &ClusterFacts) -> Option<Gap> {
    let updates = facts.updates.describe(facts.cluster, facts.now);
    let waiting: Vec<Message> = updates
        .into_iter()
        .filter(|update| update.kind != PendingUpdateKind::EndOfLife)
        .map(|update| Message::new(update.sentence, update.actions))
        .collect();
    if waiting.is_empty() {
        return None;
    }
    let name = &facts.cluster.name;
    let upgrade = ActionKind::UpgradeCluster.on(name);
    let action = match &facts.updates.new_build {
        Some(version) => Action {
            target: Some(version.clone()),
            ..upgrade.with_args(format!("--to {}", shell_word(version)))
        },
        None if facts.updates.is_package_gone => upgrade,
        None => ActionKind::RestartCluster.on(name),
    };
    Some(Gap::new(Message::join(&waiting, "; ")).advise_in(facts.project, action))
}

pub fn known_vulnerability(facts: &ClusterFacts) -> Option<Gap> {
    let (messages, actions): (Vec<Message>, Vec<Action>) =
        facts.updates.faults(facts.cluster).into_iter().unzip();
    let Some(action) = actions.into_iter().next() else {
        let is_unknown = facts.updates.has_unchecked_extensions && is_running(facts);
        let detail = "its build has extensions with known faults, and the primary has not said yet whether it uses them";
        return is_unknown.then(|| Gap::unknown(detail));
    };
    Some(Gap::new(Message::join(&messages, "; ")).advise_in(facts.project, action))
}

pub fn end_of_life(facts: &ClusterFacts) -> Option<Gap> {
    let updates = facts.updates.describe(facts.cluster, facts.now);
    let update = updates.into_iter().find(|update| update.kind == PendingUpdateKind::EndOfLife)?;
    let upgrade = ActionKind::UpgradeCluster.on(&facts.cluster.name).with_args("--to VERSION");
    Some(Gap::new(Message::new(update.sentence, update.actions)).advise_in(facts.project, upgrade))
}

pub fn no_maintenance_window(facts: &ClusterFacts) -> Option<Gap> {
    let window = facts.cluster.setup.maintenance_window.as_ref();
    if window.is_some_and(|window| window.auto_upgrade) || !is_managed(facts) || is_temporary(facts)
    {
        return None;
    }
    if window.is_some() {
        let command = format!("cluster maintenance {} --auto-upgrade on", facts.cluster.name);
        return Some(Gap::new("automatic updates are turned off").run_in(facts.project, &command));
    }
    let command = format!(
        "cluster maintenance {} --window 'sun 03:00-05:00' --auto-upgrade on",
        facts.cluster.name
    );
    Some(Gap::new("the cluster has no maintenance window").run_in(facts.project, &command))
}

pub fn limits_not_enforced(facts: &ClusterFacts) -> Option<Gap> {
    if is_temporary(facts) {
        return None;
    }
    if facts.has_unchecked_limits && is_running(facts) {
        return Some(Gap::unknown("not every node has confirmed its limits yet"));
    }
    facts.limit_problem.as_ref().map(Gap::new)
}

pub fn node_certificate_not_renewed(facts: &ClusterFacts) -> Option<Gap> {
    let soon = facts.now.plus_days(CERTIFICATE_DAYS_LEFT);
    let gaps = facts.certificates.iter().filter_map(|(node, certificate)| match *certificate {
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
    Some(worst.advise_in(facts.project, ActionKind::ShowCluster.on(&facts.cluster.name)))
}

pub fn old_password_overdue(facts: &ClusterFacts) -> Option<Gap> {
    if !is_running(facts) {
        return None;
    }
    let (user, until) = facts
        .overlaps
        .iter()
        .find(|(_, until)| until.plus_seconds(OVERLAP_GRACE_SECONDS) <= facts.now)?;
    let detail = format!("the old password of user {user} should have been removed at {until}");
    let end = ActionKind::EndOldPassword.on(&facts.cluster.name).with_args(shell_word(user));
    Some(
        Gap::new(detail).advise_in(facts.project, Action { target: Some(user.to_string()), ..end }),
    )
}

pub fn public_url_not_https(facts: &ClusterFacts) -> Option<Gap> {
    let setting = facts.public_url_setting?;
    let is_https =
        facts.cluster.settings.get(setting).is_some_and(|url| url.starts_with("https://"));
    if is_https || !facts.cluster.setup.require_tls {
        return None;
    }
    let set = ActionKind::ChangeSettings
        .on(&facts.cluster.name)
        .with_args(format!("--set {setting}=https://NAME"));
    Some(
        Gap::new(format!("the setting {setting} is not an https:// address"))
            .advise_in(facts.project, set),
    )
}
