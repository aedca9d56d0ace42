//! Watches an operation. Its state is always read from the journal; a broadcast only says when to
//! read again.
//!
//! So a slow watcher still gets the latest state, and a watcher in another process gets it one poll
//! later.

use crate::{
    runner::RunnerCore,
    view::{ExecutionStatus, OperationView},
};
use futures::{
    StreamExt,
    future::BoxFuture,
    stream::{self, BoxStream},
};
use mainstay_model::{Error, ErrorKind, OperationId, Result};
use std::time::Duration;
use tokio::{
    sync::broadcast::{
        self,
        error::{RecvError, TryRecvError},
    },
    time::Instant,
};

/// The minimum time between two reads, so that frequent progress reports do not cause a read each.
const MIN_READ_INTERVAL: Duration = Duration::from_millis(50);

struct Watch {
    runner: RunnerCore,
    id: OperationId,
    changes: broadcast::Receiver<OperationId>,
    last: Option<OperationView>,
    read_at: Option<Instant>,
}

impl RunnerCore {
    /// Streams the current view, then a new one after each change, until the operation ends. A
    /// stuck operation has not ended. The stream is empty if there is no such operation.
    pub fn watch(&self, id: &OperationId) -> BoxStream<'static, OperationView> {
        let start = Watch {
            runner: self.clone(),
            id: id.clone(),
            changes: self.inner.changes.subscribe(),
            last: None,
            read_at: None,
        };
        stream::unfold(
            start,
            |mut watch| async move { watch.next().await.map(|view| (view, watch)) },
        )
        .boxed()
    }

    /// Waits until the operation has ended or is stuck.
    pub fn wait<'a>(&'a self, id: &'a OperationId) -> BoxFuture<'a, Result<OperationView>> {
        Box::pin(async move {
            // Fail at once if the operation does not exist or the journal cannot be read.
            self.get(id).await?;
            let mut views = self.watch(id);
            while let Some(view) = views.next().await {
                if view.status.is_final() || view.status == ExecutionStatus::Stuck {
                    return Ok(view);
                }
            }
            Err(Error::not_found("operation", id.as_str()))
        })
    }
}

impl Watch {
    /// Waits for a view that differs from the last one. `None` after the operation's final view, or
    /// if it does not exist.
    async fn next(&mut self) -> Option<OperationView> {
        if self.last.as_ref().is_some_and(|last| last.status.is_final()) {
            return None;
        }
        loop {
            match self.read().await {
                Ok(view) if self.last.as_ref() != Some(&view) => {
                    self.last = Some(view.clone());
                    return Some(view);
                }
                Err(e) if e.kind == ErrorKind::NotFound => return None,
                // A temporary database error does not end the stream.
                Ok(_) | Err(_) => self.wait_for_change().await,
            }
        }
    }

    /// Reads the view, and discards the pending notifications, which this read covers.
    async fn read(&mut self) -> Result<OperationView> {
        if let Some(at) = self.read_at {
            tokio::time::sleep_until(
                at + MIN_READ_INTERVAL.min(self.runner.options().poll_interval),
            )
            .await;
        }
        while matches!(self.changes.try_recv(), Ok(_) | Err(TryRecvError::Lagged(_))) {}
        self.read_at = Some(Instant::now());
        self.runner.get(&self.id).await
    }

    /// Waits until this operation may have changed, but at most for the poll interval.
    async fn wait_for_change(&mut self) {
        let poll = tokio::time::sleep(self.runner.options().poll_interval);
        tokio::pin!(poll);
        loop {
            tokio::select! {
                () = &mut poll => return,
                change = self.changes.recv() => match change {
                    Ok(id) if id != self.id => {}
                    Ok(_) | Err(RecvError::Lagged(_)) => return,
                    // The runner is gone; only the poll is left.
                    Err(RecvError::Closed) => return (&mut poll).await,
                },
            }
        }
    }
}
