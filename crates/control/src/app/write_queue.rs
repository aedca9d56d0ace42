//! The storage write queue: which operations are writing to each storage, and which are waiting.
//!
//! Each operation has a *ticket* for its storages. The ticket is *admitted* once the operation may
//! write.

use crate::plan::storages::{
    location,
    write_queue::{self, QueueOrder, QueueTicket},
};
use mainstay_drivers::storage::StorageLocation;
use mainstay_model::StorageId;
use mainstay_store::storages::StorageRow;
use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeMap, HashMap};
use tokio::sync::Notify;

/// The queue that limits how many operations write to each backup storage at once.
#[derive(Default)]
pub struct WriteQueue {
    state: Mutex<WriteQueueState>,
    /// Notified when an operation leaves the queue or a limit changes.
    pub(crate) changed: Notify,
}

/// The tickets and limits of the queue. Tickets are ordered by `QueueOrder`, which puts operations
/// that users requested before automatic ones.
#[derive(Default)]
pub(crate) struct WriteQueueState {
    /// Each ticket with the number of operations that share it. The members of a group share one.
    tickets: BTreeMap<QueueOrder, (QueueTicket, usize)>,
    /// Each storage's name, and the most operations that may write to it at once.
    limits: HashMap<StorageId, (String, Option<u32>)>,
    /// Whether only one ticket is admitted at a time, whatever the limits allow.
    is_serial: bool,
}

impl WriteQueueState {
    fn tickets_in_order(&self) -> Vec<QueueTicket> {
        self.tickets.values().map(|(ticket, _)| ticket.clone()).collect()
    }

    fn limit(&self, storage: &StorageId) -> Option<u32> {
        self.limits.get(storage).and_then(|(_, max_writers)| *max_writers)
    }

    /// Admits the waiting operations that the limits now allow.
    fn advance(&mut self) {
        let mut admitted = write_queue::admit_tickets(&self.tickets_in_order(), |s| self.limit(s));
        if self.is_serial {
            let is_anyone_writing = self.tickets.values().any(|(ticket, _)| ticket.is_admitted);
            let free_places = if is_anyone_writing { 0 } else { 1 };
            admitted.truncate(free_places);
        }
        for (position, (ticket, _)) in self.tickets.values_mut().enumerate() {
            ticket.is_admitted |= admitted.contains(&position);
        }
    }

    /// The progress message for a waiting operation. `None` once it may write.
    pub(crate) fn waiting_message(&self, order: &QueueOrder) -> Option<String> {
        let position = self.tickets.keys().position(|o| o == order)?;
        let listed = self.tickets_in_order();
        if listed[position].is_admitted {
            return None;
        }
        let waits = write_queue::queue_position(&listed, position, |s| self.limit(s));
        let name = waits.storage.and_then(|s| self.limits.get(&s)).map(|(name, _)| name.as_str());
        Some(match name {
            Some(name) => {
                format!("waiting for storage {name}: {} ahead in the queue", waits.before)
            }
            None => format!(
                "waiting for other backups on this host: {} ahead in the queue",
                waits.before
            ),
        })
    }
}

/// How many operations may write to the storage at once. Borg's bandwidth limit applies to each
/// process, so with that limit the default is one.
fn max_writers(row: &StorageRow) -> Option<u32> {
    let is_throttled_borg = row.limits.bandwidth.is_some()
        && matches!(location::location_of(row), Ok(StorageLocation::Borg(_)));
    row.limits.parallel.or(is_throttled_borg.then_some(1))
}

impl WriteQueue {
    pub(crate) fn state(&self) -> MutexGuard<'_, WriteQueueState> {
        self.state.lock()
    }

    /// Updates from the storage's row how many operations may write to it at once, and admits
    /// waiting ones that now fit.
    pub fn set_limit(&self, row: &StorageRow) {
        let mut state = self.state();
        state.limits.insert(row.id.clone(), (row.name.to_string(), max_writers(row)));
        state.advance();
        drop(state);
        self.changed.notify_waiters();
    }

    /// From now on, an operation begins to write only when no other does. This saves memory in a
    /// disaster recovery, where many restored clusters are backed up.
    pub(crate) fn admit_one_at_a_time(&self) {
        self.state().is_serial = true;
    }

    /// Queues an operation for these storages, without waiting. Pair each call with `leave`.
    pub(crate) fn enter(&self, order: &QueueOrder, storages: &[StorageId]) {
        let mut state = self.state();
        let new = || (QueueTicket { storages: storages.to_vec(), is_admitted: false }, 0);
        let (_, sharers) = state.tickets.entry(order.clone()).or_insert_with(new);
        *sharers += 1;
        state.advance();
    }

    /// Removes an operation from the queue, which may admit others.
    pub(crate) fn leave(&self, order: &QueueOrder) {
        let mut state = self.state();
        if let Some((_, sharers)) = state.tickets.get_mut(order) {
            *sharers -= 1;
            if *sharers == 0 {
                state.tickets.remove(order);
            }
        }
        state.advance();
        drop(state);
        self.changed.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn during_a_recovery_the_second_backup_waits_for_the_first() {
        let queue = WriteQueue::default();
        queue.admit_one_at_a_time();
        let orders = ["1", "2", "3"].map(|id| QueueOrder { by_itself: true, id: id.into() });
        orders.iter().for_each(|order| queue.enter(order, &[StorageId::new()]));
        let waits = |at: usize| queue.state().waiting_message(&orders[at]).is_some();
        assert_eq!([0, 1, 2].map(waits), [false, true, true]);
        queue.leave(&orders[0]);
        assert_eq!([1, 2].map(waits), [false, true]);
    }
}
