//! The open terminals, with limits for each user and each node.

use mainstay_model::{Error, ErrorCode, ErrorKind, NodeId, Result, node::Node};
use parking_lot::Mutex;
use std::{collections::HashMap, sync::Arc};
use tokio_util::task::TaskTracker;

/// User and node of each terminal, by its ID.
type TerminalMap = HashMap<String, (String, NodeId)>;

/// The most terminals that one user or token may have open.
pub const MAX_PER_USER: usize = 5;
/// The most terminals that may be open on one node.
pub const MAX_PER_NODE: usize = 10;
/// The most terminals that may be open in total.
pub const MAX_TERMINALS: usize = 100;

/// The open terminals (interactive database consoles), counted to enforce their limits.
#[derive(Default)]
pub struct OpenTerminals {
    all: Arc<Mutex<TerminalMap>>,
    /// Tracks the tasks that serve the terminals' connections, so that a stopping server can wait
    /// until they have told their clients why they close.
    pub connections: TaskTracker,
}

/// An entry in the list of open terminals. Dropping it removes the entry.
pub(crate) struct TerminalSlot {
    all: Arc<Mutex<TerminalMap>>,
    pub(crate) id: String,
}

impl Drop for TerminalSlot {
    fn drop(&mut self) {
        self.all.lock().remove(&self.id);
    }
}

impl OpenTerminals {
    /// Registers a terminal of the user or token `user` on the node. Fails if a limit is reached.
    pub(crate) fn register(&self, user: &str, node: &Node) -> Result<TerminalSlot> {
        let mut terminals = self.all.lock();
        let user_count = terminals.values().filter(|(owner, _)| owner == user).count();
        let node_count = terminals.values().filter(|(_, n)| n == &node.id).count();
        let why = if user_count >= MAX_PER_USER {
            format!("you have {user_count} terminals open, the maximum per user; close one first")
        } else if node_count >= MAX_PER_NODE {
            format!(
                "{node_count} terminals are open on {}, the maximum per node; close one first",
                node.name
            )
        } else if terminals.len() >= MAX_TERMINALS {
            format!("{MAX_TERMINALS} terminals are open, the maximum; close one first")
        } else {
            let id = format!("{:032x}", rand::random::<u128>());
            terminals.insert(id.clone(), (user.into(), node.id.clone()));
            return Ok(TerminalSlot { all: self.all.clone(), id });
        };
        Err(Error::new(ErrorKind::TooMany, ErrorCode::TooManyTerminals, why).with_retry_after(30))
    }

    /// The number of open terminals.
    pub fn count(&self) -> usize {
        self.all.lock().len()
    }
}
