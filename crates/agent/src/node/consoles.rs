//! Tracks the open terminals of this host. A terminal is one long call that ends when the client
//! closes it. Input lines and interrupts arrive in separate calls, which name the terminal by an ID
//! that only its client knows.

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
const MAX_TERMINALS: usize = 200;
/// How long opening a terminal may take.
pub(crate) const OPEN_TIMEOUT: Duration = Duration::from_secs(15);
/// How many input lines may wait while a statement runs.
pub(crate) const MAX_WAITING_LINES: usize = 64;

#[derive(Default)]
pub(crate) struct Consoles(Mutex<HashMap<String, OpenTerminal>>);

/// The handles through which other calls reach an open terminal.
#[derive(Clone)]
pub(crate) struct OpenTerminal {
    pub(crate) node: NodeId,
    pub(crate) lines: mpsc::Sender<String>,
    pub(crate) interrupts: Arc<Interrupts>,
    pub(crate) interrupter: Arc<dyn Interrupter>,
}

/// The user's interrupts. Each also skips the remaining statements of the current line.
#[derive(Default)]
pub(crate) struct Interrupts {
    pub(crate) count: AtomicU64,
    pub(crate) arrived: Notify,
}

impl Consoles {
    fn terminals(&self) -> MutexGuard<'_, HashMap<String, OpenTerminal>> {
        self.0.lock()
    }

    pub(crate) fn get(&self, id: &str) -> Result<OpenTerminal> {
        let closed =
            || Error::new(ErrorKind::NotFound, ErrorCode::ConsoleEnded, "the terminal was closed");
        self.terminals().get(id).cloned().ok_or_else(closed)
    }

    pub(crate) fn insert(&self, id: &str, terminal: OpenTerminal) -> Result<TerminalGuard<'_>> {
        let mut terminals = self.terminals();
        if terminals.len() >= MAX_TERMINALS {
            return Err(Error::new(
                ErrorKind::TooMany,
                ErrorCode::TooManyTerminals,
                format!(
                    "{MAX_TERMINALS} terminals are open on this host, the maximum; close one first"
                ),
            ));
        }
        if terminals.contains_key(id) {
            return Err(Error::conflict(
                ErrorCode::ConsoleExists,
                "a terminal with this id is already open",
            ));
        }
        terminals.insert(id.into(), terminal);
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
        self.consoles.terminals().remove(&self.id);
    }
}
