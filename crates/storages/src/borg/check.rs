//! The health check of a Borg storage. It does what backups do: a small unencrypted repository is
//! created, written, read and deleted.
//!
//! If the server refuses the deletion, the storage is append-only. It passes the check, but its old
//! backups must be deleted by hand. The next check then reuses the test repository.

use super::{
    address::Address, error_output, process::Borg, repository_list::RepositoryList,
    unencrypted::UnencryptedRepo,
};
use crate::{
    backends::check as local_check,
    pool::{Pool, PoolLane},
};
use mainstay_drivers::storage::{BorgLocation, StorageReport, StorageSpec};
use mainstay_model::{Error, ErrorCode, ErrorKind, Result, backup::Check};
use std::sync::Arc;

const PROBE_NAME: &str = "mainstay-probe";

/// The test repository.
struct Probe {
    repo: UnencryptedRepo,
}

pub async fn check(
    borg: &Arc<Borg>,
    pool: &Pool,
    spec: &StorageSpec,
    location: &BorgLocation,
) -> Result<StorageReport> {
    let mut report = StorageReport { rows: Vec::new(), free_bytes: None, total_bytes: None };
    let address = match Address::parse(location) {
        Ok(address) => Arc::new(address),
        Err(e) => {
            report.rows.push(Check::new("repository", false, e));
            return Ok(report);
        }
    };
    if let Address::Local(path) = &*address {
        let path = path.clone();
        report = pool.run(PoolLane::Quick, move |_| Ok(local_check::check(&path))).await?;
    }
    // Stop if the local directory is unusable. Low free space alone does not stop the check.
    if report.rows.iter().any(|check| !check.ok && check.name != "space") {
        return Ok(report);
    }
    let url = address.url(PROBE_NAME);
    let probe_repo = UnencryptedRepo {
        borg: borg.clone(),
        pool: pool.clone(),
        url,
        address,
        login: spec.secret.clone(),
    };
    let list = RepositoryList::for_storage(&probe_repo);
    report.rows.extend(Probe { repo: probe_repo }.run_checks(&spec.name).await);
    if let Some(list) = list
        && report.rows.iter().all(|check| check.ok)
    {
        report.rows.push(list.health_check().await);
    }
    Ok(report)
}

impl Probe {
    /// Runs the steps of the check. It stops early if Borg is unusable or the repository cannot be
    /// created.
    async fn run_checks(&self, storage: &str) -> Vec<Check> {
        let mut checks = Vec::new();
        match self.check_version().await {
            Ok(version) => checks.push(Check::new("borg", true, version)),
            Err(e) => return vec![Check::new("borg", false, e)],
        }
        let created = self.repo.create().await;
        if local_check::is_full(&created) {
            checks.push(Check::new("reachable", true, "Borg answers"));
            checks.push(Check::new("space", false, "the storage is full; free some space"));
            return checks;
        }
        if let Err(e) = created {
            checks.push(Check::new("reachable", false, &e));
            checks.extend(match e.code {
                ErrorCode::HostKeyMismatch | ErrorCode::HostKeyChanged => {
                    Some(local_check::wrong_setting_check("host_key", storage, "--host-key KEY"))
                }
                ErrorCode::LoginRefused => Some(local_check::wrong_setting_check(
                    "ssh_key",
                    storage,
                    "--ssh-key-file FILE",
                )),
                _ => None,
            });
            return checks;
        }
        checks.push(Check::new(
            "reachable",
            true,
            format!("repositories can be created at {}", self.repo.url),
        ));
        match self.write_and_compare().await {
            Ok(()) => checks.push(Check::new(
                "writable",
                true,
                "a test archive was written, read back and compared",
            )),
            Err(e) => checks.push(Check::new("writable", false, e)),
        }
        checks.push(self.check_deletion().await);
        checks
    }

    async fn check_version(&self) -> Result<String> {
        let run_dir = self
            .repo
            .borg
            .new_run_directory(&self.repo.pool, &self.repo.address, self.repo.login.clone())
            .await?;
        let version = self.repo.borg.version(run_dir).await?;
        let mut numbers =
            version.trim_start_matches("borg ").split('.').map(|n| n.parse::<u32>().unwrap_or(0));
        match (numbers.next(), numbers.next()) {
            (Some(1), Some(minor)) if minor >= 2 => Ok(version),
            _ => Err(Error::failed(
                ErrorCode::BorgVersion,
                format!(
                    "this host has \"{version}\", but Borg 1.2 or a later 1.x is required; run: apt-get install borgbackup"
                ),
            )),
        }
    }

    async fn write_and_compare(&self) -> Result<()> {
        let content = format!("probe {:032x}", rand::random::<u128>());
        let archive = format!("{}::{:016x}", self.repo.url, rand::random::<u64>());
        self.repo
            .run(&["create", "--stdin-name=probe"], &[archive.clone(), "-".into()], &content)
            .await?;
        let output = self.repo.run(&["extract", "--stdout"], &[archive], "").await?;
        match output.stdout == content.as_bytes() {
            true => Ok(()),
            false => Err(Error::integrity(format!(
                "{} returned different data than was written; check its disk",
                self.repo.url
            ))),
        }
    }

    async fn check_deletion(&self) -> Check {
        match self.repo.run(&["delete"], std::slice::from_ref(&self.repo.url), "").await {
            Ok(_) => Check::new("deletion", true, "the test archive was deleted"),
            Err(e) if e.kind == ErrorKind::NotFound => {
                Check::new("deletion", true, "the test archive was already deleted")
            }
            Err(e) if error_output::is_append_only(&e) => Check::new(
                "deletion",
                true,
                "append-only: backups cannot be deleted from this host, not even by an attacker; delete old backups on the Borg server \
                 with borg delete and borg compact",
            ),
            Err(e) => Check::new("deletion", false, e),
        }
    }
}
