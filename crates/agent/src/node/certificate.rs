//! Installs the certificate of a node that handles TLS itself.

use crate::agent::{Agent, CallContext};
use mainstay_model::{Error, Result};
use mainstay_rpc::verbs::{Done, SetNodeCertificate};

impl Agent {
    /// This verb changes no data and is repeated every few seconds, so it does not wait for the
    /// node's lock.
    pub(crate) async fn set_node_certificate(
        &self,
        verb: SetNodeCertificate,
        _: &CallContext,
    ) -> Result<Done> {
        let plan = self.registry.get(&verb.node)?.plan;
        let engine = self.engine(&plan.engine)?;
        let unsupported =
            || Error::malformed(format!("nodes of {} have no certificates", engine.info().title));
        let certificates = engine.capabilities().certificates.ok_or_else(unsupported)?;
        certificates.install(&self.node(&plan).await?, &verb.pem).await?;
        Ok(Done {})
    }
}
