//! The open terminals of this host. A terminal is one long call that ends when the client closes
//! it. Input lines and interrupts arrive in calls of their own and name the terminal by an id that
//! only the client that opened it knows.

mod output;
pub(crate) mod session;
#[cfg(test)]
mod tests;

use mainstay_drivers::console::Interrupter;
use mainstay_model::{Error, ErrorCode, ErrorKind, NodeId, Result};
use parking_lot::{Mutex, MutexGuard};
use std::{
    collections::HashMap,
    sync::{Arc, atomic::AtomicU64},
    time::Duration,
};
use tokio::sync::{Notify, mpsc};

/// How many terminals may be open on one host. The control plane's own limit is lower.
const MOST: usize = 200;
/// How long opening a terminal may take.
pub(crate) const OPEN_WITHIN: Duration = Duration::from_secs(15);
/// How many input lines may wait while a statement runs.
pub(crate) const WAITING_LINES: usize = 64;

#[derive(Default)]
pub(crate) struct Consoles(Mutex<HashMap<String, OpenTerminal>>);

/// What other calls need to reach an open terminal.
#[derive(Clone)]
pub(crate) struct OpenTerminal {
    pub(crate) node: NodeId,
    pub(crate) lines: mpsc::Sender<String>,
    pub(crate) interrupts: Arc<Interrupts>,
    pub(crate) interrupter: Arc<dyn Interrupter>,
}

/// Interrupts by the user. Each also skips the remaining statements of the line that runs.
#[derive(Default)]
pub(crate) struct Interrupts {
    pub(crate) count: AtomicU64,
    pub(crate) came: Notify,
}

impl Consoles {
    fn all(&self) -> MutexGuard<'_, HashMap<String, OpenTerminal>> {
        self.0.lock()
    }

    pub(crate) fn get(&self, id: &str) -> Result<OpenTerminal> {
        let gone =
            || Error::new(ErrorKind::NotFound, ErrorCode::ConsoleEnded, "the terminal was closed");
        self.all().get(id).cloned().ok_or_else(gone)
    }

    pub(crate) fn insert(&self, id: &str, open: OpenTerminal) -> Result<TerminalGuard<'_>> {
        let mut all = self.all();
        if all.len() >= MOST {
            return Err(Error::new(
                ErrorKind::TooMany,
                ErrorCode::TooManyTerminals,
                format!("{MOST} terminals are open on this host, the maximum; close one first"),
            ));
        }
        if all.contains_key(id) {
            return Err(Error::conflict(
                ErrorCode::ConsoleExists,
                "a terminal with this id is already open",
            ));
        }
        all.insert(id.into(), open);
        Ok(TerminalGuard { consoles: self, id: id.into() })
    }
}

/// Removes the terminal from the list when dropped.
pub(crate) struct TerminalGuard<'a> {
    consoles: &'a Consoles,
    id: String,
}

impl Drop for TerminalGuard<'_> {
    fn drop(&mut self) {
        self.consoles.all().remove(&self.id);
    }
}
