//! Copies that start from reflinks of a running node, without reading its tables.
//!
//! Each file is cloned twice. The copy runs on one set. Nobody writes to the other, so its
//! verification does not depend on what the copy or its source have done since.

mod chunks;
mod stage;
mod verify;

use crate::agent::Agent;
use mainstay_drivers::clones::LiveClones;
use mainstay_model::{Error, ErrorCode, Result};

impl Agent {
    fn live_clones(&self, engine: &str) -> Result<&dyn LiveClones> {
        self.backups(engine)?.live_clones().ok_or_else(|| {
            let message = format!("a running node of {engine} cannot be cloned; copy a backup");
            Error::conflict(ErrorCode::NotSupported, message)
        })
    }
}
