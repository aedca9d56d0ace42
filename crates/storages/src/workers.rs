//! Threads that apply one function to many inputs. Results come in the order of the inputs, and
//! only a few inputs are in progress at a time.
//!
//! Backups leave one CPU to the databases: the spare processor. One extra thread may use it while
//! it is idle.

use crossbeam_channel::{Receiver, RecvTimeoutError, Sender, bounded, unbounded};
use mainstay_drivers::background::SpareCpu;
use mainstay_model::{Error, Result};
use std::{
    collections::VecDeque,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering},
    },
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

const MAX_PROCESSORS: usize = 8;
/// A result from the spare processor that is this late is computed again.
const SPARE_TIMEOUT: Duration = Duration::from_millis(50);
/// If a job on the spare processor takes this long, that processor is busy. A thread that is
/// stalled there may hold a lock of the allocator, which all threads need, so it then pauses for
/// [`SPARE_PAUSE`].
const SPARE_BUSY_THRESHOLD: Duration = Duration::from_millis(200);
const SPARE_PAUSE: Duration = Duration::from_secs(20);

/// Returns the number of threads to use for CPU-bound work.
pub fn processors() -> usize {
    thread::available_parallelism().map_or(1, |count| count.get().min(MAX_PROCESSORS))
}

type Work<I, O> = Arc<dyn Fn(&I) -> Result<O> + Send + Sync>;

/// Where a thread runs.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Processor {
    Regular,
    Spare,
}

struct Job<I, O> {
    /// The input, which is dropped if the result is no longer wanted.
    input: Weak<I>,
    reply: Sender<Result<O>>,
    is_on_spare: Arc<AtomicBool>,
}

struct PendingJob<I, O> {
    input: Arc<I>,
    reply: Receiver<Result<O>>,
    is_on_spare: Arc<AtomicBool>,
}

pub struct Workers<I, O> {
    work: Work<I, O>,
    job_sender: Sender<Job<I, O>>,
    job_receiver: Receiver<Job<I, O>>,
    pending: VecDeque<PendingJob<I, O>>,
    max_pending: usize,
    threads: Vec<JoinHandle<()>>,
}

impl<I: Send + Sync + 'static, O: Send + 'static> Workers<I, O> {
    /// Starts the threads. At most `max_pending` inputs are in progress at a time.
    pub fn new(
        threads: usize,
        max_pending: usize,
        work: impl Fn(&I) -> Result<O> + Send + Sync + 'static,
    ) -> Result<Self> {
        let (job_sender, job_receiver) = unbounded();
        let mut workers = Workers {
            work: Arc::new(work),
            job_sender,
            job_receiver,
            pending: VecDeque::new(),
            max_pending,
            threads: vec![],
        };
        for _ in 0..threads {
            let jobs = workers.job_receiver.clone();
            let work = workers.work.clone();
            workers.threads.push(
                thread::Builder::new().spawn(move || run_jobs(&jobs, &work, Processor::Regular))?,
            );
        }
        Ok(workers)
    }

    /// Adds a thread that runs while the processor left to the databases is idle. The work must
    /// have no side effects, as it may be done twice.
    pub fn with_spare_processor(self) -> Result<Self> {
        if let Some(spare) = SpareCpu::find() {
            let jobs = self.job_receiver.clone();
            let work = self.work.clone();
            // The thread is never joined, because it may be stalled for a long time.
            thread::Builder::new().name("backup spare".into()).spawn(move || {
                spare.use_while_idle().then(|| run_jobs(&jobs, &work, Processor::Spare))
            })?;
        }
        Ok(self)
    }

    /// Queues an input. If the queue is full, it first waits for the oldest input, and returns
    /// that with its result.
    pub fn push(&mut self, input: I) -> Result<Option<(Arc<I>, O)>> {
        let oldest = if self.pending.len() >= self.max_pending { self.pop()? } else { None };
        let input = Arc::new(input);
        let (sender, reply) = bounded(1);
        let is_on_spare = Arc::<AtomicBool>::default();
        let job =
            Job { input: Arc::downgrade(&input), reply: sender, is_on_spare: is_on_spare.clone() };
        self.job_sender.send(job).map_err(|_| ended_early_error())?;
        self.pending.push_back(PendingJob { input, reply, is_on_spare });
        Ok(oldest)
    }

