//! One Borg repository, what its users share, and how Borg is run on it.

use super::{
    address::Address,
    connections::RunKind,
    error_output,
    pipe::{CancelCheck, PipeSession},
    process::{
        Borg, Input, Invocation, LOCK_TIMEOUT, LONG_TIMEOUT, SHORT_TIMEOUT, is_read_only_verb,
        join_args,
    },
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

const WORKER_EXIT_TIMEOUT: Duration = Duration::from_secs(5);
const CANCEL_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// What all users of one repository in this process share. Borg's own lock keeps other processes
/// away; this one keeps our own from waiting on it.
#[derive(Default)]
pub struct BorgRepoState {
    pub run_lock: Arc<RwLock<()>>,
    /// Ways in that were found to open it.
    pub passphrases: Mutex<HashMap<[u8; 32], CachedPassphrase>>,
    pub append_only: OnceCell<bool>,
    /// There was no room when something was last written.
    pub is_full: AtomicBool,
    /// The site of the repository with the WAL archive, which uses `parts` in place of `gate`.
    pub wal: OnceLock<Arc<BorgRepoState>>,
    pub wal_state: Arc<tokio::sync::Mutex<WalState>>,
    /// Parts of the WAL archive that earlier versions stored beside the backups.
    pub old_wal_parts: Mutex<HashSet<String>>,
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
        let cached = self.passphrases.lock();
        let by_key = || {
            cached.values().find(|cached| cached.key == *key && self.run_lock.try_write().is_err())
        };
        cached.get(handle).or_else(by_key).map(|cached| cached.passphrase.clone())
    }
}

/// Whoever holds it may run Borg on the repository with the WAL archive.
#[derive(Default)]
pub struct WalState {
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
    pub state: Arc<BorgRepoState>,
    pub address: Arc<Address>,
    pub cluster: ClusterId,
    /// As Borg is told it.
    pub url: String,
    pub passphrase: Secret,
    pub login: Option<Secret>,
    pub chunking: Chunking,
    pub limiter: Arc<RateLimiter>,
    /// How many runs at once have the bandwidth together.
    pub parallel_runs: u32,
    pub is_wal: bool,
}

impl Repo {
    pub fn archive(&self, name: &str) -> String {
        format!("{}::{name}", self.url)
    }

    pub async fn create(&self) -> Result<()> {
        self.run(
            &["init", "--make-parent-dirs", "--encryption=repokey-blake2"],
            std::slice::from_ref(&self.url),
            SHORT_TIMEOUT,
        )
        .await
        .map(|_| ())
    }

    pub fn is_full(&self) -> bool {
        self.state.is_full.load(Ordering::Relaxed)
    }

    pub async fn new_run_directory(&self) -> Result<Arc<RunDirectory>> {
        self.borg.new_run_directory(&self.pool, &self.address, self.login.clone()).await
    }

    pub fn invocation(
        &self,
        run_dir: &Arc<RunDirectory>,
        mut args: Vec<String>,
        timeout: Duration,
    ) -> Invocation {
        if (self.is_full() || self.borg.bypasses_lock(&self.address, &self.url))
            && args.first().is_some_and(|verb| is_read_only_verb(verb))
        {
            args.insert(1, "--bypass-lock".into());
        }
        Invocation {
            run_dir: run_dir.clone(),
            args,
            input: Input::Passphrase(self.passphrase.clone()),
            timeout,
            background: false,
        }
    }

    /// Runs Borg to a good end.
    pub async fn run(
        &self,
        options: &[&str],
        operands: &[String],
        timeout: Duration,
    ) -> Result<ToolOutput> {
        let start = Instant::now();
        loop {
            match self.run_once(options, operands, timeout).await {
                Err(e) if e.code == error_output::LOCKED && start.elapsed() < LOCK_TIMEOUT => {}
                Err(e)
                    if e.kind == ErrorKind::NoSpace
                        && is_read_only_verb(options[0])
                        && !self.state.is_full.swap(true, Ordering::Relaxed) => {}
                result => {
                    let has_written = result.is_ok() && !is_read_only_verb(options[0]);
                    self.state.is_full.fetch_and(!has_written, Ordering::Relaxed);
                    return result;
                }
            }
        }
    }

