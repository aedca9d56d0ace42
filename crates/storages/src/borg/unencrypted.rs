//! An unencrypted repository for data that is not secret, such as the health check's test archive
//! and the list of repositories.

use super::{
    address::Address,
    archives::{BorgArchive, LIST, all_of},
    child::{Borg, Call, Input, LOCK_TIMEOUT, QUICK, reads, words},
    error_output,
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
    /// As Borg is told it.
    pub url: String,
}

fn is_locked(outcome: &Result<()>) -> bool {
    outcome.as_ref().is_err_and(|e| e.code == error_output::LOCKED)
}

impl UnencryptedRepo {
    /// Runs the command, and retries while another process uses the repository.
    pub async fn run(&self, head: &[&str], tail: &[String], stdin: &str) -> Result<ToolOutput> {
        let begun = Instant::now();
        loop {
            match self.run_once(head, tail, stdin).await {
                Err(e) if e.code == error_output::LOCKED && begun.elapsed() < LOCK_TIMEOUT => {}
                done => return done,
            }
        }
    }

    /// A read does not wait long for a lock: a recovery begins with these repositories, and the
    /// lost machine may have locked them.
    pub async fn run_once(
        &self,
        head: &[&str],
        tail: &[String],
        stdin: &str,
    ) -> Result<ToolOutput> {
        let turn = self.borg.turn(&self.url);
        let _alone = turn.lock().await;
        let verb = head[0];
        if !reads(verb) || !self.borg.bypasses_lock(&self.address, &self.url) {
            let out = self.exec(head, tail, stdin).await?;
            let outcome = error_output::judge(verb, &self.url, &out);
            self.clear_old_lock(verb, &outcome).await?;
            if !reads(verb) || !is_locked(&outcome) {
                return outcome.map(|()| out);
            }
        }
        let head = [head, &["--bypass-lock"][..]].concat();
        let out = self.exec(&head, tail, stdin).await?;
        error_output::judge(verb, &self.url, &out).map(|()| out)
    }

    /// After a run with this outcome, breaks the lock of a replaced Mainstay if that is due. It
    /// needs no passphrase, so it serves any repository. No run of this process may have the lock.
    pub async fn clear_old_lock(&self, verb: &str, outcome: &Result<()>) -> Result<()> {
        if reads(verb) {
            return Ok(());
        }
        let takeovers = &self.borg.takeovers;
        if is_locked(outcome) && takeovers.note_locked(&self.address, &self.url, Instant::now()) {
            let out = self.exec(&["break-lock"], std::slice::from_ref(&self.url), "").await?;
            error_output::judge("break-lock", &self.url, &out)?;
            tracing::warn!("the lock that the replaced Mainstay left on {} was broken", self.url);
        } else if outcome.is_err() {
            return Ok(());
        }
        takeovers.note_cleared(&self.address, &self.url);
        Ok(())
    }

    async fn exec(&self, head: &[&str], tail: &[String], stdin: &str) -> Result<ToolOutput> {
        let room = self.borg.room(&self.pool, &self.address, self.login.clone()).await?;
        let call = Call {
            room,
            args: words(head, tail),
            input: Input::Bytes(stdin.into()),
            timeout: QUICK,
            background: false,
        };
        self.borg.exec(call).await
    }

    /// One that is there is done.
    pub async fn make(&self) -> Result<()> {
        let made = self
            .run(
                &["init", "--make-parent-dirs", "--encryption=none"],
                std::slice::from_ref(&self.url),
                "",
            )
            .await;
        match made {
            Err(e)
                if e.internal_detail
                    .as_deref()
                    .is_some_and(|text| text.contains("already exists")) =>
            {
                Ok(())
            }
            done => done.map(drop),
        }
    }

    pub async fn archives(&self) -> Result<Vec<BorgArchive>> {
        all_of(&self.run(&LIST, std::slice::from_ref(&self.url), "").await?)
    }

    pub fn archive(&self, name: &str) -> String {
        format!("{}::{name}", self.url)
    }
}
