//! A trial of a migration's definitions can take longer than a client waits for an answer. So it
//! runs in the background, and a repeated check collects its result.

use futures::future::{BoxFuture, Shared};
use mainstay_model::{ClusterId, Result, migration::MigrationCheck};
use tokio::time::Instant;

/// The target cluster, and a hash of what is tried there.
pub(crate) type TrialKey = (ClusterId, String);

/// The hash of what a trial has tried without finding an obstacle, and the time of its end.
pub(crate) type PassedTrial = (String, Instant);

/// A trial that several requests can wait for. It gives its result, and the time of its end.
pub(crate) type RunningTrial = Shared<BoxFuture<'static, (Result<Vec<MigrationCheck>>, Instant)>>;
