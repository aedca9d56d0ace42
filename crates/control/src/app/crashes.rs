//! The last crash and the last kill of each node that was recorded.

use mainstay_model::{NodeId, Time, node::Crash};
use std::{
    collections::HashMap,
    sync::{Mutex, PoisonError},
};

#[derive(Default)]
pub struct Crashes(Mutex<HashMap<(NodeId, &'static str), Time>>);

impl Crashes {
    pub(crate) fn is_told(&self, node: &NodeId, action: &'static str, crash: &Crash) -> bool {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).get(&(node.clone(), action)) == Some(&crash.at)
    }

    pub(crate) fn told(&self, node: &NodeId, action: &'static str, crash: &Crash) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).insert((node.clone(), action), crash.at);
    }
}
