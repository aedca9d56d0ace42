//! CPU scheduling of background work. It leaves one CPU to the databases, and shares the others
//! with them at equal priority. With a higher nice value, a backup of a busy machine takes many
//! times as long, just when it matters most.

use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};
use std::sync::atomic::{AtomicBool, Ordering};
use thread_priority::{
    NormalThreadSchedulePolicy, ThreadPriority, ThreadSchedulePolicy,
    set_thread_priority_and_policy, thread_native_id,
};

/// Whether [`exclude_one_cpu`] has any effect.
static LOW_PRIORITY: AtomicBool = AtomicBool::new(true);

/// Lets later backups and restore tests of this process use all CPUs. By default they leave one to
/// the databases.
pub fn use_normal_priority() {
    LOW_PRIORITY.store(false, Ordering::Relaxed);
}

/// Removes one CPU, if there are several, from the affinity of the calling thread and of all
/// threads and processes that it starts later. Call it only on threads that do nothing but
/// background work. Failures are ignored.
pub fn exclude_one_cpu() {
    if !LOW_PRIORITY.load(Ordering::Relaxed) {
        return;
    }
    if let Ok(mut allowed) = sched_getaffinity(None)
        && allowed.count() > 1
        && let Some(first) = (0..CpuSet::MAX_CPU).find(|n| allowed.is_set(*n))
    {
        allowed.unset(first);
        let _ = sched_setaffinity(None, &allowed);
    }
}

/// The CPU that [`exclude_one_cpu`] keeps free of background work.
pub struct SpareCpu(CpuSet);

impl SpareCpu {
    /// Finds the CPU that `exclude_one_cpu` took from the calling thread. `None` if the thread may
    /// use all CPUs of its process.
    pub fn find() -> Option<SpareCpu> {
        let mine = sched_getaffinity(None).ok()?;
        let mut spare = sched_getaffinity(Some(rustix::process::getpid())).ok()?;
        (0..CpuSet::MAX_CPU).filter(|n| mine.is_set(*n)).for_each(|n| spare.unset(n));
        (spare.count() > 0).then_some(SpareCpu(spare))
    }

    /// Moves the calling thread to this CPU with idle priority (`SCHED_IDLE`). On a busy machine
    /// the thread stalls for seconds, so no other thread may wait for it. Returns `false` if the
    /// system refuses.
    pub fn use_while_idle(&self) -> bool {
        let idle = ThreadSchedulePolicy::Normal(NormalThreadSchedulePolicy::Idle);
        set_thread_priority_and_policy(thread_native_id(), ThreadPriority::Min, idle).is_ok()
            && sched_setaffinity(None, &self.0).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn now() -> (i32, u32) {
        (
            rustix::process::getpriority_process(None).unwrap(),
            rustix::thread::sched_getaffinity(None).unwrap().count(),
        )
    }

    #[test]
    fn a_thread_and_what_it_starts_leave_a_processor_and_nobody_else() {
        let before = now();
        let of_a_child = std::thread::spawn(|| {
            exclude_one_cpu();
            std::thread::spawn(now).join().unwrap()
        });
        assert_eq!(of_a_child.join().unwrap(), (before.0, before.1.saturating_sub(1).max(1)));
        assert_eq!(now(), before);
    }

    #[test]
    fn the_processor_that_was_left_is_used_only_while_it_is_idle() {
        const SCHED_IDLE: &str = "5";
        assert!(SpareCpu::find().is_none());
        let on_spare = std::thread::spawn(|| {
            exclude_one_cpu();
            assert!(SpareCpu::find()?.use_while_idle());
            let stat = std::fs::read_to_string("/proc/thread-self/stat").unwrap();
            let policy = stat.rsplit_once(") ").unwrap().1.split(' ').nth(38).unwrap();
            Some((policy == SCHED_IDLE, now().1))
        });
        assert_eq!(on_spare.join().unwrap(), (now().1 > 1).then_some((true, 1)));
    }
}
