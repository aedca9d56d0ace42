//! The threads that forward bytes, one for each processor. A connection stays on its thread, which
//! polls its sockets itself. In a work-stealing runtime, one thread polls all sockets and wakes
//! another for most messages, which costs more than the copy.

use std::{io, sync::Arc, thread};
use tokio::{
    net::TcpStream,
    runtime::{Builder, Handle},
};
use tokio_util::sync::CancellationToken;

const MAX_THREADS: usize = 16;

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
            thread::Builder::new()
                .name("connections".into())
                .spawn(move || runtime.block_on(stop.cancelled()))?;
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

impl Drop for Threads {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}
