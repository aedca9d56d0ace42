//! Applies the hidden flags that only tests use.

use mainstay_cli::args::testing::{Priority, TestFlags};
use mainstay_control::tasks;

/// Applies the flags that hold for the whole process.
pub fn apply_to_process(flags: &TestFlags) {
    if let Some(interval) = flags.query_interval {
        mainstay_agent::set_query_interval(interval);
    }
    if flags.backup_priority == Priority::Normal {
        mainstay_drivers::background::use_normal_priority();
    }
}

pub fn task_overrides(flags: TestFlags) -> tasks::Overrides {
    tasks::Overrides {
        disabled: flags.disable_task.into_iter().collect(),
        periods: flags.task_period.into_iter().collect(),
    }
}
