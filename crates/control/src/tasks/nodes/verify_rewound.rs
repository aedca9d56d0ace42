//! Verifies the data of rewound nodes while they replicate. A node's host reads its pages in parts,
//! and a verified node judges those that a checksum cannot. Damage leads to a full copy.
//!
//! A node is *rewound* when a former primary becomes a replica without a full copy. It carries an
//! "unverified" *mark* until its pages were compared with those of the *reference*, a verified
//! node.
//!
//! The mark in the node's data directory decides, and the one in its row follows it. The progress
//! is not stored, so a verification starts over after a restart.

use crate::{
    App,
    services::{
        clusters::topology::{Topology, cached_clusters},
        monitoring::probe,
        nodes::{leaders, unverified},
    },
};
use futures::future::join_all;
use mainstay_drivers::rewind::{Doubt, DoubtfulPage, PageDoubts, ScanPosition};
use mainstay_model::{
    Error, ErrorCode, NodeId, Result, Time,
    alert::AlertKind,
    node::{EngineState, Node, UnverifiedData},
};
use mainstay_operations::LockMode;
use mainstay_rpc::verbs::{ComparePages, MarkVerified, ScanPages};
use mainstay_store as store;
use std::{collections::BTreeMap, time::Duration};
use tokio::time::{Instant, timeout};

/// No further part begins after this time, so that the next round sees what has changed.
const ROUND: Duration = Duration::from_secs(2);
/// One part may include a checkpoint, which goes on by itself if it takes longer.
const PART_TIMEOUT: Duration = Duration::from_secs(120);
const RETRY_SECONDS: i64 = 10;
/// A damaged primary cannot get a copy, but a user may repair or restore its data.
const DAMAGED_PRIMARY_SECONDS: i64 = 3600;
/// The full copy of a replica waits this long if a statement has given it other values than its
/// primary. Such a statement also ends the recovery window, and the backup that starts the next
/// window should begin first. Otherwise it would have to wait for the copy.
const BASE_BACKUP_LEAD_SECONDS: i64 = 15;
/// With more undecided pages, the scan waits for a checkpoint of the verified node.
const MAX_UNDECIDED: usize = 20_000;

/// The verifications that are under way.
#[derive(Default)]
pub struct PageVerifications(BTreeMap<NodeId, PageVerification>);

struct PageVerification {
    /// The time in the node's mark, which identifies its data.
    since: Time,
    /// A page may count as right because of WAL that only this primary has.
    primary: Option<NodeId>,
    /// The verification pauses until this time.
    due: Time,
    /// Where the scan continues. `None` once all pages were read.
    next: Option<ScanPosition>,
    /// The doubtful pages that the reference has not been able to judge yet.
    undecided: PageDoubts,
    /// Pages that seemed wrong once. A vacuum that truncates and extends a table has that effect
    /// while one node is behind, so they are read again after the replica has caught up.
    suspects: Vec<DoubtfulPage>,
    /// The primary's WAL position that the replica must reach before the verification goes on.
    awaited_position: Option<u64>,
    /// Whether a page counts as right because the replay is going to replace it.
    relies_on_replay: bool,
    /// Whether pages were read while there was no verified node.
    lacked_reference: bool,
}

enum ScanOutcome {
    Unfinished,
    Intact,
    /// All checksums are right, but there is no verified node.
    NotCompared,
    Damaged(String),
}

/// Runs one round for each unverified node. A verification starts over if the node's mark or the
/// cluster's primary has changed.
pub async fn all(app: &App, verifications: &mut PageVerifications) -> Result<()> {
    mark_reported(app).await?;
    let cache = cached_clusters(app).await?;
    let mut earlier = std::mem::take(&mut verifications.0);
    let mut rounds = vec![];
    for topology in cache.expected_running() {
        // The repair of an abandoned operation may bring other data back.
        if topology.cluster.setup.interrupted_by.is_some() {
            continue;
        }
        let primary = &topology.cluster.primary;
        for node in &topology.nodes {
            let Some(data) = node.unverified.as_ref().filter(|_| node.phase.is_none()) else {
                continue;
            };
            let verification = earlier
                .remove(&node.id)
                .filter(|previous| previous.since == data.since && previous.primary == *primary)
                .unwrap_or_else(|| PageVerification::new(data.since, primary.clone(), app.now()));
            rounds.push(verification.run_round(app, topology, node));
        }
    }
    verifications.0 = join_all(rounds).await.into_iter().collect();
    Ok(())
}

