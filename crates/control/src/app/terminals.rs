//! The open terminals, with limits for each user and each node.

use mainstay_model::{Error, ErrorCode, Kind, NodeId, Result, node::Node};
use parking_lot::Mutex;
use std::{collections::HashMap, sync::Arc};
use tokio_util::task::TaskTracker;

/// User and node of each terminal, by its ID.
type All = HashMap<String, (String, NodeId)>;

/// Limits for one user or token, for one node, and in total.
pub const MOST_OF_ONE: usize = 5;
pub const MOST_OF_NODE: usize = 10;
pub const MOST: usize = 100;

#[derive(Default)]
pub struct Terminals {
    all: Arc<Mutex<All>>,
    /// Tracks the connections, so that a server that stops can tell the clients why.
    pub held: TaskTracker,
}

/// An entry in the list of open terminals. Dropping it removes the entry.
pub(crate) struct Seat {
    all: Arc<Mutex<All>>,
    pub(crate) id: String,
}

impl Drop for Seat {
    fn drop(&mut self) {
        self.all.lock().remove(&self.id);
    }
}

impl Terminals {
    /// Registers a terminal of the user or token `who` on the node. An error if a limit is reached.
    pub(crate) fn take(&self, who: &str, node: &Node) -> Result<Seat> {
        let mut all = self.all.lock();
        let of_one = all.values().filter(|(w, _)| w == who).count();
        let of_node = all.values().filter(|(_, n)| n == &node.id).count();
        let why = match () {
            () if of_one >= MOST_OF_ONE => {
                format!("you have {of_one} terminals open, the maximum per user; close one first")
            }
            () if of_node >= MOST_OF_NODE => {
                format!(
                    "{of_node} terminals are open on {}, the maximum per node; close one first",
                    node.name
                )
            }
            () if all.len() >= MOST => {
                format!("{MOST} terminals are open, the maximum; close one first")
            }
            () => {
                let id = format!("{:032x}", rand::random::<u128>());
                all.insert(id.clone(), (who.into(), node.id.clone()));
                return Ok(Seat { all: self.all.clone(), id });
            }
        };
        Err(Error::new(Kind::TooMany, ErrorCode::TooManyTerminals, why).with_retry_after(30))
    }

    /// The number of open terminals.
    pub fn open(&self) -> usize {
        self.all.lock().len()
    }
}
