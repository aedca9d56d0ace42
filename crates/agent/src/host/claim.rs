//! Refuses calls from a control plane that was replaced, and cuts a replaced first host off from
//! the other hosts.
//!
//! A claim is the rank of a control plane, which it sends with every call. A control plane that
//! replaces another, after a recovery or a takeover, has a higher claim.

use crate::{
    agent::{Agent, CallContext},
    host::{
        claim_state::CLAIM_FILE,
        files::{blocking, write_json},
    },
    node::registry::instance_id,
};
use futures::future::BoxFuture;
use mainstay_drivers::{progress::Progress, runtime::StopMode};
use mainstay_model::{
    Result,
    claim::{LeadershipClaim, ReplacementCause},
};
use mainstay_rpc::{
    CallStreams, IncomingCall, Verb,
    verbs::{SetTunnels, ShowClaim},
};

impl Agent {
    /// Refuses a call from a control plane, or from the agent beside it, if that control plane was
    /// replaced. A claim that is higher than the known one is saved. `ShowClaim` is never refused,
    /// so that a control plane can learn the highest claim.
    pub async fn check_claim(&self, call: &IncomingCall) -> Result<()> {
        if call.claim > self.claims.highest.get() {
            let _saving = self.claims.saving.lock().await;
            // Another call may have raised the claim while this one waited for the lock.
            self.set_claim(call.claim.clone().max(self.claims.highest.get())).await;
        }
        let highest = self.claims.highest.get();
        if call.claim < highest && call.verb != ShowClaim::NAME {
            return Err(
                ReplacementCause::By { claim: highest, source: "another host".into() }.to_error()
            );
        }
        Ok(())
    }

    /// Makes `claim` the highest known claim, and saves it. On a full disk the claim holds only
    /// until the agent restarts, and the next call brings it again.
    pub async fn set_claim(&self, claim: LeadershipClaim) {
        if claim == self.claims.highest.get() {
            return;
        }
        tracing::info!("this host now obeys the Mainstay on machine {}", claim.machine);
        self.claims.highest.set(claim.clone());
        let file = self.config.data_dir.join(CLAIM_FILE);
        if let Err(e) = blocking(move || write_json(&file, &claim)).await {
            tracing::warn!("the claim of the control plane could not be saved: {e}");
        }
    }

    pub(crate) async fn show_claim(
        &self,
        _: ShowClaim,
        _: &CallContext,
    ) -> Result<LeadershipClaim> {
        Ok(self.claims.highest.get())
    }

    /// Cuts this host off from the other hosts, which now know another machine under this host's
    /// identity. Call it in place of [`Agent::run_failover`].
    pub fn retire(&self) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            self.claims.retire();
            if self.failover.setup.lock().coordination.hosts.len() < 2 {
                return Ok(());
            }
            self.stop_etcd().await?;
            for record in self.registry.all() {
                // A primary with candidates for a failover is killed, as nobody renews its lease
                // and one of them takes over.
                if !self.failover.saved_state(&record.plan.id)?.candidates.is_empty() {
                    self.config.runtime.stop(&instance_id(&record.plan.id), StopMode::Kill).await?;
                }
            }
            // An empty table closes all tunnels to the other hosts.
            let context = CallContext {
                generation: 0,
                progress: Progress::default(),
                streams: CallStreams::pair().0,
            };
            self.set_tunnels(SetTunnels { tunnels: Default::default() }, &context).await.map(drop)
        })
    }
}