/// Marks the rows of the nodes whose probes report a mark in the data directory. A row lacks the
/// mark after a cancelled rewind, after unverified data was restored or brought back, and after
/// Mainstay's own database was restored.
async fn mark_reported(app: &App) -> Result<()> {
    let cache = cached_clusters(app).await?;
    let mut unmarked = vec![];
    for topology in cache.not_deleting() {
        let nodes = topology.nodes.iter();
        unmarked.extend(nodes.filter(|node| node.is_verified() && has_marked_data(app, node)));
    }
    for node in unmarked {
        unverified::mark(app, &node.id).await?;
    }
    Ok(())
}

impl PageVerification {
    fn new(since: Time, primary: Option<NodeId>, due: Time) -> PageVerification {
        PageVerification {
            since,
            primary,
            due,
            next: Some(ScanPosition::default()),
            undecided: PageDoubts::default(),
            suspects: vec![],
            awaited_position: None,
            relies_on_replay: false,
            lacked_reference: false,
        }
    }

    fn restart(&mut self, app: &App) {
        *self = PageVerification::new(self.since, self.primary.take(), app.now());
    }

    async fn run_round(mut self, app: &App, topology: &Topology, node: &Node) -> (NodeId, Self) {
        if let Err(e) = self.advance(app, topology, node).await {
            tracing::warn!("the verification of {} is tried again: {e}", node.name);
        }
        (node.id.clone(), self)
    }

    /// Verifies the node's next pages, and stores the outcome in its mark. A damaged node is queued
    /// for a full copy.
    async fn advance(&mut self, app: &App, topology: &Topology, node: &Node) -> Result<()> {
        if node.damage().is_some() && !topology.is_primary(node) {
            let has_own_values = node.unverified.as_ref().is_some_and(|data| data.has_own_values);
            if has_own_values && app.now() < self.since.plus_seconds(BASE_BACKUP_LEAD_SECONDS) {
                return Ok(());
            }
            // It may have been the primary when the damage was found.
            let awaits_rejoin = leaders::load_state(app).await?.to_rejoin.contains_key(&node.id);
            return if awaits_rejoin { Ok(()) } else { request_copy(app, node).await };
        }
        if self.restart_if_busy(app, node).await? || app.now() < self.due || !is_ready(app, node) {
            return Ok(());
        }
        let outcome = self.read_parts(app, topology, node).await;
        if self.restart_if_busy(app, node).await? {
            return Ok(());
        }
        let mut data = UnverifiedData::new(self.since);
        data.damage = node.damage().map(String::from);
        data.lacks_reference = node.unverified.as_ref().is_some_and(|was| was.lacks_reference);
        match outcome {
            Ok(ScanOutcome::Unfinished) => self.record(app, node, Some(data)).await,
            Ok(ScanOutcome::Intact) => self.remove_marks(app, topology, node).await,
            Ok(ScanOutcome::NotCompared) => {
                if data.lacks_reference && is_accepted(app, node).await? {
                    return self.remove_marks(app, topology, node).await;
                }
                data.lacks_reference = true;
                self.record(app, node, Some(data)).await
            }
            Ok(ScanOutcome::Damaged(damage)) => {
                tracing::error!("the data of {} is damaged: {damage}", node.name);
                data.damage = Some(damage);
                data.lacks_reference = false;
                self.restart(app);
                self.record(app, node, Some(data)).await?;
                self.due = app.now().plus_seconds(DAMAGED_PRIMARY_SECONDS);
                request_copy(app, node).await
            }
            Err(e) => {
                self.due = app.now().plus_seconds(RETRY_SECONDS);
                data.error = Some(e.message.clone());
                self.record(app, node, Some(data)).await?;
                Err(e)
            }
        }
    }

    /// Returns whether an operation works on the cluster. An operation may replace the data that
    /// was read, so the verification starts over after it.
    async fn restart_if_busy(&mut self, app: &App, node: &Node) -> Result<bool> {
        let is_busy = is_worked_on(app, node).await?;
        if is_busy {
            self.restart(app);
        }
        Ok(is_busy)
    }

