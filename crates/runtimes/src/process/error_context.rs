//! Adds the failed action as context to an OS error. Also runs blocking work, and work that must
//! finish even if its caller is cancelled.

use mainstay_model::{Error, Result};
use std::{fmt::Display, io};

pub(crate) trait ErrorContext<T> {
    fn doing<D: Display>(self, what: impl FnOnce() -> D) -> Result<T>;
}

impl<T, E: Into<io::Error>> ErrorContext<T> for std::result::Result<T, E> {
    fn doing<D: Display>(self, what: impl FnOnce() -> D) -> Result<T> {
        self.map_err(|e| Error::from(e.into()).context(what()))
    }
}

/// Runs file and `/proc` work where it may block.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    tokio::task::spawn_blocking(work).await.map_err(Error::internal)?
}

/// Carries `work` to its end even when the caller stops waiting for it: half a stop or half a
/// start must not be left behind because a client hung up.
pub(crate) async fn to_the_end<T: Send + 'static>(
    work: impl Future<Output = Result<T>> + Send + 'static,
) -> Result<T> {
    tokio::spawn(work).await.map_err(Error::internal)?
}
