//! A write load: clients insert unique numbers continuously, and record which were acknowledged.
//! When the target node changes, they disconnect and reconnect to the new one.

use crate::conformance::{fixture::Fixture, profiles::EngineProfile};
use mainstay_drivers::engine::Node;
use std::{
    collections::BTreeSet,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::sync::watch;

pub struct Load {
    shared: Arc<Shared>,
    tasks: Vec<tokio::task::JoinHandle<()>>,
}

struct Shared {
    profile: &'static EngineProfile,
    target: watch::Sender<Node>,
    stop: AtomicBool,
    next: AtomicU64,
    acknowledged: Mutex<BTreeSet<u64>>,
}

impl Load {
    /// Starts the writers. With one writer, the numbers that exist never have a gap.
    pub async fn start(fixture: &Fixture, node: &Node, writers: usize) -> Load {
        fixture.client(node).await.set_up().await.unwrap();
        let shared = Arc::new(Shared {
            profile: fixture.profile,
            target: watch::Sender::new(node.clone()),
            stop: AtomicBool::new(false),
            next: AtomicU64::new(0),
            acknowledged: Mutex::default(),
        });
        let tasks = (0..writers).map(|_| tokio::spawn(shared.clone().write())).collect();
        Load { shared, tasks }
    }

    /// Makes the writers reconnect to this node.
    pub fn redirect_to(&self, node: &Node) {
        self.shared.target.send_replace(node.clone());
    }

    pub fn acknowledged(&self) -> BTreeSet<u64> {
        self.shared.acknowledged.lock().unwrap().clone()
    }

    /// Returns the first number that has not been sent yet.
    pub fn next_number(&self) -> u64 {
        self.shared.next.load(Ordering::SeqCst)
    }

    /// Waits until this many more writes are acknowledged.
    pub async fn wait_for_writes(&self, writes: usize) {
        let wanted = self.shared.acknowledged.lock().unwrap().len() + writes;
        crate::conformance::fixture::eventually("writes go on", async || {
            self.shared.acknowledged.lock().unwrap().len() >= wanted
        })
        .await;
    }

    /// Stops the writers, and returns the acknowledged numbers.
    pub async fn finish(self) -> BTreeSet<u64> {
        self.shared.stop.store(true, Ordering::SeqCst);
        for task in self.tasks {
            task.await.unwrap();
        }
        self.shared.acknowledged.lock().unwrap().clone()
    }
}

impl Shared {
    async fn write(self: Arc<Self>) {
        let mut target = self.target.subscribe();
        while !self.stop.load(Ordering::SeqCst) {
            let node = target.borrow_and_update().clone();
            tokio::select! {
                () = self.write_to(&node) => tokio::time::sleep(Duration::from_millis(20)).await,
                _ = target.changed() => {}
            }
        }
    }

    /// Writes in one session, until it fails or the load is stopped.
    async fn write_to(&self, node: &Node) {
        let Ok(mut session) = self.profile.login(node, &node.plan.accounts.user).await else {
            return;
        };
        while !self.stop.load(Ordering::SeqCst) {
            let n = self.next.fetch_add(1, Ordering::SeqCst);
            if session.write(n).await.is_err() {
                return;
            }
            self.acknowledged.lock().unwrap().insert(n);
            tokio::time::sleep(mainstay_testkit::pause_after_write(n)).await;
        }
    }
}
