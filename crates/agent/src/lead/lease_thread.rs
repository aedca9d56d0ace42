//! The thread that renews leases. It does nothing else, and comes before other work where the agent
//! may raise its priority.

use tokio::{
    runtime::{Builder, Handle, Runtime},
    task::JoinError,
};

/// The nice value of that thread, and of this host's member of etcd.
pub(crate) const PRIORITY: i32 = -10;

/// Its tasks end when it is dropped.
pub(crate) struct LeaseThread(Option<Runtime>);

impl LeaseThread {
    /// Where no thread can be started, the caller's runtime serves.
    pub fn start() -> LeaseThread {
        let raise = || _ = rustix::process::setpriority_process(None, PRIORITY);
        let built = Builder::new_multi_thread()
            .worker_threads(1)
            .thread_name("renewals")
            .on_thread_start(raise)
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

/// A node without its state machine must not go unnoticed.
pub(crate) fn pass_on_panic(ended: Result<(), JoinError>) {
    if let Err(Ok(panic)) = ended.map_err(JoinError::try_into_panic) {
        std::panic::resume_unwind(panic);
    }
}
