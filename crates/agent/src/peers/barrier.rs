//! Lets members on other hosts take part in a group backup. The barrier is on the first host, where
//! a proxy takes part for each of them.
//!
//! If the connection is lost, the proxy leaves, which fails the barrier, and the member ends its
//! pause of writes. Renamed messages keep their earlier names in JSON, as the other host may run an
//! earlier version.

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

/// A message from the barrier to a member.
#[derive(Serialize, Deserialize)]
enum BarrierCommand {
    /// Stop writes for at most this long.
    Hold(Duration),
    /// Confirm that writes are still stopped.
    Confirm,
    /// Allow writes again. This command gets no answer.
    Release,
    /// The result of what the member waits for: first the opening of the barrier, then the whole
    /// group.
    #[serde(rename = "Go")]
    WaitEnded(Result<()>),
}

/// A message from a member to the barrier.
#[derive(Serialize, Deserialize)]
enum MemberReport {
    /// The member has arrived at the barrier.
    #[serde(rename = "Came")]
    Arrived,
    /// The member has fixed its point in time.
    Passed,
    /// The result of `Hold` or `Confirm`.
    #[serde(rename = "Did")]
    CommandResult(Result<()>),
}

fn encode(message: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(message).unwrap_or_default()
}

fn connection_lost() -> Error {
    Error::unavailable(
        ErrorCode::GroupBroken,
        "the connection to the host of a member was lost, so the group backup failed",
    )
}

/// Represents a member of another host at the barrier.
#[derive(Clone)]
struct MemberProxy {
    waits_for_transactions: bool,
    commands: mpsc::UnboundedSender<BarrierCommand>,
    answers: Arc<tokio::sync::Mutex<mpsc::UnboundedReceiver<Result<()>>>>,
}

impl MemberProxy {
    async fn request(&self, command: BarrierCommand) -> Result<()> {
        self.commands.send(command).map_err(|_| connection_lost())?;
        self.answers.lock().await.recv().await.ok_or_else(connection_lost)?
    }
}

#[async_trait]
impl Writers for MemberProxy {
    fn waits_for_transactions(&self) -> bool {
        self.waits_for_transactions
    }

    async fn hold(&self, max_duration: Duration) -> Result<Box<dyn WriteHold>> {
        self.request(BarrierCommand::Hold(max_duration)).await.map(|()| Box::new(self.clone()) as _)
    }
}

#[async_trait]
impl WriteHold for MemberProxy {
    async fn confirm(&mut self) -> Result<()> {
        self.request(BarrierCommand::Confirm).await
    }

    async fn release(self: Box<Self>) -> Result<()> {
        self.commands.send(BarrierCommand::Release).map_err(|_| connection_lost())
    }
}

impl Agent {
    /// Runs on the first host. It adds a proxy for the calling member to the barrier, and passes
    /// messages both ways until the call's input ends.
    pub(crate) async fn join_barrier(
        &self,
        verb: JoinBarrier,
        context: &CallContext,
    ) -> Result<Done> {
        let (commands, mut outgoing) = mpsc::unbounded_channel();
        let (answer_sender, answers) = mpsc::unbounded_channel();
        let proxy = MemberProxy {
            waits_for_transactions: verb.waits_for_transactions,
            commands,
            answers: Arc::new(answers.into()),
        };
        let member = self.barriers.join(&verb.barrier, Arc::new(proxy.clone()), &context.progress);
        // Each wait blocks, so it runs in a task of its own, which sends the result to the member.
        let spawn_wait = |wait_for: fn(&dyn BarrierMember) -> Result<()>| {
            let member = member.clone();
            let commands = proxy.commands.clone();
            tokio::spawn(async move {
                commands
                    .send(BarrierCommand::WaitEnded(blocking(move || wait_for(&*member)).await))
                    .is_ok()
            });
        };
        let receive_reports = async {
            while let Some(report) = next_report(&context.streams).await {
                match report {
                    MemberReport::Arrived => spawn_wait(|member| member.wait_until_open()),
                    MemberReport::Passed => {
                        member.report_point_fixed();
                        spawn_wait(|member| member.wait_for_all());
                    }
                    MemberReport::CommandResult(result) => drop(answer_sender.send(result)),
                }
            }
        };
        let send_commands = async {
            while let Some(command) = outgoing.recv().await {
                let _ = context.streams.send_chunk(encode(&command)).await;
            }
        };
        tokio::select! { () = receive_reports => {}, () = send_commands => {} }
        context.progress.cancel();
        Ok(Done {})
    }
}