    /// Reads parts until there is a verdict, the scan has to wait, or the time of a [`ROUND`] is
    /// over.
    async fn read_parts(
        &mut self,
        app: &App,
        topology: &Topology,
        node: &Node,
    ) -> Result<ScanOutcome> {
        let reference = reference_node(app, topology, node)?;
        if self.lacked_reference && reference.is_some() {
            self.restart(app);
        }
        self.lacked_reference = reference.is_none();
        // Of the node and its reference, this is the one that replays WAL.
        let replica = if topology.is_primary(node) { reference } else { Some(node) };
        if replica
            .zip(self.awaited_position)
            .is_some_and(|(replica, at)| !has_replayed(app, replica, at))
        {
            return Ok(ScanOutcome::Unfinished);
        }
        self.awaited_position = None;
        let started_at = Instant::now();
        loop {
            let part = timeout(PART_TIMEOUT, self.read_part(app, topology, node, reference)).await;
            let outcome = part.map_err(|_| Error::timed_out("a host did not answer in time"))??;
            let goes_on = matches!(outcome, ScanOutcome::Unfinished) && self.may_scan();
            if !goes_on || started_at.elapsed() >= ROUND {
                return Ok(outcome);
            }
        }
    }

    fn may_scan(&self) -> bool {
        self.next.is_some()
            && self.awaited_position.is_none()
            && self.undecided.pages.len() < MAX_UNDECIDED
    }

    /// Scans the next part of the node's pages, and lets the reference judge the doubtful ones. The
    /// position advances only after that, so a part that fails is repeated.
    async fn read_part(
        &mut self,
        app: &App,
        topology: &Topology,
        node: &Node,
        reference: Option<&Node>,
    ) -> Result<ScanOutcome> {
        let mut next = self.next.clone();
        let mut doubts = self.undecided.clone();
        let is_full = doubts.pages.len() >= MAX_UNDECIDED;
        if let Some(from) = self.next.clone().filter(|_| !is_full) {
            let verb = ScanPages { plan: topology.plan(node)?, from };
            let scan = app.agent.call(&verb).await?;
            // Data without a mark has replaced that of the rewind, as in a restore.
            let Some(scan) = scan else { return Ok(ScanOutcome::Intact) };
            if let Some(damage) = scan.damage {
                return Ok(ScanOutcome::Damaged(damage));
            }
            next = scan.next;
            doubts.replayed_from = scan.doubts.replayed_from;
            doubts.pages.extend(scan.doubts.pages);
        }
        let first_doubt_at = doubts.pages.first().map(|page| page.at.clone());
        // Without a reference, only a wrong checksum counts, and the other doubts are dropped.
        let wrong = match reference.filter(|_| first_doubt_at.is_some()) {
            Some(reference) => {
                let plan = topology.plan(reference)?;
                let may_flush = is_full || next.is_none();
                let verb = ComparePages { plan, doubts: doubts.clone(), may_flush };
                let answer = app.agent.call(&verb).await;
                let compared = answer.map_err(|e| e.context(&reference.name))?;
                doubts.pages = compared.undecided;
                self.relies_on_replay = true;
                compared.wrong
            }
            None => std::mem::take(&mut doubts).invalid_page(),
        };
        if let Some(page) = wrong {
            if page.doubt == Doubt::Invalid || self.suspects.contains(&page) {
                return Ok(ScanOutcome::Damaged(page.as_damage()));
            }
            // The scan goes back to the first doubtful page, after the replica has caught up.
            self.awaited_position = Some(primary_position(app, topology).await?);
            self.suspects.push(page);
            self.next = first_doubt_at;
            self.undecided = PageDoubts::default();
            return Ok(ScanOutcome::Unfinished);
        }
        self.next = next;
        self.undecided = doubts;
        if self.next.is_some() || !self.undecided.pages.is_empty() {
            return Ok(ScanOutcome::Unfinished);
        }
        if self.lacked_reference {
            return Ok(ScanOutcome::NotCompared);
        }
        // The data is intact only after the replay has replaced the pages that rely on it.
        if self.relies_on_replay {
            self.awaited_position = Some(primary_position(app, topology).await?);
            self.relies_on_replay = false;
            return Ok(ScanOutcome::Unfinished);
        }
        Ok(ScanOutcome::Intact)
    }

