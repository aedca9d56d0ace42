//! The checks for what is left to do after an upgrade of Mainstay.
//!
//! Each check is named after the problem that it finds. It returns a [`Gap`] (the problem, and the
//! command that fixes it), or `None` if the check passes or does not apply.

use crate::monitoring::doctor::{
    clusters::{is_running, is_temporary},
    facts::{ClusterFacts, Gap, HostFacts, InstallationFacts, InvalidNotifier, ProjectFacts},
    installation::format_names,
};
use mainstay_model::{ActionKind, cluster::CopyConfig, text::shell_word};
use std::cmp::Ordering;

const MANUAL_UPGRADE_COMMAND: &str = "sudo apt install ./PACKAGE.deb";

pub fn host_outdated(facts: &HostFacts) -> Option<Gap> {
    let Some((version, order)) = &facts.version else {
        return Some(Gap::unknown("the host does not answer"));
    };
    let older = format!("the host runs version {version}, which is older than the first host's");
    Some(match order {
        Ordering::Equal => return None,
        Ordering::Greater => Gap::new(format!(
            "the host runs version {version}, which is newer than the first host's; upgrade the first host"
        )),
        Ordering::Less if facts.has_ssh_login => {
            Gap::new(older).advise(ActionKind::UpgradeHosts.target(&facts.name))
        }
        Ordering::Less => {
            let how = "install the first host's package there, or run its install.sh";
            Gap::new(format!("{older}; {how}")).run(MANUAL_UPGRADE_COMMAND)
        }
    })
}

pub fn restart_after_upgrade(facts: &ClusterFacts) -> Option<Gap> {
    let nodes: Vec<&str> = facts.upgrade.outdated_nodes.iter().map(String::as_str).collect();
    if nodes.is_empty() || !is_running(facts) {
        return None;
    }
    let detail =
        format!("an earlier version of Mainstay set up or started {}", format_names(&nodes));
    Some(
        Gap::new(detail)
            .advise_in(facts.project, ActionKind::RestartCluster.on(&facts.cluster.name)),
    )
}

pub fn replication_not_synchronous(facts: &ClusterFacts) -> Option<Gap> {
    let sync = ActionKind::UseSyncReplication.on(&facts.cluster.name);
    let detail = "it has async replication, which was the only mode when it was created";
    facts.upgrade.keeps_earlier_async.then(|| Gap::new(detail).advise_in(facts.project, sync))
}

pub fn masked_copy_outdated(facts: &ClusterFacts) -> Option<Gap> {
    let copy = facts.cluster.setup.copy.as_ref().filter(|_| facts.cluster.is_masked())?;
    let name = &facts.cluster.name;
    if copy.masking_revision < CopyConfig::MASKING_REVISION {
        let problem = "an earlier version of Mainstay masked its data";
        let (detail, action) = if facts.upgrade.is_source_deleted {
            // A final backup would keep the original values, and a stopped copy cannot have one.
            let detail = format!("{problem}, and its source is deleted");
            (detail, ActionKind::DeleteCluster.on(name).with_args("--skip-final-backup"))
        } else if is_running(facts) {
            (problem.to_string(), ActionKind::RefreshCopy.on(name))
        } else {
            (format!("{problem}, and it must run for a refresh"), ActionKind::StartCluster.on(name))
        };
        return Some(Gap::new(detail).advise_in(facts.project, action));
    }
    let user = facts.upgrade.replication_user.as_ref()?;
    let reads = "can read the original values in the copy's files";
    let gap = if user.is_refused {
        Gap::new(format!("the replication user {} {reads}", user.name))
    } else {
        Gap::unknown(format!("the primary did not say whether the user {} {reads}", user.name))
    };
    Some(gap.run_in(facts.project, &format!("db-user disable {name} {}", shell_word(&user.name))))
}

pub fn pooled_port_shared(facts: &ClusterFacts) -> Option<Gap> {
    let detail = "an earlier version of Mainstay restored it with the pooled port of its source";
    let disable = ActionKind::DisablePooling.on(&facts.cluster.name);
    facts.upgrade.shares_pooled_port.then(|| Gap::new(detail).advise_in(facts.project, disable))
}

pub fn settings_outdated(facts: &ClusterFacts) -> Option<Gap> {
    if facts.cluster.setup.server_defaults || !is_running(facts) || is_temporary(facts) {
        return None;
    }
    let detail = "its settings are those of Mainstay 0.1.0, which did not size them for the host";
    let change =
        ActionKind::ChangeSettings.on(&facts.cluster.name).with_args("--recommended --yes");
    Some(Gap::new(detail).advise_in(facts.project, change))
}

pub fn notification_channel_invalid(facts: &ProjectFacts) -> Option<Gap> {
    let InvalidNotifier { name, reason, has_secret } = facts.invalid_notifier.as_ref()?;
    let gap = Gap::new(format!("the channel {name} gets no messages: {reason}"));
    // A stored secret is never used with another URL.
    let secret = if *has_secret { " --secret-file SECRET_FILE" } else { "" };
    Some(gap.run_in(&facts.name, &format!("notifier set {name} --url-file FILE{secret}")))
}

/// Reports old backups of Mainstay that the keys of a project can open. They can be deleted only
/// once each storage has a backup for the control-plane key, and that key is saved.
pub fn earlier_control_plane_backups(facts: &InstallationFacts) -> Option<Gap> {
    if !facts.has_earlier_backups {
        return None;
    }
    let kit = facts.kit.as_ref()?;
    let detail = "the owners of the project default can read the secrets of all projects in them";
    Some(match (kit.saved_at, &facts.storage_without_newer_backup) {
        (Some(_), None) => {
            Gap::new(detail).advise(ActionKind::DeleteEarlierControlPlaneBackups.action())
        }
        (Some(_), Some(storage)) => {
            Gap::new(format!("{detail}; the storage {storage} needs a newer backup first"))
                .advise(ActionKind::BackUpControlPlane.action())
        }
        (None, _) => Gap::new(format!("{detail}; save the recovery kit first"))
            .advise(ActionKind::SaveControlPlaneKit.action().with_args("recovery.kit")),
    })
}

/// Mainstay cannot see whether these steps were taken, so only an acceptance ends the finding.
pub fn manual_steps_after_upgrade(facts: &InstallationFacts) -> Option<Gap> {
    let detail = "version 0.1.0 let database users read password verifiers, and left its SSH key on removed hosts; \
                  change the passwords of the roles that you created with SQL, delete that key from those hosts, \
                  and then accept this finding";
    let command = "mainstay doctor accept manual_steps_after_upgrade --reason done";
    facts.is_from_first_release.then(|| Gap::unknown(detail).run(command))
}
