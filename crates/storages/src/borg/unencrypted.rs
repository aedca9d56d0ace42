//! An unencrypted repository for data that is not secret, such as the health check's test archive
//! and the list of repositories.

use super::{
    address::Address,
    archives::{BorgArchive, LIST, all_of},
    child::{Borg, Call, Input, LOCK_TIMEOUT, QUICK, words},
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

    async fn run_once(&self, head: &[&str], tail: &[String], stdin: &str) -> Result<ToolOutput> {
        let room = self.borg.room(&self.pool, &self.address, self.login.clone()).await?;
        let call = Call {
            room,
            args: words(head, tail),
            input: Input::Bytes(stdin.into()),
            timeout: QUICK,
            background: false,
        };
        let out = self.borg.exec(call).await?;
        error_output::judge(head[0], &self.url, &out).map(|()| out)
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
