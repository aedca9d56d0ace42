//! Runs the code of a request up to its first effect, so that a dry run is refused for the same
//! reasons as the request.

use std::sync::Arc;
use tokio::sync::Notify;

tokio::task_local! {
    static EFFECT_REACHED: Arc<Notify>;
}

/// Returns the result of `request`, or `None` if it was dropped at its first effect. An open
/// transaction is then rolled back. Tasks that the request spawns are not covered.
pub async fn until_effect<T>(request: impl Future<Output = T>) -> Option<T> {
    let reached = Arc::new(Notify::new());
    tokio::select! {
        done = EFFECT_REACHED.scope(reached.clone(), request) => Some(done),
        () = reached.notified() => None,
    }
}

/// Call this before every effect: a commit, or a verb that changes something on a host. In a dry
/// run it does not return.
pub async fn before_effect() {
    if EFFECT_REACHED.try_with(|reached| reached.notify_one()).is_ok() {
        std::future::pending().await
    }
}

pub fn is_active() -> bool {
    EFFECT_REACHED.try_with(|_| ()).is_ok()
}
