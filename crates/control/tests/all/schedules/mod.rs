//! Tests of schedules: the planner alone, and the scheduler task with a real store and journal on a
//! manual clock.

mod auto_restore_tests;
mod groups;
mod lifecycle;
mod plan;
mod task;
mod watchdog;
mod world;
mod year;
