//! Members of a group on other hosts. The barrier is on the first host, where a stand-in takes part
//! for each of them.
//!
//! If the connection is lost, the stand-in leaves, which fails the barrier, and the member ends its
//! pause of writes.

use crate::{
    agent::{Act, Agent},
    backup::{
        group_barrier::{Party, Writers},
        pipe::TICK,
    },
    host::files::blocking,
    node::locks::cancelled,
};
use async_trait::async_trait;
use futures::StreamExt;
use mainstay_drivers::{engine::Held, gate::Gate, progress::Progress};
use mainstay_model::{Error, ErrorCode, Result};
use mainstay_rpc::{
    Chunks, Out,
    verbs::{Done, GroupBarrier, peers::Meet},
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
enum Order {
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
    orders: mpsc::UnboundedSender<Order>,
    answers: Arc<tokio::sync::Mutex<mpsc::UnboundedReceiver<Result<()>>>>,
}

impl StandIn {
    async fn ask(&self, order: Order) -> Result<()> {
        self.orders.send(order).map_err(|_| lost())?;
        self.answers.lock().await.recv().await.ok_or_else(lost)?
    }
}

#[async_trait]
impl Writers for StandIn {
    fn waits_for_transactions(&self) -> bool {
        self.waits_for_transactions
    }

    async fn hold(&self, at_most: Duration) -> Result<Box<dyn Held>> {
        self.ask(Order::Hold(at_most)).await.map(|()| Box::new(self.clone()) as _)
    }
}

#[async_trait]
impl Held for StandIn {
    async fn confirm(&mut self) -> Result<()> {
        self.ask(Order::Confirm).await
    }

    async fn release(self: Box<Self>) -> Result<()> {
        self.orders.send(Order::Release).map_err(|_| lost())
    }
}

impl Agent {
    pub(crate) async fn meet_for_member(&self, verb: Meet, act: &Act) -> Result<Done> {
        let (orders, mut to_send) = mpsc::unbounded_channel();
        let (answer, answers) = mpsc::unbounded_channel();
        let stand_in = StandIn {
            waits_for_transactions: verb.waits_for_transactions,
            orders,
            answers: Arc::new(answers.into()),
        };
        let member = self.barriers.join(&verb.barrier, Arc::new(stand_in.clone()), &act.progress);
        let wait = |until: fn(&dyn Party) -> Result<()>| {
            let member = member.clone();
            let orders = stand_in.orders.clone();
            tokio::spawn(async move {
                orders.send(Order::Go(blocking(move || until(&*member)).await)).is_ok()
            });
        };
        let listen = async {
            while let Some(report) = report(&act.out).await {
                match report {
                    Report::Came => wait(|member| member.pass()),
                    Report::Passed => {
                        member.passed();
                        wait(|member| member.wait_for_all());
                    }
                    Report::Did(done) => drop(answer.send(done)),
                }
            }
        };
        let tell = async {
            while let Some(order) = to_send.recv().await {
                let _ = act.out.chunk(json(&order)).await;
            }
        };
        tokio::select! { () = listen => {}, () = tell => {} }
        act.progress.cancel();
        Ok(Done {})
    }
}

async fn report(out: &Out) -> Option<Report> {
    serde_json::from_slice(&out.input().await?).ok()
}

/// A capture on this host. It leaves the barrier when it is dropped.
pub(crate) struct FarMember {
    reports: mpsc::Sender<Vec<u8>>,
    goes: Mutex<std::sync::mpsc::Receiver<Result<()>>>,
    progress: Progress,
}

impl FarMember {
    pub async fn join(
        first: &mainstay_rpc::Agent,
        barrier: &GroupBarrier,
        writers: Arc<dyn Writers>,
        progress: &Progress,
    ) -> Result<Self> {
        // More room than all of its messages need.
        let (reports, input) = mpsc::channel(8);
        let (go, goes) = std::sync::mpsc::channel();
        let verb = Meet {
            barrier: barrier.clone(),
            waits_for_transactions: writers.waits_for_transactions(),
        };
        let orders = first.exchange(&verb, Some(input), progress).await?;
        tokio::spawn(obey(orders, writers, reports.downgrade(), go));
        Ok(FarMember { reports, goes: Mutex::new(goes), progress: progress.clone() })
    }

    fn wait(&self) -> Result<()> {
        while !self.progress.is_cancelled() {
            match self.goes.lock().recv_timeout(TICK) {
                Err(RecvTimeoutError::Timeout) => {}
                go => return go.map_err(|_| lost())?,
            }
        }
        Err(cancelled())
    }
}

async fn obey(
    mut orders: Chunks,
    writers: Arc<dyn Writers>,
    reports: mpsc::WeakSender<Vec<u8>>,
    go: std::sync::mpsc::Sender<Result<()>>,
) {
    let mut held: Option<Box<dyn Held>> = None;
    let did = |done| {
        reports.upgrade().is_some_and(|reports| reports.try_send(json(&Report::Did(done))).is_ok())
    };
    while let Some(order) =
        orders.next().await.and_then(|chunk| serde_json::from_slice(&chunk.ok()?).ok())
    {
        match (order, &mut held) {
            (Order::Hold(at_most), _) => {
                drop(did(writers.hold(at_most).await.map(|hold| held = Some(hold))))
            }
            (Order::Confirm, Some(hold)) => drop(did(hold.confirm().await)),
            (Order::Confirm, None) => drop(did(Err(lost()))),
            (Order::Release, _) => release(held.take()).await,
            (Order::Go(outcome), _) => drop(go.send(outcome)),
        }
    }
    release(held).await;
}

async fn release(held: Option<Box<dyn Held>>) {
    if let Some(hold) = held
        && let Err(e) = hold.release().await
    {
        tracing::warn!("a pause of writes was not ended and will end by itself: {e}");
    }
}

impl Gate for FarMember {
    fn pass(&self) -> Result<()> {
        self.reports.try_send(json(&Report::Came)).map_err(|_| lost())?;
        self.wait()
    }

    fn passed(&self) {
        // If the connection is lost, the next wait says so.
        let _ = self.reports.try_send(json(&Report::Passed));
    }
}

impl Party for FarMember {
    fn wait_for_all(&self) -> Result<()> {
        self.wait()
    }
}
