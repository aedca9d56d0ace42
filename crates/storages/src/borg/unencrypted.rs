//! An unencrypted repository for data that is not secret, such as the health check's test archive
//! and the list of repositories.

use super::{
    address::Address,
    archives::{BorgArchive, LIST_ARGS, parse_archives},
    error_output,
    process::{Borg, Input, Invocation, LOCK_TIMEOUT, SHORT_TIMEOUT, is_read_only_verb, join_args},
};
use crate::pool::Pool;
use mainstay_drivers::runtime::ToolOutput;
use mainstay_model::{Result, Secret};
use std::{sync::Arc, time::Instant};

#[derive(Clone)]
pub struct UnencryptedRepo {
    pub borg: Arc<Borg>,
    pub pool: Pool,
    pub address: Arc<Address>,
    pub login: Option<Secret>,
    /// The repository's URL or path, as Borg takes it.
    pub url: String,
}

fn is_locked(outcome: &Result<()>) -> bool {
    outcome.as_ref().is_err_and(|e| e.code == error_output::LOCKED)
}

impl UnencryptedRepo {
    /// Runs the command, and retries while another process uses the repository.
    pub async fn run(
        &self,
        options: &[&str],
        operands: &[String],
        stdin: &str,
    ) -> Result<ToolOutput> {
        let start = Instant::now();
        loop {
            match self.run_once(options, operands, stdin).await {
                Err(e) if e.code == error_output::LOCKED && start.elapsed() < LOCK_TIMEOUT => {}
                result => return result,
            }
        }
    }

    /// Runs the command once. A read bypasses a lock that it finds, because a recovery begins with
    /// these repositories, and the lost machine may have locked them.
    pub async fn run_once(
        &self,
        options: &[&str],
        operands: &[String],
        stdin: &str,
    ) -> Result<ToolOutput> {
        let mutex = self.borg.repository_mutex(&self.url);
        let _guard = mutex.lock().await;
        let verb = options[0];
        if !is_read_only_verb(verb) || !self.borg.bypasses_lock(&self.address, &self.url) {
            let output = self.exec(options, operands, stdin).await?;
            let outcome = error_output::require_success(verb, &self.url, &output);
            self.clear_old_lock(verb, &outcome).await?;
            if !is_read_only_verb(verb) || !is_locked(&outcome) {
                return outcome.map(|()| output);
            }
        }
        // Only reads get here: they either skip the lock from the start, or have just found one.
        let options = [options, &["--bypass-lock"][..]].concat();
        let output = self.exec(&options, operands, stdin).await?;
        error_output::require_success(verb, &self.url, &output).map(|()| output)
    }

    /// Handles a lock that a replaced Mainstay may have left, after the command `verb` ended with
    /// `outcome`. If a write found a lock that is due to be broken, this breaks it. After that, or
    /// after a successful write, the old lock counts as gone. It needs no passphrase, so it works
    /// on any repository. No run of this process may hold the lock.
    pub async fn clear_old_lock(&self, verb: &str, outcome: &Result<()>) -> Result<()> {
        if is_read_only_verb(verb) {
            return Ok(());
        }
        let takeovers = &self.borg.takeovers;
        if is_locked(outcome)
            && takeovers.should_break_lock(&self.address, &self.url, Instant::now())
        {
            let output = self.exec(&["break-lock"], std::slice::from_ref(&self.url), "").await?;
            error_output::require_success("break-lock", &self.url, &output)?;
            tracing::warn!("the lock that the replaced Mainstay left on {} was broken", self.url);
        } else if outcome.is_err() {
            return Ok(());
        }
        takeovers.record_cleared(&self.address, &self.url);
        Ok(())
    }

    async fn exec(&self, options: &[&str], operands: &[String], stdin: &str) -> Result<ToolOutput> {
        let run_dir =
            self.borg.new_run_directory(&self.pool, &self.address, self.login.clone()).await?;
        let invocation = Invocation {
            run_dir,
            args: join_args(options, operands),
            input: Input::Bytes(stdin.into()),
            timeout: SHORT_TIMEOUT,
            background: false,
        };
        self.borg.exec(invocation).await
    }

    /// Creates the repository, unless it exists.
    pub async fn create(&self) -> Result<()> {
        let created = self
            .run(
                &["init", "--make-parent-dirs", "--encryption=none"],
                std::slice::from_ref(&self.url),
                "",
            )
            .await;
        match created {
            Err(e)
                if e.internal_detail
                    .as_deref()
                    .is_some_and(|text| text.contains("already exists")) =>
            {
                Ok(())
            }
            result => result.map(drop),
        }
    }

    pub async fn list_archives(&self) -> Result<Vec<BorgArchive>> {
        parse_archives(&self.run(&LIST_ARGS, std::slice::from_ref(&self.url), "").await?)
    }

    pub fn archive_url(&self, name: &str) -> String {
        format!("{}::{name}", self.url)
    }
}
