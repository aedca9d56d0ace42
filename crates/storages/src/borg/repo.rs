//! Runs Borg on one encrypted repository, and holds the state that the repository's users share.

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

/// The state that all users of one repository in this process share.
#[derive(Default)]
pub struct BorgRepoState {
    /// Keeps this process's runs from waiting for each other on Borg's own lock, which is for other
    /// processes.
    pub run_lock: Arc<RwLock<()>>,
    /// The passphrases that have opened the repository, by `handle_key`: a hash of the key and of
    /// the storage's credentials with which it was opened.
    pub passphrases: Mutex<HashMap<[u8; 32], CachedPassphrase>>,
    /// Whether the server is append-only, once that was tested.
    pub append_only: OnceCell<bool>,
    /// Whether the disk was found full since the last successful write.
    pub is_full: AtomicBool,
    /// The state of the repository with the WAL archive, which uses `wal_state` in place of
    /// `run_lock`.
    pub wal: OnceLock<Arc<BorgRepoState>>,
    /// Used only in the state of the WAL archive's repository.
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
    /// Returns the passphrase that was cached for `handle`. After a change of credentials there is
    /// none, and the repository must be opened again. While the repository is in use, an entry for
    /// the same `key` is taken instead, so that WAL uploads do not wait for a backup to end.
    pub fn passphrase(&self, handle: &[u8; 32], key: &Secret) -> Option<Secret> {
        let cached = self.passphrases.lock();
        let by_key = || {
            cached.values().find(|cached| cached.key == *key && self.run_lock.try_write().is_err())
        };
        cached.get(handle).or_else(by_key).map(|cached| cached.passphrase.clone())
    }
}

/// The state of the WAL archive's repository. Its mutex must be held to run Borg there.
#[derive(Default)]
pub struct WalState {
    /// The names of all archives, oldest first. `None` if they are unknown, as after a failed
    /// change.
    pub names: Option<Vec<String>>,
    /// The number of archives deleted since the last compaction.
    pub deletions: usize,
    /// Whether the alternative chunk size is in use, to avoid a damaged chunk.
    pub uses_alternative_chunking: bool,
    /// Whether it was logged that the server does not allow this repository.
    pub is_refused: bool,
}

/// One encrypted Borg repository.
#[derive(Clone)]
pub struct Repo {
    pub borg: Arc<Borg>,
    pub pool: Pool,
    pub state: Arc<BorgRepoState>,
    pub address: Arc<Address>,
    pub cluster: ClusterId,
    /// The repository's URL or path, as Borg takes it.
    pub url: String,
    pub passphrase: Secret,
    /// The private SSH key, for a remote repository.
    pub login: Option<Secret>,
    pub chunking: Chunking,
    pub limiter: Arc<RateLimiter>,
    /// How many runs share the bandwidth.
    pub parallel_runs: u32,
    /// Whether this is the repository of the WAL archive.
    pub is_wal: bool,
}

impl Repo {
    pub fn archive_url(&self, name: &str) -> String {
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

    /// Prepares a run with the passphrase. A read bypasses Borg's lock if the disk is full, if the
    /// storage is opened read-only, or if a replaced Mainstay may have left the lock.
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

    /// Runs Borg, and fails unless it succeeds. Retries while another process has the lock, and
    /// retries a read without a lock if the disk is full. The first of `options` is Borg's command.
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
                // Setting `is_full` makes the next attempt bypass the lock. This happens only once.
                Err(e)
                    if e.kind == ErrorKind::NoSpace
                        && is_read_only_verb(options[0])
                        && !self.state.is_full.swap(true, Ordering::Relaxed) => {}
                result => {
                    let has_written = result.is_ok() && !is_read_only_verb(options[0]);
                    if has_written {
                        self.state.is_full.store(false, Ordering::Relaxed);
                    }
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
        let outcome = error_output::require_success(options[0], &self.url, &output);
        // Writers hold `BorgRepoState::run_lock`, so no other run of this process has Borg's lock.
        self.without_passphrase().clear_old_lock(options[0], &outcome).await?;
        outcome.map(|()| output)
    }

    /// Runs Borg while `work` exchanges data with it on another thread, through pipes in `run_dir`.
    /// Both must succeed. If either fails, the other is stopped.
    pub async fn run_with_pipes<T: Send + 'static>(
        &self,
        run_dir: &Arc<RunDirectory>,
        args: Vec<String>,
        (lane, is_cancelled): (PoolLane, CancelCheck),
        work: impl FnOnce(&PipeSession) -> Result<T> + Send + 'static,
    ) -> Result<(T, ToolOutput)> {
        let verb = args[0].clone();
        // This write cannot be retried, as its source can be read only once. So a run that does
        // nothing but take the lock first clears one that a replaced Mainstay may have left.
        if !is_read_only_verb(&verb)
            && self.borg.takeovers.may_have_old_lock(&self.address, &self.url)
        {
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
        // Connect before the worker takes its slot in the pool, which a run with a connection may
        // need.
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
        // Wait until both have ended, one has failed, or the run is cancelled. After a broken pipe,
        // Borg is still awaited, as its output has the cause.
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
            // The worker notices the end through its pipes. A worker whose source hangs is
            // abandoned.
            worker_result = tokio::time::timeout(WORKER_EXIT_TIMEOUT, &mut worker).await.ok();
        }
        combine_results(&verb, &self.url, worker_result, borg_result)
    }
}

/// Returns the root cause of a failure: first the worker's own error, then Borg's, and last a
/// broken pipe. A result is `None` if that side had not ended when the run was stopped.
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
            error_output::require_success(verb, url, &output)?;
            Ok((worker_result?, output))
        }
        (None, Some(Ok(output))) => {
            error_output::require_success(verb, url, &output).and(Err(cancelled()))
        }
        (_, None) => Err(cancelled()),
    }
}
