//! Tracks the time since the control plane last called this agent.

use parking_lot::Mutex;

#[derive(Default)]
pub(crate) struct Calls(Mutex<LastContact>);

#[derive(Default, Clone, Copy)]
pub(crate) struct LastContact {
    /// Counted one by one, so that a pause of this machine adds nothing.
    pub silent_seconds: u32,
    /// Whether the control plane has called since the agent started.
    pub was_called: bool,
    /// Whether a notification channel has accepted the alert about this silence.
    pub is_reported: bool,
}

impl Calls {
    pub fn note(&self) {
        *self.0.lock() = LastContact { silent_seconds: 0, was_called: true, is_reported: false };
    }

    pub fn note_reported(&self) {
        self.0.lock().is_reported = true;
    }

    pub fn heard(&self) -> LastContact {
        *self.0.lock()
    }

    /// Call it once a second.
    pub fn tick(&self) -> LastContact {
        let mut heard = self.0.lock();
        heard.silent_seconds = heard.silent_seconds.saturating_add(1);
        *heard
    }
}
