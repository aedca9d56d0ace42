//! `mainstay cluster maintenance`, and its options for `mainstay cluster create`

use clap::{Args, builder::BoolishValueParser};
use mainstay_api_types::SetMaintenanceWindow;

/// Show or set the window in which a cluster gets its patches and restarts
#[derive(Debug, Args)]
#[command(after_help = "\
In the window, Mainstay makes a backup, restarts the replicas, promotes one, and restarts the old primary. It does that
only if something waits: settings that need a restart, the weekly restart, or with --auto-upgrade a patch release or a
package that the distribution has replaced. The major version never changes. If a node does not start with a new build,
the cluster returns to the old one. A cluster with one node is down while that node restarts.

Examples:
  mainstay cluster maintenance shop
  mainstay cluster maintenance shop --window 'sun 03:00-05:00' --auto-upgrade on
  mainstay cluster maintenance shop --weekly-restart on --time-zone Europe/Berlin
  mainstay cluster maintenance shop --window off")]
pub struct Maintenance {
    /// Cluster name or ID
    pub cluster: String,
    /// Days and time, such as 'sun 03:00-05:00', or off [default for a new window: sun 03:00-05:00]
    #[arg(long, value_name = "DAYS FROM-TO")]
    window: Option<String>,
    /// Time zone of the window, such as Europe/Berlin [default for a new window: the time zone of
    /// the Mainstay server]
    #[arg(long, value_name = "ZONE")]
    time_zone: Option<String>,
    #[command(flatten)]
    work: WindowWork,
}

// The options of `mainstay cluster create` that give the new cluster a maintenance window.
#[derive(Debug, Args)]
pub struct FirstWindow {
    /// Maintenance window, such as 'sat 01:00-03:00', or off [default: sun 03:00-05:00, with
    /// patches]
    #[arg(long, value_name = "DAYS FROM-TO")]
    maintenance_window: Option<String>,
    /// Time zone of the maintenance window, such as Europe/Berlin [default: the time zone of the
    /// Mainstay server]
    #[arg(long, value_name = "ZONE")]
    maintenance_time_zone: Option<String>,
    #[command(flatten)]
    work: WindowWork,
}

// The options that say what is done in a window. Both commands accept them.
#[derive(Debug, Args)]
struct WindowWork {
    /// Apply patch releases and replaced packages in the maintenance window
    #[arg(long, value_name = "on|off", value_parser = BoolishValueParser::new(), hide_possible_values = true)]
    auto_upgrade: Option<bool>,
    /// Restart the nodes once a week in the maintenance window
    #[arg(long, value_name = "on|off", value_parser = BoolishValueParser::new(), hide_possible_values = true)]
    weekly_restart: Option<bool>,
}

impl WindowWork {
    /// Returns the change that the options ask for, or `None` if no option is given.
    fn to_change(
        &self,
        window: Option<String>,
        time_zone: Option<String>,
    ) -> Option<SetMaintenanceWindow> {
        let change = SetMaintenanceWindow {
            window,
            time_zone,
            auto_upgrade: self.auto_upgrade,
            weekly_restart: self.weekly_restart,
        };
        (change != SetMaintenanceWindow::default()).then_some(change)
    }
}

impl Maintenance {
    pub fn to_request(&self) -> Option<SetMaintenanceWindow> {
        self.work.to_change(self.window.clone(), self.time_zone.clone())
    }
}

impl FirstWindow {
    pub fn to_request(&self) -> Option<SetMaintenanceWindow> {
        self.work.to_change(self.maintenance_window.clone(), self.maintenance_time_zone.clone())
    }
}
