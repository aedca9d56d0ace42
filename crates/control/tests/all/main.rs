//! Tests of the control plane with a real store and journal.

mod loops;
mod notices;
mod schedules;
mod year;
