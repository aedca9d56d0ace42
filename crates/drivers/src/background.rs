//! Work that nobody waits for. It leaves one processor to the databases, and shares the others with them as an equal. With a higher nice
//! value, a backup of a busy machine takes many times as long, just when it matters most.

use std::sync::atomic::{AtomicBool, Ordering};

static LOW_PRIORITY: AtomicBool = AtomicBool::new(true);

/// Backups and restore tests that this process starts from now on use all processors.
pub fn use_normal_priority() {
    LOW_PRIORITY.store(false, Ordering::Relaxed);
}

/// The calling thread, and every thread and process it starts from now on, leaves one processor to the others where there
/// are several. It is for threads that do nothing else. Where the system refuses, work goes on as it is.
pub fn leave_a_processor() {
    if !LOW_PRIORITY.load(Ordering::Relaxed) {
        return;
    }
    if let Ok(mut allowed) = rustix::thread::sched_getaffinity(None)
        && allowed.count() > 1
        && let Some(first) = (0..rustix::thread::CpuSet::MAX_CPU).find(|n| allowed.is_set(*n))
    {
        allowed.unset(first);
        let _ = rustix::thread::sched_setaffinity(None, &allowed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn now() -> (i32, u32) {
        (rustix::process::getpriority_process(None).unwrap(), rustix::thread::sched_getaffinity(None).unwrap().count())
    }

    #[test]
    fn a_thread_and_what_it_starts_leave_a_processor_and_nobody_else() {
        let before = now();
        let of_a_child = std::thread::spawn(|| {
            leave_a_processor();
            std::thread::spawn(now).join().unwrap()
        });
        assert_eq!(of_a_child.join().unwrap(), (before.0, before.1.saturating_sub(1).max(1)));
        assert_eq!(now(), before);
    }
}
