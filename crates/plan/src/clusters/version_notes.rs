//! Notes for a cluster's owner about its version and the origin of its data.

use crate::backups::schedule;
use mainstay_model::{
    Action, ActionKind, Message, Time,
    build::{is_pinned, plain_version},
    cluster::{Cluster, DesiredState},
};

/// Returns all notes that apply. `installed` are the versions of the cluster's engine on the host.
pub fn notes(cluster: &Cluster, installed: &[String], now: Time) -> Vec<Message> {
    [
        replaced_package_note(cluster, installed),
        planned_upgrade_note(cluster, now),
        maintenance_note(cluster, now),
        previous_version_note(cluster),
        pending_upgrade_note(cluster),
        stale_copy_note(cluster).map(Message::from),
    ]
    .into_iter()
    .flatten()
    .chain(expired_copy_note(cluster, now).map(Message::from))
    .collect()
}

/// A note that ends with a colon and a command.
fn note(text: &str, action: Action) -> Message {
    Message::new(format!("{text}: {}", action.command), [action])
}

/// The note for a cluster without an active schedule. Restored clusters begin without one, as most
/// of them are temporary.
pub fn unscheduled(cluster: &Cluster) -> Option<Message> {
    let is_live = cluster.desired_state != DesiredState::Deleted && cluster.setup.copy.is_none();
    let text = "no backup schedule is active, so there are no automatic backups; to resume one";
    is_live.then(|| note(text, ActionKind::ResumeSchedule.on(&cluster.name)))
}

/// The note for a cluster whose package was upgraded while it ran. Pinned versions are builds that
/// Mainstay has installed, not packages, so they are ignored.
fn replaced_package_note(cluster: &Cluster, installed: &[String]) -> Option<Message> {
    let name = &cluster.name;
    let version = &cluster.version;
    let installed: Vec<&str> =
        installed.iter().map(String::as_str).filter(|version| !is_pinned(version)).collect();
    if is_pinned(version) || installed.is_empty() || installed.contains(&version.as_str()) {
        return None;
    }
    let installed_list = installed.join(", ");
    let text = format!(
        "version {version} is no longer installed on the host, which has {installed_list}; to use that"
    );
    Some(note(&text, ActionKind::UpgradeCluster.on(name)))
}

fn planned_upgrade_note(cluster: &Cluster, now: Time) -> Option<Message> {
    let planned = cluster.setup.planned_upgrade.as_ref()?;
    let begins = schedule::window_start(&planned.window, now).ok()??;
    let version = &planned.version;
    let name = &cluster.name;
    let text = format!("upgrades to version {version} at {begins}; to cancel");
    Some(note(&text, ActionKind::CancelUpgrade.on(name)))
}

/// When the planned restart or resize begins. `None` if none is planned.
pub fn maintenance_at(cluster: &Cluster, now: Time) -> Option<Time> {
    schedule::window_start(&cluster.setup.maintenance.as_ref()?.window, now).ok()?
}

fn maintenance_note(cluster: &Cluster, now: Time) -> Option<Message> {
    let planned = cluster.setup.maintenance.as_ref()?;
    let begins = maintenance_at(cluster, now)?;
    let (verb, new_size) = planned.size.as_ref().map_or(("restart", String::new()), |size| {
        ("resize", format!(" to {}", super::resize::describe_size(size)))
    });
    let problem = planned
        .problem
        .as_ref()
        .map(|why| format!(", as it could not start before ({why})"))
        .unwrap_or_default();
    let cancel =
        if planned.size.is_some() { ActionKind::CancelResize } else { ActionKind::CancelRestart };
    let text = format!("a {verb}{new_size} is planned for {begins}{problem}; to cancel");
    Some(note(&text, cancel.on(&cluster.name)))
}

fn previous_version_note(cluster: &Cluster) -> Option<Message> {
    let old = cluster.setup.previous_version.as_ref()?;
    let kept = format!(
        "the data of version {} from {} is kept until {}",
        old.release.version, old.since, old.until
    );
    Some(note(&format!("{kept}; to return to it"), ActionKind::UndoUpgrade.on(&cluster.name)))
}

/// The note for an upgrade that has not reached all nodes, or that the user has yet to finalize.
fn pending_upgrade_note(cluster: &Cluster) -> Option<Message> {
    let pending = cluster.pending_upgrade()?;
    let old = plain_version(&pending.from);
    let name = &cluster.name;
    if !pending.is_rolled_out {
        let text = format!(
            "some nodes may still run version {old}; if the upgrade has failed, continue it"
        );
        return Some(note(&text, ActionKind::UpgradeCluster.on(name)));
    }
    let level = pending.level.as_ref()?;
    let text = format!(
        "the upgrade is pending: the cluster keeps the {level} of version {old}; to finalize"
    );
    let mut parts = vec![note(&text, ActionKind::FinalizeUpgrade.on(name))];
    parts.extend(pending.can_return.then(|| note("to undo", ActionKind::UndoUpgrade.on(name))));
    Some(Message::join(&parts, "; "))
}

fn expired_copy_note(cluster: &Cluster, now: Time) -> Option<String> {
    let at = cluster.expires_at().filter(|at| cluster.protected && *at <= now)?;
    Some(format!(
        "this copy expired at {at}, and will be deleted as soon as its termination protection is \
         turned off"
    ))
}

fn stale_copy_note(cluster: &Cluster) -> Option<String> {
    let why = cluster.setup.copy.as_ref()?.problem.as_ref()?;
    Some(format!("the data of this copy was not replaced when it was due: {why}"))
}
