//! `mainstay down --hand-over`: asks the control plane to promote replicas on other hosts in place
//! of the primaries here. Other hosts call it on its port, and the first host on a socket of its
//! own.

use super::{data_dir, membership};
use async_trait::async_trait;
use mainstay_cli::output::note;
use mainstay_control::{App, requests::hosts::shutdown};
use mainstay_drivers::progress::Progress;
use mainstay_model::{Error, ErrorCode, HostId, Result};
use mainstay_rpc::{
    AgentClient, CallStreams, IncomingCall, Verb, VerbHandler,
    verbs::{IsFirstHostAlertHandled, peers::HandOverPrimaries},
};
use std::{path::Path, sync::Arc, time::Duration};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

const SOCKET: &str = "control.sock";
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);

/// Asks for the hand-over and prints the result. The host shuts down in any case, so a failure is
/// only a warning.
pub(super) async fn run(data_dir: &Path) {
    match request_hand_over(data_dir).await {
        Ok(sentences) => sentences.into_iter().for_each(note),
        Err(e) => note(format!("warning: the primaries on this host were not handed over: {e}")),
    }
}

async fn request_hand_over(data_dir: &Path) -> Result<Vec<String>> {
    if data_dir::lock_holder(data_dir).is_none() {
        return Err(Error::unavailable(
            ErrorCode::AgentUnreachable,
            "Mainstay is not running here",
        ));
    }
    let unreachable = "the control plane does not answer";
    // A standby that runs the control plane has joined too. Unlike an agent, it has a
    // `server.json`, in which the API records its address.
    let is_agent = membership::has_joined(data_dir) && !data_dir.join("server.json").exists();
    let control = if is_agent {
        membership::connect_to_first_host(data_dir, unreachable)?
    } else {
        AgentClient::local(data_dir::socket(data_dir, SOCKET)?)?
    };
    // This call only tests quickly that the control plane answers, before the long wait below. Any
    // reply will do, a refusal too.
    let reply = timeout(ANSWER_TIMEOUT, control.call(&IsFirstHostAlertHandled {})).await;
    if reply.ok().is_none_or(|reply| reply.is_err_and(|e| e.code == ErrorCode::AgentUnreachable)) {
        return Err(Error::unavailable(ErrorCode::AgentUnreachable, unreachable));
    }
    let timed_out = |_| {
        Error::timed_out(format!(
            "the control plane has not finished within {} s",
            shutdown::MAX_HANDOVER_DURATION.as_secs()
        ))
    };
    timeout(shutdown::MAX_HANDOVER_DURATION, control.call(&HandOverPrimaries {}))
        .await
        .map_err(timed_out)?
}

/// Handles [`HandOverPrimaries`] from `host`, where `None` is the first host.
pub(super) async fn perform(app: &App, host: Option<HostId>) -> Result<String> {
    let sentences = Box::pin(shutdown::hand_over(app, host)).await?;
    serde_json::to_string(&sentences).map_err(Error::internal)
}

/// Serves the socket of the first host until `stop`.
pub(super) fn serve(app: Arc<App>, data_dir: &Path, stop: &CancellationToken) -> Result<()> {
    let socket = data_dir::socket(data_dir, SOCKET)?;
    let stopped = stop.clone().cancelled_owned();
    tokio::spawn(async move {
        if let Err(e) = mainstay_rpc::serve(&socket, Arc::new(FirstHostHandler(app)), stopped).await
        {
            tracing::error!("this host cannot hand its primaries over when it shuts down: {e}");
        }
    });
    Ok(())
}

struct FirstHostHandler(Arc<App>);

#[async_trait]
impl VerbHandler for FirstHostHandler {
    fn allows(&self, verb: &str) -> bool {
        verb == HandOverPrimaries::NAME
    }

    async fn perform(&self, _: IncomingCall, _: Progress, _: CallStreams) -> Result<String> {
        perform(&self.0, None).await
    }
}
