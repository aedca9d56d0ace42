//! Tracks the time since the control plane last called this agent.

use parking_lot::Mutex;

#[derive(Default)]
pub(crate) struct ContactTracker(Mutex<LastContact>);

#[derive(Default, Clone, Copy)]
pub(crate) struct LastContact {
    /// The seconds since the last call. They are counted by ticks, so that a pause of this machine
    /// adds nothing.
    pub silent_seconds: u32,
    /// Whether the control plane has called since the agent started.
    pub was_called: bool,
    /// Whether a notification channel has accepted the alert about this silence.
    pub is_reported: bool,
}

impl ContactTracker {
    pub fn record_call(&self) {
        *self.0.lock() = LastContact { silent_seconds: 0, was_called: true, is_reported: false };
    }

    pub fn record_alert_sent(&self) {
        self.0.lock().is_reported = true;
    }

    pub fn get(&self) -> LastContact {
        *self.0.lock()
    }

    /// Counts one more second without a call. Call it once a second.
    pub fn tick(&self) -> LastContact {
        let mut contact = self.0.lock();
        contact.silent_seconds = contact.silent_seconds.saturating_add(1);
        *contact
    }
}
