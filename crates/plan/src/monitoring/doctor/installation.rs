//! The checks of a project, of a host, and of the installation as a whole.
//!
//! Each check is named after the problem that it finds. It returns a [`Gap`] (the problem, and the
//! command that fixes it), or `None` if the check passes or does not apply.

use crate::monitoring::doctor::facts::{Gap, HostFacts, InstallationFacts, KitFacts, ProjectFacts};
use mainstay_model::{ActionKind, text::pluralize};

/// How many names a detail lists.
const NAMES_SHOWN: usize = 5;

pub(crate) fn format_names(names: &[&str]) -> String {
    if names.len() <= NAMES_SHOWN {
        return names.join(", ");
    }
    format!("{} and {} more", names[..NAMES_SHOWN].join(", "), names.len() - NAMES_SHOWN)
}

fn kit_gap(kit: &KitFacts) -> Option<Gap> {
    let Some(saved_at) = kit.saved_at else {
        return Some(Gap::new("no kit with the current key is recorded as saved"));
    };
    let missing = kit.missing_storages();
    let missing: Vec<&str> = missing.iter().map(String::as_str).collect();
    if missing.is_empty() {
        return None;
    }
    Some(Gap::new(format!(
        "the kit from {saved_at} does not have the address and the login of the storage {}",
        format_names(&missing)
    )))
}

pub fn no_offsite_storage(facts: &ProjectFacts) -> Option<Gap> {
    let args =
        "offsite --kind s3 --endpoint URL --bucket BUCKET --access-key KEY --secret-key-file FILE";
    let add = ActionKind::AddStorage.action().with_args(args);
    (!facts.has_off_site_storage)
        .then(|| Gap::new("all storages are on Mainstay's own machine").advise_in(&facts.name, add))
}

pub fn recovery_kit_not_saved(facts: &ProjectFacts) -> Option<Gap> {
    let save = ActionKind::SaveRecoveryKit
        .target(&facts.name)
        .with_args(format!("--file {}.kit", facts.name));
    Some(kit_gap(facts.kit.as_ref()?)?.advise(save))
}

pub fn no_notification_channel(facts: &ProjectFacts) -> Option<Gap> {
    let command = "notifier add ops --kind webhook --url URL";
    (!facts.has_notifier).then(|| {
        Gap::new("the project has no enabled channel that gets alerts").run_in(&facts.name, command)
    })
}

/// The result of a check of `subject` that could not be made. `why` is used only if the host has
/// answered.
fn not_checked(facts: &HostFacts, subject: &str, why: &str) -> Gap {
    let why = if facts.has_answered {
        why
    } else {
        "the host does not answer, or runs an older version of Mainstay"
    };
    Gap::unknown(format!("the state of {subject} is unknown, because {why}"))
}

pub fn clock_not_synchronized(facts: &HostFacts) -> Option<Gap> {
    match facts.is_clock_synchronized {
        Some(true) => None,
        Some(false) => Some(
            Gap::new("the kernel reports that no time server sets the clock")
                .run("sudo timedatectl set-ntp true"),
        ),
        None => Some(not_checked(facts, "the clock", "the host has no timedatectl that answers")),
    }
}

pub fn not_a_service(facts: &HostFacts) -> Option<Gap> {
    match facts.is_service {
        Some(true) => None,
        Some(false) => Some(
            Gap::new("Mainstay was not started by its systemd unit")
                .run("sudo systemctl enable --now mainstay"),
        ),
        None => Some(not_checked(facts, "the service", "the host does not run systemd")),
    }
}

pub fn gateway_outdated(facts: &HostFacts) -> Option<Gap> {
    let Some(gateway) = &facts.gateway else {
        return Some(not_checked(facts, "the gateway", "it does not answer"));
    };
    let detail = match (&gateway.outdated, gateway.draining_connections()) {
        (Some(why), _) => {
            format!("new connections go through the gateway of another version: {why}")
        }
        (None, 0) => return None,
        (None, open) => format!("a replaced gateway still holds {}", pluralize(open, "connection")),
    };
    Some(Gap::new(detail).advise(ActionKind::ReplaceGateway.target(&facts.name)))
}

pub fn control_plane_kit_not_saved(facts: &InstallationFacts) -> Option<Gap> {
    Some(
        kit_gap(facts.kit.as_ref()?)?
            .advise(ActionKind::SaveControlPlaneKit.action().with_args("recovery.kit")),
    )
}

pub fn task_stalled(facts: &InstallationFacts) -> Option<Gap> {
    let (first, others) = facts.stalled_tasks.split_first()?;
    let detail = match others.len() {
        0 => first.clone(),
        count => format!("{first}. The alerts name {}", pluralize(count, "other stalled task")),
    };
    Some(Gap::new(detail).run("mainstay alert list"))
}

pub fn no_high_availability(facts: &InstallationFacts) -> Option<Gap> {
    facts.lacks_high_availability.then(|| {
        Gap::new("only the first host can run the control plane")
            .advise(ActionKind::TurnHighAvailabilityOn.action())
    })
}

pub fn control_plane_end_of_life(facts: &InstallationFacts) -> Option<Gap> {
    let detail = facts.database_end_of_life.clone()?;
    Some(Gap::new(detail).advise(ActionKind::TurnHighAvailabilityOff.action()))
}

pub fn no_heartbeat(facts: &InstallationFacts) -> Option<Gap> {
    (!facts.has_heartbeat).then(|| {
        Gap::new("no enabled channel gets heartbeats")
            .run("mainstay notifier add ping --kind webhook --url URL --events heartbeat")
    })
}

/// A rehearsal begins with Mainstay's own backup, so there can be none without those.
pub fn no_rehearsal(facts: &InstallationFacts) -> Option<Gap> {
    if facts.kit.is_none() || facts.rehearsals_passed.contains(&true) {
        return None;
    }
    let detail = if facts.rehearsals_passed.is_empty() {
        "no rehearsal has run"
    } else {
        "all recorded rehearsals have failed"
    };
    Some(Gap::new(detail).run("mainstay rehearsal run"))
}

pub fn build_not_stored(facts: &InstallationFacts) -> Option<Gap> {
    let (storage, reason) = facts.build_not_stored.as_ref()?;
    Some(Gap::new(format!("the storage {storage} lacks the build of an engine in use: {reason}")))
}

pub fn no_second_factor(facts: &InstallationFacts) -> Option<Gap> {
    if !facts.is_on_network || facts.password_only.is_empty() {
        return None;
    }
    let names: Vec<&str> = facts.password_only.iter().map(String::as_str).collect();
    Some(
        Gap::new(format!("a password is enough to sign in as {}", format_names(&names)))
            .run("mainstay second-factor require on"),
    )
}

pub fn identity_provider_unreachable(facts: &InstallationFacts) -> Option<Gap> {
    Some(Gap::new(facts.sso_failure.as_ref()?).run("mainstay sso show"))
}