    /// Records the node as verified, first in its data directory and then in its row.
    async fn remove_marks(&self, app: &App, topology: &Topology, node: &Node) -> Result<()> {
        let verb = MarkVerified { plan: topology.plan(node)? };
        let answer = timeout(PART_TIMEOUT, app.agent.call(&verb)).await;
        answer.map_err(|_| Error::timed_out("a host did not answer in time"))??;
        // The last probe has seen the mark, and would bring it back into the row.
        probe::probe_cluster(app, topology).await?;
        self.record(app, node, None).await
    }

    /// Replaces the node's mark, unless the node has got other data meanwhile.
    async fn record(&self, app: &App, node: &Node, data: Option<UnverifiedData>) -> Result<()> {
        if node.unverified.as_deref() == data.as_ref() {
            return Ok(());
        }
        let mut tx = app.store.begin_write().await?;
        let mut row = store::nodes::get(&mut tx, &node.id).await?;
        if row.unverified.as_ref().is_some_and(|stored| stored.since == self.since) {
            row.unverified = data.map(Box::new);
            store::nodes::update(&mut tx, &row).await?;
        }
        store::commit(tx).await
    }
}

/// Whether a user has accepted data that cannot be compared with a verified node.
async fn is_accepted(app: &App, node: &Node) -> Result<bool> {
    let mut conn = app.store.read().await?;
    let alert = store::alerts::open(&mut conn, AlertKind::DataUnverified, node.id.as_str()).await?;
    Ok(alert.is_some_and(|alert| alert.acknowledged_at.is_some()))
}

async fn primary_position(app: &App, topology: &Topology) -> Result<u64> {
    probe::probe_cluster(app, topology).await?;
    let primary = topology.primary()?;
    app.observed(&primary.id).position.map(|position| position.bytes).ok_or_else(|| {
        let message = format!("the WAL position of {} is unknown", primary.name);
        Error::unavailable(ErrorCode::NodeNotRunning, message)
    })
}

/// Whether the replica's position, less its lag, has reached `bytes`.
fn has_replayed(app: &App, replica: &Node, bytes: u64) -> bool {
    let seen = app.observed(&replica.id);
    let received = seen.position.zip(seen.lag_bytes);
    received.is_some_and(|(position, lag)| position.bytes.saturating_sub(lag) >= bytes)
}

/// The verified node whose pages are compared. `None` for a primary that has no verified replica:
/// only its checksums can be verified then.
fn reference_node<'t>(app: &App, topology: &'t Topology, node: &Node) -> Result<Option<&'t Node>> {
    let others: Vec<&Node> = if topology.is_primary(node) {
        topology.replicas().filter(|other| other.phase.is_none() && other.is_verified()).collect()
    } else {
        vec![topology.primary()?]
    };
    let Some(first) = others.first() else { return Ok(None) };
    let is_verified = |other: &Node| other.is_verified() && !has_marked_data(app, other);
    let usable = others.iter().copied().find(|other| is_verified(other) && is_ready(app, other));
    usable.map(Some).ok_or_else(|| {
        let why = if is_verified(first) { "is not running" } else { "is not verified itself" };
        let message = format!("it is compared with {}, which {why}", first.name);
        Error::unavailable(ErrorCode::NodeNotRunning, message)
    })
}

fn has_marked_data(app: &App, node: &Node) -> bool {
    app.with_observed(&node.id, |seen| seen.is_unverified)
}

fn is_ready(app: &App, node: &Node) -> bool {
    app.with_observed(&node.id, |seen| seen.state == EngineState::Ready)
}

/// Whether an operation works on the node's cluster. A backup does not count, as it changes no
/// data.
async fn is_worked_on(app: &App, node: &Node) -> Result<bool> {
    Ok(app.runner.blocker(node.cluster.as_str(), LockMode::ExclusiveWithShared).await?.is_some())
}

/// Queues the node for a full copy. [`super::rejoin`] makes it, as soon as the node is a replica
/// and its disk has room.
async fn request_copy(app: &App, node: &Node) -> Result<()> {
    leaders::change(app, |stored| _ = stored.to_rejoin.insert(node.id.clone(), app.now())).await
}
