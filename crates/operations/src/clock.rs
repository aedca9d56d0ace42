//! The clock for leases and generations. It is a trait so that tests can set the time.

use mainstay_model::Time;

/// The source of the current time. It is a trait so that tests can set the time.
pub trait Clock: Send + Sync + 'static {
    fn now(&self) -> Time;
}

/// The operating system's wall clock.
pub struct SystemClock;

impl Clock for SystemClock {
    fn now(&self) -> Time {
        jiff::Timestamp::now().into()
    }
}
