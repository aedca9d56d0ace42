//! One Borg repository, what its users share, and how Borg is run on it.

use super::{
    address::Address,
    child::{Borg, Call, Input, LOCK_TIMEOUT, LONG, QUICK, reads, words},
    connections::RunKind,
    error_output,
    pipe::{Over, PipeSession},
    run_directory::RunDirectory,
};
use crate::{
    pool::{Pool, PoolLane},
    rate_limiter::RateLimiter,
    source::cancelled,
};
use mainstay_drivers::{engine::Chunking, runtime::ToolOutput};
use mainstay_model::{ClusterId, ErrorKind, Result, Secret};
use parking_lot::Mutex;
use std::{
    collections::{HashMap, HashSet},
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};
use tokio::sync::{OnceCell, RwLock};

const SETTLE: Duration = Duration::from_secs(5);
const TICK: Duration = Duration::from_millis(100);

/// What all users of one repository in this process share. Borg's own lock keeps other processes
/// away; this one keeps our own from waiting on it.
#[derive(Default)]
pub struct BorgRepoState {
    pub gate: Arc<RwLock<()>>,
    /// Ways in that were found to open it.
    pub opened: Mutex<HashMap<[u8; 32], CachedPassphrase>>,
    pub append_only: OnceCell<bool>,
    /// There was no room when something was last written.
    pub full: AtomicBool,
    /// The site of the repository with the WAL archive, which uses `parts` in place of `gate`.
    pub log: OnceLock<Arc<BorgRepoState>>,
    pub parts: Arc<tokio::sync::Mutex<LogState>>,
    /// Parts of the WAL archive that earlier versions stored beside the backups.
    pub old_parts: Mutex<HashSet<String>>,
}

/// A key that opened a repository, and the passphrase that it leads to.
pub struct CachedPassphrase {
    pub key: Secret,
    pub passphrase: Secret,
}

impl BorgRepoState {
    /// With other credentials a repository is opened anew, but not while a backup uses it: the WAL
    /// archive would wait for that.
    pub fn passphrase(&self, handle: &[u8; 32], key: &Secret) -> Option<Secret> {
        let opened = self.opened.lock();
        let by_key =
            || opened.values().find(|opened| opened.key == *key && self.gate.try_write().is_err());
        opened.get(handle).or_else(by_key).map(|opened| opened.passphrase.clone())
    }
}

/// Whoever holds it may run Borg on the repository with the WAL archive.
#[derive(Default)]
pub struct LogState {
    /// The names of all archives, oldest first. Unknown after a change that did not succeed.
    pub names: Option<Vec<String>>,
    pub deletions: usize,
    pub has_other_chunks: bool,
    pub is_refused: bool,
}

/// One repository.
#[derive(Clone)]
pub struct Repo {
    pub borg: Arc<Borg>,
    pub pool: Pool,
    pub site: Arc<BorgRepoState>,
    pub address: Arc<Address>,
    pub cluster: ClusterId,
    /// As Borg is told it.
    pub url: String,
    pub passphrase: Secret,
    pub login: Option<Secret>,
    pub chunking: Chunking,
    pub pace: Arc<RateLimiter>,
    /// How many runs at once have the bandwidth together.
    pub shares: u32,
    pub is_log: bool,
}

impl Repo {
    pub fn archive(&self, name: &str) -> String {
        format!("{}::{name}", self.url)
    }

    pub async fn create(&self) -> Result<()> {
        self.run(
            &["init", "--make-parent-dirs", "--encryption=repokey-blake2"],
            std::slice::from_ref(&self.url),
            QUICK,
        )
        .await
        .map(|_| ())
    }

    pub fn is_full(&self) -> bool {
        self.site.full.load(Ordering::Relaxed)
    }

    pub async fn room(&self) -> Result<Arc<RunDirectory>> {
        self.borg.room(&self.pool, &self.address, self.login.clone()).await
    }

    pub fn call(&self, room: &Arc<RunDirectory>, mut args: Vec<String>, timeout: Duration) -> Call {
        if (self.is_full() || self.borg.bypasses_lock(&self.address, &self.url))
            && args.first().is_some_and(|verb| reads(verb))
        {
            args.insert(1, "--bypass-lock".into());
        }
        Call {
            room: room.clone(),
            args,
            input: Input::Passphrase(self.passphrase.clone()),
            timeout,
            background: false,
        }
    }

