//! Decides whether a rented machine may be destroyed together with its nodes.

use mainstay_model::{provider::Machine, text::pluralize};

/// What a machine does besides running the nodes that leave it.
#[derive(Debug, Clone, Default)]
pub struct Duties {
    pub is_first_host: bool,
    pub is_standby: bool,
    pub other_nodes: usize,
    /// The name of a backup storage at its address.
    pub storage: Option<String>,
    /// The name of a backup storage whose address could not be looked up, so that it may be here.
    pub unresolved_storage: Option<String>,
    /// Whether it is a member of an etcd that other clusters fail over with.
    pub has_needed_vote: bool,
}

/// Returns why the machine must stay, or `None` if it may be destroyed.
pub fn obstacle(duties: &Duties) -> Option<String> {
    if duties.is_first_host {
        return Some("it runs the control plane".into());
    }
    if duties.other_nodes > 0 {
        return Some(format!("it has {}", pluralize(duties.other_nodes, "other node")));
    }
    if duties.is_standby {
        return Some("it is a standby of the control plane".into());
    }
    if let Some(storage) = &duties.storage {
        return Some(format!("the backup storage {storage} is on it"));
    }
    if duties.has_needed_vote {
        return Some("other clusters need its member of etcd to fail over".into());
    }
    let storage = duties.unresolved_storage.as_ref()?;
    Some(format!("the backup storage {storage} may be on it (its address could not be looked up)"))
}

pub fn describe_kept_machine(machine: &Machine, obstacle: &str) -> String {
    format!(
        "machine {} stays, because {obstacle}, and still costs {}",
        machine.name,
        machine.format_cost()
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_duty_keeps_a_machine() {
        let idle = Duties::default;
        assert_eq!(obstacle(&idle()), None);
        for (duties, word) in [
            (Duties { is_first_host: true, ..idle() }, "runs the control plane"),
            (Duties { is_standby: true, ..idle() }, "standby"),
            (Duties { other_nodes: 2, ..idle() }, "2 other nodes"),
            (Duties { storage: Some("attic".into()), ..idle() }, "attic"),
            (Duties { unresolved_storage: Some("cellar".into()), ..idle() }, "cellar may be"),
            (Duties { has_needed_vote: true, ..idle() }, "etcd"),
        ] {
            assert!(obstacle(&duties).is_some_and(|why| why.contains(word)), "{duties:?}");
        }
    }
}
