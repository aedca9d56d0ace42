//! The threads that forward bytes, one for each processor. A connection stays on its thread, which
//! polls its sockets itself. In a work-stealing runtime, one thread polls all sockets and wakes
//! another for most messages, which costs more than the copy.

use rustix::process::{getpriority_process, setpriority_process};
use std::{io, sync::Arc, thread};
use thread_priority::{
    NormalThreadSchedulePolicy, ThreadPriority, ThreadSchedulePolicy,
    set_thread_priority_and_policy, thread_native_id,
};
use tokio::{
    net::TcpStream,
    runtime::{Builder, Handle},
};
use tokio_util::sync::CancellationToken;

const MAX_THREADS: usize = 16;
const BATCH: ThreadSchedulePolicy = ThreadSchedulePolicy::Normal(NormalThreadSchedulePolicy::Batch);

pub(crate) struct Threads {
    /// Each connection holds a clone, so the count of clones is the load.
    runtimes: Vec<Arc<Handle>>,
    /// Ends the threads with all their connections.
    pub(crate) stop: CancellationToken,
}

impl Threads {
    pub(crate) fn start() -> io::Result<Threads> {
        let mut threads = Threads { runtimes: vec![], stop: CancellationToken::new() };
        for _ in 0..thread::available_parallelism().map_or(1, |count| count.get().min(MAX_THREADS))
        {
            let runtime = Builder::new_current_thread().enable_all().build()?;
            let stop = threads.stop.clone();
            threads.runtimes.push(Arc::new(runtime.handle().clone()));
            thread::Builder::new().name("connections".into()).spawn(move || {
                stop_preempting();
                runtime.block_on(stop.cancelled())
            })?;
        }
        Ok(threads)
    }

    /// Counts the tunnels and the client sessions, including waiting ones.
    pub(crate) fn connections(&self) -> u64 {
        self.runtimes.iter().map(|runtime| Arc::strong_count(runtime) as u64 - 1).sum()
    }

    /// Runs `serve` with `stream` on the thread that has the fewest connections.
    pub(crate) fn spawn<F: Future + Send>(
        &self,
        stream: TcpStream,
        serve: impl FnOnce(TcpStream) -> F + Send + 'static,
    ) {
        let least_loaded = self.runtimes.iter().min_by_key(|runtime| Arc::strong_count(runtime));
        let Some(runtime) = least_loaded else { return };
        let Ok(stream) = stream.into_std() else { return };
        let counted = runtime.clone();
        runtime.spawn(async move {
            let _counted = counted;
            match TcpStream::from_std(stream) {
                Ok(stream) => drop(serve(stream).await),
                Err(e) => tracing::warn!("a connection cannot be served: {e}"),
            }
        });
    }
}

/// Keeps the calling thread from interrupting others when it wakes (`SCHED_BATCH`), without changing
/// its share of the processors. With the gateway's high priority, each message would interrupt the
/// database that has sent it, which costs a busy host an eighth of its queries.
fn stop_preempting() {
    let Ok(nice) = getpriority_process(None) else { return };
    // The library sets the policy, and then the nice value of the given priority. Without root, the
    // highest priority is refused, so only the policy changes and the error is expected. With root,
    // the next call restores the nice value.
    let _ = set_thread_priority_and_policy(thread_native_id(), ThreadPriority::Max, BATCH);
    let _ = setpriority_process(None, nice);
}

impl Drop for Threads {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_threads_are_batch_jobs_with_the_priority_of_the_gateway() {
        let threads = Threads::start().unwrap();
        let scheduling = async {
            (thread_priority::thread_schedule_policy().unwrap(), getpriority_process(None).unwrap())
        };
        let found = threads.runtimes[0].spawn(scheduling).await.unwrap();
        assert_eq!(found, (BATCH, getpriority_process(None).unwrap()));
    }
}