    /// Waits for the oldest input, and returns it with its result. Returns `None` if no input is in
    /// progress.
    pub fn pop(&mut self) -> Result<Option<(Arc<I>, O)>> {
        let Some(PendingJob { input, reply, is_on_spare }) = self.pending.pop_front() else {
            return Ok(None);
        };
        // Wait while any thread runs. If the job is late on the spare processor, do it here
        // instead.
        let result = loop {
            match reply.recv_timeout(SPARE_TIMEOUT) {
                Ok(result) => break result,
                Err(RecvTimeoutError::Timeout) if is_on_spare.load(Ordering::Relaxed) => {
                    break (self.work)(&input);
                }
                Err(RecvTimeoutError::Timeout)
                    if !self.threads.iter().all(JoinHandle::is_finished) => {}
                Err(_) => break Err(ended_early_error()),
            }
        };
        Ok(Some((input, result?)))
    }

    /// Passes the result of each input to `consume`, and stops at the first error.
    pub fn for_each(
        mut self,
        inputs: impl IntoIterator<Item = I>,
        mut consume: impl FnMut(O) -> Result<()>,
    ) -> Result<()> {
        for input in inputs {
            self.push(input)?.map_or(Ok(()), |(_, result)| consume(result))?;
        }
        while let Some((_, result)) = self.pop()? {
            consume(result)?;
        }
        Ok(())
    }
}

/// Runs jobs until the queue is closed.
fn run_jobs<I, O>(jobs: &Receiver<Job<I, O>>, work: &Work<I, O>, processor: Processor) {
    let is_spare = processor == Processor::Spare;
    for job in jobs {
        job.is_on_spare.store(is_spare, Ordering::Relaxed);
        let start = Instant::now();
        // The input is released before the reply, so that its owner can reuse its buffers.
        if let Some(result) = job.input.upgrade().map(|input| work(&input)) {
            let _ = job.reply.send(result);
        }
        if is_spare && start.elapsed() > SPARE_BUSY_THRESHOLD {
            thread::sleep(SPARE_PAUSE);
        }
    }
}

fn ended_early_error() -> Error {
    Error::internal("a storage thread ended early")
}

impl<I, O> Drop for Workers<I, O> {
    /// Waits for the jobs that have started, and discards the others.
    fn drop(&mut self) {
        self.pending.clear();
        // Replacing the channel closes the old one, which ends the threads.
        (self.job_sender, self.job_receiver) = unbounded();
        self.threads.drain(..).for_each(|thread| drop(thread.join()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::AtomicUsize;

    #[test]
    fn results_come_in_order_up_to_the_first_error() {
        let started = Arc::new(AtomicUsize::new(0));
        let counted = started.clone();
        let workers = Workers::new(3, 4, move |n: &u64| {
            counted.fetch_add(1, Ordering::Relaxed);
            thread::sleep(Duration::from_millis(3 - n % 3));
            if *n == 20 { Err(Error::internal("twenty")) } else { Ok(*n) }
        });
        let mut seen = vec![];
        let result = workers.unwrap().for_each(0..1000, |n| {
            seen.push(n);
            Ok(())
        });
        assert!(result.is_err());
        assert_eq!(seen, (0..20).collect::<Vec<_>>());
        assert!(started.load(Ordering::Relaxed) <= 24, "no more than the window is begun");
    }

    #[test]
    fn a_panic_is_an_error() {
        let mut workers =
            Workers::new(1, 2, |_: &u8| -> Result<()> { panic!("on purpose") }).unwrap();
        for n in 0..2 {
            workers.push(n).unwrap();
        }
        assert!(workers.pop().is_err());
        assert!(workers.pop().is_err());
    }

    #[test]
    fn a_spare_thread_that_stands_still_is_not_waited_for() {
        let (release, released) = bounded::<()>(0);
        let (report, reports) = unbounded();
        let mut workers = Workers::new(1, 4, move |n: &u32| {
            if thread::current().name() == Some("spare") {
                report.send(()).unwrap();
                let _ = released.recv();
            }
            Ok(n + 1)
        })
        .unwrap();
        let jobs = workers.job_receiver.clone();
        let work = workers.work.clone();
        thread::Builder::new()
            .name("spare".into())
            .spawn(move || run_jobs(&jobs, &work, Processor::Spare))
            .unwrap();
        let mut n = 0;
        while reports.is_empty() {
            workers.push(n).unwrap();
            assert_eq!(workers.pop().unwrap().unwrap().1, n + 1);
            n += 1;
        }
        drop((workers, release));
    }
}