    async fn run_once(
        &self,
        options: &[&str],
        operands: &[String],
        timeout: Duration,
    ) -> Result<ToolOutput> {
        let run_dir = self.new_run_directory().await?;
        let output = self
            .borg
            .exec(self.invocation(&run_dir, join_args(options, operands), timeout))
            .await?;
        let outcome = error_output::check_exit(options[0], &self.url, &output);
        // Writers hold the gate, so no other run of this process has the lock.
        self.without_passphrase().clear_old_lock(options[0], &outcome).await?;
        outcome.map(|()| output)
    }

    /// Runs Borg while `work`, on a thread, talks with it through pipes of `room`; both must come
    /// to a good end. When either fails the other is ended.
    pub async fn run_with_pipes<T: Send + 'static>(
        &self,
        run_dir: &Arc<RunDirectory>,
        args: Vec<String>,
        (lane, is_cancelled): (PoolLane, CancelCheck),
        work: impl FnOnce(&PipeSession) -> Result<T> + Send + 'static,
    ) -> Result<(T, ToolOutput)> {
        let verb = args[0].clone();
        // A source can be read only once, so a run that can be repeated meets the lock first.
        if !is_read_only_verb(&verb) && self.borg.takeovers.is_pending(&self.address, &self.url) {
            self.run(&["with-lock"], &[self.url.clone(), "true".into()], SHORT_TIMEOUT).await?;
        }
        let session = PipeSession::new(is_cancelled);
        let kind = match lane {
            PoolLane::Write if !self.is_wal => RunKind::LongWrite,
            PoolLane::Read | PoolLane::Background => RunKind::LongRead,
            _ => RunKind::Short,
        };
        let cancellation = async {
            while !session.is_cancelled() {
                tokio::time::sleep(CANCEL_CHECK_INTERVAL).await;
            }
        };
        // Before the worker takes its place in the pool, which a run with a connection may need.
        let connection = tokio::select! {
            biased;
            connection = self.borg.connect(run_dir, kind) => connection?,
            () = cancellation => return Err(cancelled()),
        };
        let worker_session = session.clone();
        let worker = self.pool.run(lane, move |_| work(&worker_session));
        let invocation = Invocation {
            background: lane.is_background(),
            ..self.invocation(run_dir, args, LONG_TIMEOUT)
        };
        let child = self.borg.exec_on(connection, invocation);
        tokio::pin!(worker, child);
        let mut worker_result = None;
        let mut borg_result = None;
        let mut tick = tokio::time::interval(CANCEL_CHECK_INTERVAL);
        while worker_result.is_none() || borg_result.is_none() {
            tokio::select! {
                biased;
                result = &mut worker, if worker_result.is_none() => {
                    let has_failed = result.as_ref().is_err_and(|e| !error_output::is_broken_pipe(e));
                    worker_result = Some(result);
                    if has_failed {
                        break;
                    }
                }
                output = &mut child, if borg_result.is_none() => {
                    session.end();
                    let succeeded = output.as_ref().is_ok_and(|output| output.status == 0);
                    borg_result = Some(output);
                    if !succeeded {
                        break;
                    }
                }
                _ = tick.tick() => if session.is_cancelled() {
                    break;
                }
            }
        }
        session.end();
        if worker_result.is_none() {
            // It hears of the end by its pipes. A source that hangs is left behind.
            worker_result = tokio::time::timeout(WORKER_EXIT_TIMEOUT, &mut worker).await.ok();
        }
        combine_results(&verb, &self.url, worker_result, borg_result)
    }
}

/// The first cause: our side's own error, then what Borg says, then that the two lost each other.
fn combine_results<T>(
    verb: &str,
    url: &str,
    worker_result: Option<Result<T>>,
    borg_result: Option<Result<ToolOutput>>,
) -> Result<(T, ToolOutput)> {
    match worker_result {
        Some(Err(e)) if !error_output::is_broken_pipe(&e) => return Err(e),
        _ => {}
    }
    match (worker_result, borg_result) {
        (_, Some(Err(e))) => Err(e),
        (Some(worker_result), Some(Ok(output))) => {
            error_output::check_exit(verb, url, &output)?;
            Ok((worker_result?, output))
        }
        (None, Some(Ok(output))) => {
            error_output::check_exit(verb, url, &output).and(Err(cancelled()))
        }
        (_, None) => Err(cancelled()),
    }
}
