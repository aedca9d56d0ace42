//! Members of a group on other hosts. The barrier is on the first host, where a stand-in takes part
//! for each of them.
//!
//! If the connection is lost, the stand-in leaves, which fails the barrier, and the member ends its
//! pause of writes.

use crate::{
    agent::{Agent, CallContext},
    backup::{
        group_barrier::{BarrierMember, Writers},
        pipe::CANCEL_POLL_INTERVAL,
    },
    host::files::blocking,
    node::locks::cancelled,
};
use async_trait::async_trait;
use futures::StreamExt;
use mainstay_drivers::{engine::WriteHold, gate::CaptureGate, progress::Progress};
use mainstay_model::{Error, ErrorCode, Result};
use mainstay_rpc::{
    CallStreams, ChunkStream,
    verbs::{Done, GroupBarrier, peers::JoinBarrier},
};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::{
    sync::{Arc, mpsc::RecvTimeoutError},
    time::Duration,
};
use tokio::sync::mpsc;

/// From the barrier to a member.
#[derive(Serialize, Deserialize)]
enum BarrierCommand {
    Hold(Duration),
    Confirm,
    Release,
    /// The end of what the member waits for: first the gate, then the whole group.
    Go(Result<()>),
}

/// From a member to the barrier.
#[derive(Serialize, Deserialize)]
enum Report {
    Came,
    Passed,
    /// To `Hold` and `Confirm`.
    Did(Result<()>),
}

fn json(message: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(message).unwrap_or_default()
}

fn lost() -> Error {
    Error::unavailable(
        ErrorCode::GroupBroken,
        "the connection to the host of a member was lost, so the group backup failed",
    )
}

#[derive(Clone)]
struct StandIn {
    waits_for_transactions: bool,
    orders: mpsc::UnboundedSender<BarrierCommand>,
    answers: Arc<tokio::sync::Mutex<mpsc::UnboundedReceiver<Result<()>>>>,
}

impl StandIn {
    async fn ask(&self, order: BarrierCommand) -> Result<()> {
        self.orders.send(order).map_err(|_| lost())?;
        self.answers.lock().await.recv().await.ok_or_else(lost)?
    }
}

#[async_trait]
impl Writers for StandIn {
    fn waits_for_transactions(&self) -> bool {
        self.waits_for_transactions
    }

    async fn hold(&self, at_most: Duration) -> Result<Box<dyn WriteHold>> {
        self.ask(BarrierCommand::Hold(at_most)).await.map(|()| Box::new(self.clone()) as _)
    }
}

#[async_trait]
impl WriteHold for StandIn {
    async fn confirm(&mut self) -> Result<()> {
        self.ask(BarrierCommand::Confirm).await
    }

    async fn release(self: Box<Self>) -> Result<()> {
        self.orders.send(BarrierCommand::Release).map_err(|_| lost())
    }
}

impl Agent {
    pub(crate) async fn join_barrier(
        &self,
        verb: JoinBarrier,
        context: &CallContext,
    ) -> Result<Done> {
        let (orders, mut to_send) = mpsc::unbounded_channel();
        let (answer, answers) = mpsc::unbounded_channel();
        let stand_in = StandIn {
            waits_for_transactions: verb.waits_for_transactions,
            orders,
            answers: Arc::new(answers.into()),
        };
        let member =
            self.barriers.join(&verb.barrier, Arc::new(stand_in.clone()), &context.progress);
        let wait = |until: fn(&dyn BarrierMember) -> Result<()>| {
            let member = member.clone();
            let orders = stand_in.orders.clone();
            tokio::spawn(async move {
                orders.send(BarrierCommand::Go(blocking(move || until(&*member)).await)).is_ok()
            });
        };
        let listen = async {
            while let Some(report) = report(&context.streams).await {
                match report {
                    Report::Came => wait(|member| member.wait_until_open()),
                    Report::Passed => {
                        member.report_point_fixed();
                        wait(|member| member.wait_for_all());
                    }
                    Report::Did(result) => drop(answer.send(result)),
                }
            }
        };
        let tell = async {
            while let Some(order) = to_send.recv().await {
                let _ = context.streams.send_chunk(json(&order)).await;
            }
        };
        tokio::select! { () = listen => {}, () = tell => {} }
        context.progress.cancel();
        Ok(Done {})
    }
}

async fn report(out: &CallStreams) -> Option<Report> {
    serde_json::from_slice(&out.read_input().await?).ok()
}

/// A capture on this host. It leaves the barrier when it is dropped.
pub(crate) struct FarMember {
    reports: mpsc::Sender<Vec<u8>>,
    goes: Mutex<std::sync::mpsc::Receiver<Result<()>>>,
    progress: Progress,
}

impl FarMember {
    pub async fn join(
        first: &mainstay_rpc::AgentClient,
        barrier: &GroupBarrier,
        writers: Arc<dyn Writers>,
        progress: &Progress,
    ) -> Result<Self> {
        // More room than all of its messages need.
        let (reports, input) = mpsc::channel(8);
        let (go, goes) = std::sync::mpsc::channel();
        let verb = JoinBarrier {
            barrier: barrier.clone(),
            waits_for_transactions: writers.waits_for_transactions(),
        };
        let orders = first.call_with_input(&verb, Some(input), progress).await?;
        tokio::spawn(obey(orders, writers, reports.downgrade(), go));
        Ok(FarMember { reports, goes: Mutex::new(goes), progress: progress.clone() })
    }

    fn wait(&self) -> Result<()> {
        while !self.progress.is_cancelled() {
            match self.goes.lock().recv_timeout(CANCEL_POLL_INTERVAL) {
                Err(RecvTimeoutError::Timeout) => {}
                go => return go.map_err(|_| lost())?,
            }
        }
        Err(cancelled())
    }
}

async fn obey(
    mut orders: ChunkStream,
    writers: Arc<dyn Writers>,
    reports: mpsc::WeakSender<Vec<u8>>,
    go: std::sync::mpsc::Sender<Result<()>>,
) {
    let mut held: Option<Box<dyn WriteHold>> = None;
    let did = |result| {
        reports
            .upgrade()
            .is_some_and(|reports| reports.try_send(json(&Report::Did(result))).is_ok())
    };
    while let Some(order) =
        orders.next().await.and_then(|chunk| serde_json::from_slice(&chunk.ok()?).ok())
    {
        match (order, &mut held) {
            (BarrierCommand::Hold(at_most), _) => {
                _ = did(writers.hold(at_most).await.map(|hold| held = Some(hold)));
            }
            (BarrierCommand::Confirm, Some(hold)) => drop(did(hold.confirm().await)),
            (BarrierCommand::Confirm, None) => drop(did(Err(lost()))),
            (BarrierCommand::Release, _) => release(held.take()).await,
            (BarrierCommand::Go(outcome), _) => drop(go.send(outcome)),
        }
    }
    release(held).await;
}

async fn release(held: Option<Box<dyn WriteHold>>) {
    if let Some(hold) = held
        && let Err(e) = hold.release().await
    {
        tracing::warn!("a pause of writes was not ended and will end by itself: {e}");
    }
}

impl CaptureGate for FarMember {
    fn wait_until_open(&self) -> Result<()> {
        self.reports.try_send(json(&Report::Came)).map_err(|_| lost())?;
        self.wait()
    }

    fn report_point_fixed(&self) {
        // If the connection is lost, the next wait says so.
        let _ = self.reports.try_send(json(&Report::Passed));
    }
}

impl BarrierMember for FarMember {
    fn wait_for_all(&self) -> Result<()> {
        self.wait()
    }
}
