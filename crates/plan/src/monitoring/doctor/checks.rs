//! The list of all checks, the most urgent first. Scripts rely on the codes.

use crate::monitoring::doctor::{
    clusters,
    facts::{ClusterFacts, Gap, HostFacts, InstallationFacts, ProjectFacts},
    installation, upgrade,
};

pub const NO_HOST_FAILOVER: &str = "no_host_failover";

#[derive(Debug)]
pub struct Check {
    pub code: &'static str,
    pub title: &'static str,
    /// What to do about it. It names no command, as the dashboard shows it too.
    pub remedy: &'static str,
    pub test: Test,
}

/// The function of a check, by the kind of object that it examines.
#[derive(Debug, Clone, Copy)]
pub enum Test {
    Cluster(fn(&ClusterFacts) -> Option<Gap>),
    Project(fn(&ProjectFacts) -> Option<Gap>),
    Host(fn(&HostFacts) -> Option<Gap>),
    Installation(fn(&InstallationFacts) -> Option<Gap>),
}

impl Test {
    pub fn object_kind(self) -> &'static str {
        match self {
            Test::Cluster(_) => "cluster",
            Test::Project(_) => "project",
            Test::Host(_) => "host",
            Test::Installation(_) => "installation",
        }
    }
}

pub const CHECKS: &[Check] = &[
    Check {
        code: "endpoint_address_lost",
        title: "No host has the address of the endpoint",
        remedy: "Move the endpoint, and give its new address to the clients.",
        test: Test::Cluster(clusters::endpoint_address_lost),
    },
    Check {
        code: "task_stalled",
        title: "Background work makes no progress",
        remedy: "Remove the cause that the alert names.",
        test: Test::Installation(installation::task_stalled),
    },
    Check {
        code: "no_offsite_storage",
        title: "No off-site backup storage",
        remedy: "Add a storage on another machine, so that backups survive the loss of this one.",
        test: Test::Project(installation::no_offsite_storage),
    },
    Check {
        code: "backups_only_local",
        title: "Data would be lost with this machine",
        remedy: "Send the backups and the WAL archive to an off-site storage, and save the recovery kit.",
        test: Test::Cluster(clusters::backups_only_local),
    },
    Check {
        code: "no_schedule",
        title: "No automatic backups",
        remedy: "Create or resume a backup schedule.",
        test: Test::Cluster(clusters::no_schedule),
    },
    Check {
        code: "no_pitr",
        title: "Point-in-time recovery is off",
        remedy: "Turn on point-in-time recovery, so that you can restore to a time between backups.",
        test: Test::Cluster(clusters::no_pitr),
    },
    Check {
        code: "restore_not_tested",
        title: "Restore not tested yet",
        remedy: "Run a restore test on a backup, or a rehearsal, which tests all clusters.",
        test: Test::Cluster(clusters::restore_not_tested),
    },
    Check {
        code: "recovery_kit_not_saved",
        title: "Project kit not saved, or out of date",
        remedy: "Ask an administrator to save the recovery kit, or export the project kit and keep it on another machine.",
        test: Test::Project(installation::recovery_kit_not_saved),
    },
    Check {
        code: "control_plane_kit_not_saved",
        title: "Recovery kit not saved, or out of date",
        remedy: "Save the recovery kit, and keep the file on another machine.",
        test: Test::Installation(installation::control_plane_kit_not_saved),
    },
    Check {
        code: "no_notification_channel",
        title: "No one is notified of alerts",
        remedy: "Add a notification channel.",
        test: Test::Project(installation::no_notification_channel),
    },
    Check {
        code: "no_heartbeat",
        title: "No one is notified if Mainstay is down",
        remedy: "Send a heartbeat to a monitoring service that warns you when it stops.",
        test: Test::Installation(installation::no_heartbeat),
    },
    Check {
        code: "notification_channel_invalid",
        title: "A notification channel has an address that is refused",
        remedy: "Give the channel a new URL, or remove the channel.",
        test: Test::Project(upgrade::notification_channel_invalid),
    },
    Check {
        code: "masked_copy_outdated",
        title: "A masked copy may show original values",
        remedy: "Refresh the copy, which replaces its data, or delete it. Disable the replication user if one is named.",
        test: Test::Cluster(upgrade::masked_copy_outdated),
    },
    Check {
        code: "earlier_control_plane_backups",
        title: "Mainstay's earlier backups open without the recovery kit",
        remedy: "Save the recovery kit, and then delete the backups that earlier versions made of Mainstay.",
        test: Test::Installation(upgrade::earlier_control_plane_backups),
    },
    Check {
        code: "manual_steps_after_upgrade",
        title: "Passwords or SSH keys from version 0.1.0 are still valid",
        remedy: "Change the passwords and delete the keys, and then accept this finding.",
        test: Test::Installation(upgrade::manual_steps_after_upgrade),
    },
    Check {
        code: "pooled_port_shared",
        title: "The pooled port is that of another cluster",
        remedy: "Turn pooling off. You can turn it on again afterwards, with a port of its own.",
        test: Test::Cluster(upgrade::pooled_port_shared),
    },
    Check {
        code: "known_vulnerability",
        title: "The engine has a known vulnerability",
        remedy: "Upgrade to a fixed build. If there is none, admit only clients that you trust.",
        test: Test::Cluster(clusters::known_vulnerability),
    },
    Check {
        code: "build_not_stored",
        title: "A recovery would have to download an engine",
        remedy: "Remove the cause. Mainstay tries again every five minutes.",
        test: Test::Installation(installation::build_not_stored),
    },
    Check {
        code: "tls_not_required",
        title: "Plain text is accepted from the network",
        remedy: "Switch the clients to TLS, then require it.",
        test: Test::Cluster(clusters::tls_not_required),
    },
    Check {
        code: "no_allow_list",
        title: "Any IP address can connect",
        remedy: "Allow only the networks of your applications.",
        test: Test::Cluster(clusters::no_allow_list),
    },
    Check {
        code: "no_second_factor",
        title: "Administrators sign in from the network with a password alone",
        remedy: "Require a second factor or single sign-on.",
        test: Test::Installation(installation::no_second_factor),
    },
    Check {
        code: "identity_provider_unreachable",
        title: "The identity provider could not be reached",
        remedy: "Check the provider and its address. Linked accounts stop working 12 hours after its last answer.",
        test: Test::Installation(installation::identity_provider_unreachable),
    },
    Check {
        code: "old_password_overdue",
        title: "An old password still works after its overlap",
        remedy: "End the overlap of the database user.",
        test: Test::Cluster(clusters::old_password_overdue),
    },
    Check {
        code: "node_certificate_not_renewed",
        title: "A node's certificate is not renewed",
        remedy: "Make sure that the node runs, and that its host answers and has the current Mainstay.",
        test: Test::Cluster(clusters::node_certificate_not_renewed),
    },
    Check {
        code: "public_url_not_https",
        title: "TLS is required, but the public address is not HTTPS",
        remedy: "Set the address at which users reach the service, with https://.",
        test: Test::Cluster(clusters::public_url_not_https),
    },
    Check {
        code: "end_of_life",
        title: "The engine's version is at the end of its life",
        remedy: "Upgrade to a newer major version.",
        test: Test::Cluster(clusters::end_of_life),
    },
    Check {
        code: "updates_pending",
        title: "Updates are waiting",
        remedy: "Apply the updates now, or in the maintenance window.",
        test: Test::Cluster(clusters::updates_pending),
    },
    Check {
        code: "restart_after_upgrade",
        title: "A restart is due after an upgrade of Mainstay",
        remedy: "Restart the cluster at a quiet time, so that its nodes get the isolation, limits and features of this version.",
        test: Test::Cluster(upgrade::restart_after_upgrade),
    },
    Check {
        code: "settings_outdated",
        title: "The settings are not sized for the host",
        remedy: "Review the recommended settings, and apply them. They replace your own values of the same parameters.",
        test: Test::Cluster(upgrade::settings_outdated),
    },
    Check {
        code: "no_maintenance_window",
        title: "No maintenance window with automatic updates",
        remedy: "Choose a weekly window, and turn on automatic updates.",
        test: Test::Cluster(clusters::no_maintenance_window),
    },
    Check {
        code: NO_HOST_FAILOVER,
        title: "The loss of one host stops the cluster",
        remedy: "Use three hosts, keep a replica on another host than the primary, and turn on automatic failover.",
        test: Test::Cluster(clusters::no_host_failover),
    },
    Check {
        code: "no_high_availability",
        title: "The loss of one host stops backups and alerts",
        remedy: "Turn on high availability for the control plane.",
        test: Test::Installation(installation::no_high_availability),
    },
    Check {
        code: "control_plane_end_of_life",
        title: "Mainstay's own PostgreSQL is at the end of its life",
        remedy: "Install a newer major version on the hosts. Then turn high availability off, and on again.",
        test: Test::Installation(installation::control_plane_end_of_life),
    },
    Check {
        code: "replication_not_synchronous",
        title: "A failover would lose the last writes",
        remedy: "Choose the mode sync, in which each write waits for a replica. To keep async, choose that mode.",
        test: Test::Cluster(upgrade::replication_not_synchronous),
    },
    Check {
        code: "limits_not_enforced",
        title: "The limits of the plan are not enforced",
        remedy: "Run Mainstay as root on a host with cgroup v2.",
        test: Test::Cluster(clusters::limits_not_enforced),
    },
    Check {
        code: "host_outdated",
        title: "The host runs another version of Mainstay",
        remedy: "Install the same version on all hosts. Their databases keep running.",
        test: Test::Host(upgrade::host_outdated),
    },
    Check {
        code: "gateway_outdated",
        title: "The gateway runs an older version",
        remedy: "Replace the gateway of the host. This closes the connections that the old one still holds.",
        test: Test::Host(installation::gateway_outdated),
    },
    Check {
        code: "clock_not_synchronized",
        title: "The clock is not synchronized",
        remedy: "Turn on time synchronization (NTP) on the host.",
        test: Test::Host(installation::clock_not_synchronized),
    },
    Check {
        code: "not_a_service",
        title: "Mainstay does not run as a service",
        remedy: "Install Mainstay's package on the host, and run it as a service, so that it starts after a reboot.",
        test: Test::Host(installation::not_a_service),
    },
    // A rehearsal proves the steps above, so it comes last.
    Check {
        code: "no_rehearsal",
        title: "Disaster recovery not rehearsed yet",
        remedy: "Run a rehearsal. It restores everything from the off-site storage into a temporary directory.",
        test: Test::Installation(installation::no_rehearsal),
    },
];
