//! Adds the failed action as context to an OS error. Also runs blocking work, and work that must
//! finish even if its caller is cancelled.

use mainstay_model::{Error, Result};
use std::{fmt::Display, io};

pub(crate) trait ErrorContext<T> {
    fn with_context<D: Display>(self, action: impl FnOnce() -> D) -> Result<T>;
}

impl<T, E: Into<io::Error>> ErrorContext<T> for std::result::Result<T, E> {
    fn with_context<D: Display>(self, action: impl FnOnce() -> D) -> Result<T> {
        self.map_err(|e| Error::from(e.into()).context(action()))
    }
}

/// Runs file and `/proc` work on a thread that may block.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    tokio::task::spawn_blocking(work).await.map_err(Error::internal)?
}

/// Runs `work` to its end even if the caller is cancelled, so that a client that hangs up leaves no
/// start or stop half done.
pub(crate) async fn run_uncancelled<T: Send + 'static>(
    work: impl Future<Output = Result<T>> + Send + 'static,
) -> Result<T> {
    tokio::spawn(work).await.map_err(Error::internal)?
}
