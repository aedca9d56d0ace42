//! Runs the thread that renews leases. The thread does nothing else, and has a higher priority than
//! other work if the agent may raise it.
//!
//! The file also has the loop that keeps a minimum share of the processors for the whole agent, and
//! the function that passes on the panic of a failover task.

use mainstay_drivers::priority::{LEASE_NICE, MinimumShare};
use tokio::{
    runtime::{Builder, Handle, Runtime},
    task::JoinError,
};

const SHARE_INTERVAL: std::time::Duration = std::time::Duration::from_millis(500);

/// A runtime with one thread. Its tasks end when it is dropped.
pub(crate) struct LeaseThread(Option<Runtime>);

impl LeaseThread {
    /// Starts the thread. If that fails, the caller's runtime is used in its place.
    pub fn start() -> LeaseThread {
        let raise_priority = || _ = rustix::process::setpriority_process(None, LEASE_NICE);
        let built = Builder::new_multi_thread()
            .worker_threads(1)
            .thread_name("renewals")
            .on_thread_start(raise_priority)
            .enable_all()
            .build();
        LeaseThread(
            built
                .inspect_err(|e| {
                    tracing::warn!(
                        "leases are renewed beside other work, as no thread could be started: {e}"
                    )
                })
                .ok(),
        )
    }

    pub fn handle(&self) -> Handle {
        self.0.as_ref().map_or_else(Handle::current, |runtime| runtime.handle().clone())
    }
}

impl Drop for LeaseThread {
    fn drop(&mut self) {
        self.0.take().into_iter().for_each(Runtime::shutdown_background);
    }
}

/// Keeps the rest of the agent responsive on a busy host. Never returns.
pub(crate) async fn keep_minimum_share() {
    let mut share = MinimumShare::default();
    loop {
        share.adapt();
        tokio::time::sleep(SHARE_INTERVAL).await;
    }
}

/// Resumes the panic of a task, as a node without its state machine must not go unnoticed.
pub(crate) fn resume_panic(ended: Result<(), JoinError>) {
    if let Err(Ok(panic)) = ended.map_err(JoinError::try_into_panic) {
        std::panic::resume_unwind(panic);
    }
}
