//! Point-in-time recovery from the append-only file.
//!
//! That file has no positions, so Mainstay writes [`mark`]s into it, which replicas get too. A WAL
//! position is the time of a mark, in microseconds since 1970. The commands between two marks are
//! one of the archive's [`segments`].

pub(crate) mod backup_position;
mod copy;
mod driver;
pub(crate) mod entries;
mod mark;
mod replay;
pub(crate) mod retained;
pub(crate) mod segments;
mod spool;
pub(crate) mod stop;
mod watcher;

use mainstay_drivers::Result;
use mainstay_model::Error;

pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    tokio::task::spawn_blocking(work).await.map_err(Error::internal)?
}