async fn next_report(streams: &CallStreams) -> Option<MemberReport> {
    serde_json::from_slice(&streams.read_input().await?).ok()
}

/// A capture on this host whose barrier is on the first host. It leaves the barrier when it is
/// dropped.
pub(crate) struct RemoteMember {
    reports: mpsc::Sender<Vec<u8>>,
    outcomes: Mutex<std::sync::mpsc::Receiver<Result<()>>>,
    progress: Progress,
}

impl RemoteMember {
    /// Joins the barrier on the first host, and starts the task that performs its commands.
    pub async fn join(
        first_host: &mainstay_rpc::AgentClient,
        barrier: &GroupBarrier,
        writers: Arc<dyn Writers>,
        progress: &Progress,
    ) -> Result<Self> {
        // The channel has room for all messages of a member.
        let (reports, input) = mpsc::channel(8);
        let (outcome_sender, outcomes) = std::sync::mpsc::channel();
        let verb = JoinBarrier {
            barrier: barrier.clone(),
            waits_for_transactions: writers.waits_for_transactions(),
        };
        let commands = first_host.call_with_input(&verb, Some(input), progress).await?;
        tokio::spawn(follow_commands(commands, writers, reports.downgrade(), outcome_sender));
        Ok(RemoteMember { reports, outcomes: Mutex::new(outcomes), progress: progress.clone() })
    }

    /// Blocks until the first host reports the end of the current wait.
    fn wait(&self) -> Result<()> {
        while !self.progress.is_cancelled() {
            match self.outcomes.lock().recv_timeout(CANCEL_POLL_INTERVAL) {
                Err(RecvTimeoutError::Timeout) => {}
                outcome => return outcome.map_err(|_| connection_lost())?,
            }
        }
        Err(cancelled())
    }
}

/// Performs the barrier's commands on this host until their stream ends, and then allows writes
/// again. `reports` is weak, so that dropping the [`RemoteMember`] closes the call's input.
async fn follow_commands(
    mut commands: ChunkStream,
    writers: Arc<dyn Writers>,
    reports: mpsc::WeakSender<Vec<u8>>,
    outcome_sender: std::sync::mpsc::Sender<Result<()>>,
) {
    let mut write_hold: Option<Box<dyn WriteHold>> = None;
    let report_result = |result| {
        reports.upgrade().is_some_and(|reports| {
            reports.try_send(encode(&MemberReport::CommandResult(result))).is_ok()
        })
    };
    while let Some(command) =
        commands.next().await.and_then(|chunk| serde_json::from_slice(&chunk.ok()?).ok())
    {
        match (command, &mut write_hold) {
            (BarrierCommand::Hold(max_duration), _) => {
                _ = report_result(
                    writers.hold(max_duration).await.map(|hold| write_hold = Some(hold)),
                );
            }
            (BarrierCommand::Confirm, Some(hold)) => drop(report_result(hold.confirm().await)),
            (BarrierCommand::Confirm, None) => drop(report_result(Err(connection_lost()))),
            (BarrierCommand::Release, _) => release(write_hold.take()).await,
            (BarrierCommand::WaitEnded(outcome), _) => drop(outcome_sender.send(outcome)),
        }
    }
    release(write_hold).await;
}

async fn release(write_hold: Option<Box<dyn WriteHold>>) {
    if let Some(hold) = write_hold
        && let Err(e) = hold.release().await
    {
        tracing::warn!("a pause of writes was not ended and will end by itself: {e}");
    }
}

impl CaptureGate for RemoteMember {
    fn wait_until_open(&self) -> Result<()> {
        self.reports.try_send(encode(&MemberReport::Arrived)).map_err(|_| connection_lost())?;
        self.wait()
    }

    fn report_point_fixed(&self) {
        // If the connection is lost, the next wait reports that.
        let _ = self.reports.try_send(encode(&MemberReport::Passed));
    }
}

impl BarrierMember for RemoteMember {
    fn wait_for_all(&self) -> Result<()> {
        self.wait()
    }
}
