//! Installs the etcd of Debian or Ubuntu.

use crate::{
    agent::{Agent, CallContext},
    host::owner::is_root,
};
use mainstay_drivers::runtime::ToolCommand;
use mainstay_model::{Error, ErrorCode, Result, leader::etcd_version_problem};
use mainstay_rpc::verbs::{Done, InstallEtcd};
use std::{path::Path, time::Duration};

const APT: &str = "/usr/bin/apt-get";
const APT_CACHE: &str = "/usr/bin/apt-cache";
const SYSTEMCTL: &str = "/usr/bin/systemctl";
/// The arguments wait for the package lock, as a new machine may still be installing its updates.
const INSTALL_ARGS: &str =
    "-q -y -o DPkg::Lock::Timeout=240 install --no-install-recommends --no-remove etcd-server";
const COMMAND_TIMEOUT: Duration = Duration::from_secs(300);
const UPDATE_ATTEMPTS: u64 = 4;

impl Agent {
    /// Installs etcd with apt. If it is installed already, only its version is checked.
    pub(crate) async fn install_etcd(&self, _: InstallEtcd, context: &CallContext) -> Result<Done> {
        let _lock = self.locks.acquire("etcd-package".to_string(), &context.progress).await?;
        if let Some(program) = self.etcd_program() {
            self.require_supported_etcd_version(
                &program.to_string_lossy(),
                "--version",
                "etcd Version: ",
            )
            .await?;
            return Ok(Done {});
        }
        if !is_root() || !Path::new(APT).exists() {
            return Err(Error::conflict(
                ErrorCode::NoEtcd,
                "Mainstay installs it only as root, with apt",
            ));
        }
        self.require_supported_etcd_package().await?;
        if Path::new("/run/systemd/system").exists() {
            // The package would start a server of its own, without a password.
            self.run_command(SYSTEMCTL, "mask etcd.service").await?;
        }
        let mut installed = self.run_command(APT, INSTALL_ARGS).await;
        // The lists of packages may be missing, old, or locked.
        for attempt in 0..UPDATE_ATTEMPTS {
            if installed.is_err() {
                tokio::time::sleep(Duration::from_secs(5 * attempt)).await;
                context.progress.start_phase("updating the lists of packages");
                // If the update fails, the install below reports what is wrong.
                let _ = self.run_command(APT, "-q update").await;
                self.require_supported_etcd_package().await?;
                installed = self.run_command(APT, INSTALL_ARGS).await;
            }
        }
        installed.map(|_| Done {})
    }

    async fn require_supported_etcd_package(&self) -> Result<()> {
        self.require_supported_etcd_version(APT_CACHE, "policy etcd-server", "Candidate: ").await
    }

    /// Fails if the command prints, after `label`, a version that failover cannot rely on. A
    /// version that cannot be read here is checked when etcd runs.
    async fn require_supported_etcd_version(
        &self,
        program: &str,
        args: &str,
        label: &str,
    ) -> Result<()> {
        let output = self.run_command(program, args).await.unwrap_or_default();
        let version = output.lines().find_map(|line| line.trim().strip_prefix(label));
        match version
            .filter(|version| version.starts_with(|c: char| c.is_ascii_digit()))
            .and_then(etcd_version_problem)
        {
            Some(problem) => {
                Err(Error::conflict(ErrorCode::NoEtcd, format!("{program} shows that {problem}")))
            }
            None => Ok(()),
        }
    }

    /// Runs a command as the agent's own user, and returns its output. `args` is split at spaces.
    async fn run_command(&self, program: &str, args: &str) -> Result<String> {
        let env = [
            ("PATH", "/usr/sbin:/usr/bin:/sbin:/bin"),
            ("DEBIAN_FRONTEND", "noninteractive"),
            ("NEEDRESTART_SUSPEND", "1"),
        ];
        let env = env.into_iter().map(|(name, value)| (name.into(), value.into())).collect();
        let output = self
            .config
            .runtime
            .exec(ToolCommand {
                env,
                timeout: COMMAND_TIMEOUT,
                ..ToolCommand::new(program.into(), args.split(' '))
            })
            .await?;
        let reason = output.stderr.trim().lines().last().unwrap_or_default();
        if output.status == 0 {
            Ok(String::from_utf8_lossy(&output.stdout).into_owned())
        } else {
            Err(Error::failed(ErrorCode::ToolFailed, format!("{program} failed: {reason}")))
        }
    }
}
