//! Notices an operation that pauses clients before a step that is marked `.disrupts()`, and so
//! before its preconditions are checked.

use async_trait::async_trait;
use mainstay_operations::{FaultAction, FaultInjector, FaultPoint};
use mainstay_world::World;
use std::sync::{
    Arc, OnceLock,
    atomic::{AtomicBool, Ordering},
};

pub struct Pauses {
    world: Arc<World>,
    is_allowed: AtomicBool,
    too_early: OnceLock<String>,
}

impl Pauses {
    pub fn new(world: Arc<World>) -> Pauses {
        Pauses {
            is_allowed: AtomicBool::new(world.has_paused_clients()),
            world,
            too_early: OnceLock::new(),
        }
    }

    pub fn wrap_injector(
        self: &Arc<Self>,
        inner: Arc<dyn FaultInjector>,
    ) -> Arc<dyn FaultInjector> {
        Arc::new(PauseCheckingInjector { pauses: self.clone(), inner })
    }

    /// Returns the first step at which clients were paused too early.
    pub fn too_early(&self) -> Option<&String> {
        self.too_early.get()
    }
}

struct PauseCheckingInjector {
    pauses: Arc<Pauses>,
    inner: Arc<dyn FaultInjector>,
}

#[async_trait]
impl FaultInjector for PauseCheckingInjector {
    async fn fault_at(&self, point: FaultPoint) -> FaultAction {
        let Pauses { world, is_allowed, too_early } = &*self.pauses;
        if !is_allowed.fetch_or(world.disrupts(&point), Ordering::SeqCst)
            && world.has_paused_clients()
        {
            too_early.get_or_init(|| format!("{} of {}", point.step, point.kind));
        }
        self.inner.fault_at(point).await
    }
}
