//! Detects cloned machines. A machine that lacks its host's address reports that to the first host.
//! If the host is running elsewhere, this machine is a clone.

use mainstay_agent::lacks_address;
use mainstay_control::App;
use mainstay_model::{
    claim::ReplacementCause,
    fleet::{AGENT_PORT, Host},
};
use mainstay_rpc::{AgentClient, verbs::peers::ReportMissingAddress};
use std::{
    net::IpAddr,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tokio::time::{sleep, timeout};

const REPORT_INTERVAL: Duration = Duration::from_secs(10);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// Reports the missing address of a joined host until the machine has it, and logs an error if the
/// machine is a clone.
pub(super) async fn watch_as_member(first: AgentClient, name: String, address: IpAddr) {
    let mut is_logged = false;
    while lacks_address(address) {
        let reply = timeout(REPORT_INTERVAL, first.call(&ReportMissingAddress {})).await;
        let is_clone = matches!(reply, Ok(Ok(true)));
        if is_clone && !is_logged {
            is_logged = true;
            tracing::error!(
                "this machine is a clone of host {name}, which runs at {address}; stop it with `mainstay down --engines`"
            );
        }
        sleep(REPORT_INTERVAL).await;
    }
}

/// Whether a control plane of this installation answers at the address. A control plane always
/// replies `true` if the report comes from a machine with the first host's identity.
pub(super) async fn is_original_at(data_dir: &Path, address: IpAddr) -> bool {
    let original = AgentClient::remote(
        mainstay_agent::dial(data_dir, (address, AGENT_PORT).into(), None),
        "no answer",
    );
    matches!(timeout(ANSWER_TIMEOUT, original.call(&ReportMissingAddress {})).await, Ok(Ok(true)))
}

/// Makes the control plane step down if its original answers at the missing address. Returns when
/// the machine has the address.
pub(super) async fn watch_as_first_host(app: Arc<App>, first: Host, data_dir: PathBuf) {
    let Some((address, local)) = first.address.zip(first.local_address()) else { return };
    while lacks_address(local) {
        // If the address has appeared meanwhile, this machine has answered itself.
        if is_original_at(&data_dir, address).await && lacks_address(local) {
            app.leadership.step_down(ReplacementCause::CloneOf { address });
        }
        sleep(REPORT_INTERVAL).await;
    }
}
