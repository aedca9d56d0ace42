//! Checks how the machine is set up: its clock, and whether Mainstay is a service there.

use crate::agent::{Agent, CallContext};
use mainstay_drivers::runtime::ToolCommand;
use mainstay_model::Result;
use mainstay_rpc::verbs::{ExamineHost, HostSetup};
use std::{path::Path, time::Duration};

const TIMEDATECTL_PATHS: [&str; 2] = ["/usr/bin/timedatectl", "/bin/timedatectl"];
/// A directory that exists if systemd is the init system.
const SYSTEMD_RUNTIME_DIR: &str = "/run/systemd/system";
const CLOCK_TIMEOUT: Duration = Duration::from_secs(3);

impl Agent {
    pub(crate) async fn examine_host(&self, _: ExamineHost, _: &CallContext) -> Result<HostSetup> {
        if !Path::new(SYSTEMD_RUNTIME_DIR).is_dir() {
            return Ok(HostSetup::default());
        }
        let cgroups = std::fs::read_to_string("/proc/self/cgroup").ok();
        let is_service = cgroups.as_deref().map(is_in_own_unit);
        Ok(HostSetup { is_clock_synchronized: self.is_clock_synchronized().await, is_service })
    }

    /// Asks systemd, which reads the state from the kernel. So the answer also holds for chrony and
    /// ntpd.
    async fn is_clock_synchronized(&self) -> Option<bool> {
        let program = TIMEDATECTL_PATHS.iter().map(Path::new).find(|path| path.exists())?;
        let command = ToolCommand {
            timeout: CLOCK_TIMEOUT,
            ..ToolCommand::new(program.into(), ["show", "--property=NTPSynchronized", "--value"])
        };
        let output = self.config.runtime.exec(command).await.ok()?;
        match (output.status, output.stdout.trim_ascii()) {
            (0, b"yes") => Some(true),
            (0, b"no") => Some(false),
            _ => None,
        }
    }
}

/// Whether the process is in a service unit of Mainstay. Other units do not count, as a process
/// that was started by hand may be in the unit of sshd, cron or a user's session.
fn is_in_own_unit(cgroups: &str) -> bool {
    cgroups.split(['/', '\n']).any(|unit| unit.contains("mainstay") && unit.ends_with(".service"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_unit_of_mainstay_is_a_service() {
        for (cgroups, expected) in [
            ("0::/system.slice/mainstay.service\n", true),
            ("2:cpu:/\n1:name=systemd:/system.slice/mainstay-agent.service\n0::/\n", true),
            ("0::/system.slice/ssh.service\n", false),
            ("0::/user.slice/user-1000.slice/user@1000.service/app.slice/mainstay.scope\n", false),
            ("0::/\n", false),
        ] {
            assert_eq!(is_in_own_unit(cgroups), expected, "{cgroups}");
        }
    }
}