    /// Runs Borg to a good end.
    pub async fn run(
        &self,
        head: &[&str],
        tail: &[String],
        timeout: Duration,
    ) -> Result<ToolOutput> {
        let begun = Instant::now();
        loop {
            match self.run_once(head, tail, timeout).await {
                Err(e) if e.code == error_output::LOCKED && begun.elapsed() < LOCK_TIMEOUT => {}
                Err(e)
                    if e.kind == ErrorKind::NoSpace
                        && reads(head[0])
                        && !self.site.full.swap(true, Ordering::Relaxed) => {}
                done => {
                    let wrote = done.is_ok() && !reads(head[0]);
                    self.site.full.fetch_and(!wrote, Ordering::Relaxed);
                    return done;
                }
            }
        }
    }

    async fn run_once(
        &self,
        head: &[&str],
        tail: &[String],
        timeout: Duration,
    ) -> Result<ToolOutput> {
        let room = self.room().await?;
        let out = self.borg.exec(self.call(&room, words(head, tail), timeout)).await?;
        let outcome = error_output::judge(head[0], &self.url, &out);
        // Writers hold the gate, so no other run of this process has the lock.
        self.plain().clear_old_lock(head[0], &outcome).await?;
        outcome.map(|()| out)
    }

    /// Runs Borg while `work`, on a thread, talks with it through pipes of `room`; both must come
    /// to a good end. When either fails the other is ended.
    pub async fn beside<T: Send + 'static>(
        &self,
        room: &Arc<RunDirectory>,
        args: Vec<String>,
        (lane, over): (PoolLane, Over),
        work: impl FnOnce(&PipeSession) -> Result<T> + Send + 'static,
    ) -> Result<(T, ToolOutput)> {
        let verb = args[0].clone();
        // A source can be read only once, so a run that can be repeated meets the lock first.
        if !reads(&verb) && self.borg.takeovers.is_pending(&self.address, &self.url) {
            self.run(&["with-lock"], &[self.url.clone(), "true".into()], QUICK).await?;
        }
        let line = PipeSession::new(over);
        let kind = match lane {
            PoolLane::Write if !self.is_log => RunKind::LongWrite,
            PoolLane::Read | PoolLane::Quiet => RunKind::LongRead,
            _ => RunKind::Short,
        };
        let given_up = async {
            while !line.is_over() {
                tokio::time::sleep(TICK).await;
            }
        };
        // Before the worker takes its place in the pool, which a run with a connection may need.
        let connection = tokio::select! {
            biased;
            connection = self.borg.connect(room, kind) => connection?,
            () = given_up => return Err(cancelled()),
        };
        let talking = line.clone();
        let worker = self.pool.run(lane, move |_| work(&talking));
        let call = Call { background: lane.is_last(), ..self.call(room, args, LONG) };
        let child = self.borg.exec_on(connection, call);
        tokio::pin!(worker, child);
        let mut worked = None;
        let mut ran = None;
        let mut tick = tokio::time::interval(TICK);
        while worked.is_none() || ran.is_none() {
            tokio::select! {
                biased;
                said = &mut worker, if worked.is_none() => {
                    let failed = said.as_ref().is_err_and(|e| !error_output::is_broken_pipe(e));
                    worked = Some(said);
                    if failed {
                        break;
                    }
                }
                out = &mut child, if ran.is_none() => {
                    line.end();
                    let good = out.as_ref().is_ok_and(|out| out.status == 0);
                    ran = Some(out);
                    if !good {
                        break;
                    }
                }
                _ = tick.tick() => if line.is_over() {
                    break;
                }
            }
        }
        line.end();
        if worked.is_none() {
            // It hears of the end by its pipes. A source that hangs is left behind.
            worked = tokio::time::timeout(SETTLE, &mut worker).await.ok();
        }
        verdict(&verb, &self.url, worked, ran)
    }
}

/// The first cause: our side's own error, then what Borg says, then that the two lost each other.
fn verdict<T>(
    verb: &str,
    url: &str,
    worked: Option<Result<T>>,
    ran: Option<Result<ToolOutput>>,
) -> Result<(T, ToolOutput)> {
    match worked {
        Some(Err(e)) if !error_output::is_broken_pipe(&e) => return Err(e),
        _ => {}
    }
    match (worked, ran) {
        (_, Some(Err(e))) => Err(e),
        (Some(worked), Some(Ok(out))) => {
            error_output::judge(verb, url, &out)?;
            Ok((worked?, out))
        }
        (None, Some(Ok(out))) => error_output::judge(verb, url, &out).and(Err(cancelled())),
        (_, None) => Err(cancelled()),
    }
}
