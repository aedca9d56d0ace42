//! Keeps busy databases from starving the processes that decide whether they are alive.
//!
//! Outside a cgroup for the processor, Linux gives each session (an *autogroup*) an equal share, and
//! a nice value counts only within one. Each backend of PostgreSQL is a session of its own. Raising
//! either priority needs root; without it, these functions do nothing.

use rustix::process::{Pid, setpriority_pgrp};
use std::{fs, thread::available_parallelism};

/// The nice value of the threads that a lease depends on.
pub const LEASE_NICE: i32 = -10;
/// The nice value of their sessions, which then weigh as much as 28 others.
const LEASE_SESSION_NICE: i32 = -15;
/// Up to this many runnable threads for each processor, the own session has the usual priority.
const USUAL_LOAD: f64 = 4.0;
/// Each step of a nice value changes the weight by this factor.
const NICE_STEP: f64 = 1.25;

/// Raises the priority of the session that this process leads, and of its threads.
pub fn favour_session(leader: Pid) {
    let _ = setpriority_pgrp(Some(leader), LEASE_NICE);
    let path = format!("/proc/{}/autogroup", leader.as_raw_nonzero());
    let _ = fs::write(path, LEASE_SESSION_NICE.to_string());
}

/// Keeps about a fifth of a processor for this process, however many others want it. A fixed high
/// priority would let its backups take the processors from the databases.
#[derive(Default)]
pub struct MinimumShare {
    nice: i32,
}

impl MinimumShare {
    /// Adapts the priority to the current load. Call it about twice a second.
    pub fn adapt(&mut self) {
        let Some(runnable) = runnable_threads() else { return };
        let processors = available_parallelism().map_or(1, usize::from);
        // The priority returns slowly, as the number of runnable threads varies much.
        self.set(nice_for(runnable / processors as f64).min(self.nice + 1));
    }

    fn set(&mut self, nice: i32) {
        if nice != self.nice && fs::write("/proc/self/autogroup", nice.to_string()).is_ok() {
            self.nice = nice;
        }
    }
}

impl Drop for MinimumShare {
    /// Resets the priority, because the session may be that of a terminal, which outlives this
    /// process.
    fn drop(&mut self) {
        self.set(0);
    }
}

fn runnable_threads() -> Option<f64> {
    let text = fs::read_to_string("/proc/loadavg").ok()?;
    text.split_whitespace().nth(3)?.split('/').next()?.parse().ok()
}

fn nice_for(load_per_processor: f64) -> i32 {
    -(load_per_processor / USUAL_LOAD).log(NICE_STEP).clamp(0.0, 20.0).round() as i32
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_priority_follows_the_load() {
        assert_eq!([0.0, 4.0, 8.0, 100.0, 1e6].map(nice_for), [0, 0, -3, -14, -20]);
    }
}
