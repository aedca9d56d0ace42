//! The message about an operation that did not succeed. The command line, the dashboard, events and
//! alerts all show it.

use crate::{ExecutionStatus, OperationView, run::stuck_hint};
use mainstay_model::{Action, ErrorKind, Message, text::operation_title};

/// What operations of these kinds are meant to do. `{}` stands for the name of the cluster or
/// group.
const GOALS: &[(&[&str], &str)] = &[
    (&["add_host"], "add the host"),
    (&["add_node", "add_node_on_machine"], "add a node to {}"),
    (&["attach_cluster"], "attach {}"),
    (&["back_up", "back_up_with_stop"], "back up {}"),
    (&["back_up_group"], "back up the group {}"),
    (&["configure"], "apply the settings of {}"),
    (&["convert_to_shards", "reshard"], "change the shards of {}"),
    (&["copy_backup"], "copy a backup of {}"),
    (&["copy_latest"], "create the copy {}"),
    (&["create_cluster", "create_cluster_on_machines"], "create {}"),
    (&["delete_backup"], "delete a backup of {}"),
    (&["delete_cluster"], "delete {}"),
    (&["delete_cluster_and_machines"], "finish deleting {} and its machines"),
    (&["destroy_machine"], "destroy the machine"),
    (&["expire_backups"], "delete the expired backups of {}"),
    (&["extract"], "restore the chosen data into {}"),
    (&["finalize_upgrade"], "finalize the upgrade of {}"),
    (&["install_engine"], "install the engine"),
    (&["migrate"], "migrate data into {}"),
    (&["move_endpoint"], "move the endpoint of {}"),
    (&["move_node"], "move a node of {}"),
    (&["open_backup"], "open a backup of {}"),
    (&["promote", "force_promote", "promote_in_shard"], "promote a replica of {}"),
    (&["purge_cluster"], "delete {} permanently"),
    (&["recover_cluster"], "recover {}"),
    (&["refresh_latest"], "refresh the copy {}"),
    (&["rehearse_upgrade"], "rehearse the upgrade of {}"),
    (&["reindex"], "rebuild the indexes of {}"),
    (&["rekey_storage"], "change the encryption key of the storage"),
    (&["remove_engine"], "remove the engine"),
    (&["remove_node"], "remove a node of {}"),
    (&["remove_node_and_machine"], "finish removing a node of {} and its machine"),
    (&["repair_storage"], "repair the storage"),
    (&["resize"], "resize {}"),
    (&["restart_cluster"], "restart {}"),
    (&["restart_node"], "restart a node of {}"),
    (&["restore_group"], "restore the group {}"),
    (&["restore_in_place", "restore_delta"], "restore {}"),
    (&["restore_new"], "create {} from a backup"),
    (&["resync", "resync_node"], "rebuild a replica of {}"),
    (&["rotate_credentials"], "change the password of {}"),
    (&["set_allow_list"], "change the allow-list of {}"),
    (&["set_database"], "change the databases of {}"),
    (&["set_db_user"], "change the database users of {}"),
    (&["set_extension"], "change the extensions of {}"),
    (&["set_extra_endpoint"], "change the extra endpoint of {}"),
    (&["set_log"], "change point-in-time recovery for {}"),
    (&["set_pooling"], "change connection pooling for {}"),
    (&["set_recovery_keys"], "change the recovery keys"),
    (&["set_tls"], "change the TLS requirement of {}"),
    (&["start_cluster"], "start {}"),
    (&["start_empty"], "start {} without its data"),
    (&["stop_cluster"], "stop {}"),
    (&["undelete_cluster"], "restore {} from the recycle bin"),
    (&["undelete_storage"], "get the deleted backups back"),
    (&["undo_restore"], "undo the restore of {}"),
    (&["undo_upgrade"], "undo the upgrade of {}"),
    (&["update_cluster", "upgrade_cluster"], "upgrade {}"),
    (&["update_engines"], "update the engines"),
    (&["upgrade_hosts"], "upgrade the hosts"),
];

impl OperationView {
    /// What failed and why, or `None` unless the operation has failed or is stuck.
    pub fn failure_message(&self) -> Option<Message> {
        let outlook = match self.status {
            ExecutionStatus::Failed => String::new(),
            ExecutionStatus::Stuck => {
                format!("; the operation is stuck{} and needs attention", self.at_step())
            }
            _ => return None,
        };
        let name = self.cluster.as_deref().filter(|name| !name.is_empty()).unwrap_or("the cluster");
        let is_damage = self.error.as_ref().is_some_and(|e| e.kind == ErrorKind::Integrity);
        let text =
            format!("{}: {}{outlook}", what_failed(&self.kind, name, is_damage), self.reason());
        Some(Message::quoting(text, &self.actions()))
    }

    /// What the operation's error advises, and what a user can do if it is stuck.
    pub fn actions(&self) -> Vec<Action> {
        let mut actions = self.error.as_ref().map(|e| e.actions.clone()).unwrap_or_default();
        if self.status == ExecutionStatus::Stuck {
            actions.extend(stuck_hint(&self.id).actions);
        }
        actions
    }

    /// Describes the outcome of an operation that did not succeed, as text to follow a subject such
    /// as "the backup of shop".
    pub fn outcome_phrase(&self) -> Message {
        let text = match self.status {
            ExecutionStatus::Cancelled => "was cancelled".into(),
            ExecutionStatus::Stuck => format!("is stuck{}: {}", self.at_step(), self.reason()),
            _ => format!("failed: {}", self.reason()),
        };
        Message::quoting(text, &self.actions())
    }

    fn reason(&self) -> &str {
        self.error.as_ref().map_or(self.sentence.as_str(), |e| e.message.as_str())
    }

    fn at_step(&self) -> String {
        let step = self.steps.iter().find(|step| self.step.as_ref() == Some(&step.name));
        step.map(|step| format!(" at the step \"{}\"", step.title)).unwrap_or_default()
    }
}

fn what_failed(kind: &str, name: &str, is_damage: bool) -> String {
    match (kind, is_damage) {
        ("drill", true) => format!("a backup of {name} failed its restore test"),
        ("verify", true) => format!("a backup of {name} failed its verification"),
        // A check that could not run says nothing about the backup.
        ("drill" | "verify", false) => format!("a backup of {name} was not checked"),
        _ => match GOALS.iter().find(|(kinds, _)| kinds.contains(&kind)) {
            Some((_, goal)) => format!("could not {}", goal.replace("{}", name)),
            None => format!("the operation \"{}\" failed", operation_title(kind)),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_names_its_goal_and_its_subject() {
        for (kind, is_damage, expected) in [
            ("resize", false, "could not resize shop"),
            ("back_up_group", false, "could not back up the group shop"),
            ("drill", true, "a backup of shop failed its restore test"),
            ("drill", false, "a backup of shop was not checked"),
            ("new_kind", false, "the operation \"new kind\" failed"),
        ] {
            assert_eq!(what_failed(kind, "shop", is_damage), expected);
        }
    }
}
