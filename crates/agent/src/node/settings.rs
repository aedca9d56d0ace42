//! Starts a node even if the engine refuses its new settings: then it gets those of its last
//! successful start. The refused settings and the engine's error are kept until the settings are
//! changed.

use crate::{
    agent::{Agent, CallContext},
    node::{
        membership::Start,
        ready::{AwaitedInstance, START_FAILED, is_ready},
        registry::instance_id,
    },
};
use mainstay_drivers::{
    engine::{ConfigureOutcome, Engine, Node, ServiceSpec},
    runtime::StopMode,
};
use mainstay_model::{
    Result,
    engine::{EngineConfig, RefusedSettings},
};

impl Agent {
    pub(crate) async fn limit_node(
        &self,
        verb: mainstay_rpc::verbs::LimitNode,
        _: &CallContext,
    ) -> Result<mainstay_rpc::verbs::Done> {
        self.registry.get(&verb.node)?;
        self.config
            .runtime
            .set_limits(&crate::node::registry::instance_id(&verb.node), verb.limits)
            .await
            .map(|()| mainstay_rpc::verbs::Done {})
    }

    /// Starts the node and waits until it is ready. Returns how it was started.
    pub(crate) async fn come_up(
        &self,
        engine: &dyn Engine,
        node: &Node,
        context: &CallContext,
        start: Start,
    ) -> Result<ServiceSpec> {
        let record = self.registry.get(&node.plan.id)?;
        if self.is_running(&node.plan.id).await? {
            return self.launch(engine, node, context, start, false).await;
        }
        // This is recorded first, because a start that is interrupted may leave the server running.
        let revision = engine.server()?.service_revision();
        self.registry.change(&node.plan.id, |r| r.service_revision = Some(revision)).await?;
        Box::pin(self.set_rules_and_limits(&node.plan)).await;
        let wanted = node.plan.tuning();
        let before = record.runs_with.filter(|before| *before != wanted);
        let failed = match self.launch(engine, node, context, start, before.is_some()).await {
            Ok(service) => {
                self.registry
                    .change(&node.plan.id, |r| (r.runs_with, r.refused) = (Some(wanted), None))
                    .await?;
                return Ok(service);
            }
            Err(e) if e.code == START_FAILED => e,
            Err(e) => return Err(e),
        };
        let Some(before) = before else { return Err(failed) };
        tracing::warn!(node = %node.plan.name, "does not start with {}; using the previous settings: {failed}", wanted.describe_changes_from(&before));
        self.config.runtime.stop(&instance_id(&node.plan.id), StopMode::Kill).await?;
        let as_before = Node { plan: node.plan.with_tuning(&before), ..node.clone() };
        // If this fails too, the settings were not the cause, and the first error counts.
        let Ok(service) = self.launch(engine, &as_before, context, start, false).await else {
            return Err(failed);
        };
        let refused = RefusedSettings { refused: wanted, runs_with: before, why: failed.message };
        self.registry.change(&node.plan.id, |r| r.refused = Some(refused)).await?;
        Ok(service)
    }

    async fn launch(
        &self,
        engine: &dyn Engine,
        node: &Node,
        context: &CallContext,
        start: Start,
        is_trial: bool,
    ) -> Result<ServiceSpec> {
        let server = engine.server()?;
        let startable = server.prepare_start(node).await?;
        let alone =
            if start == Start::First { self.multi_primary(node)?.bootstrap() } else { None };
        let service = alone.map_or_else(
            || server.service(&startable),
            |alone| alone.bootstrap_service(&startable),
        );
        self.ensure_instance(node, &instance_id(&node.plan.id), &service).await?;
        self.wait_until(
            &AwaitedInstance {
                is_trial,
                ..AwaitedInstance::served(node, &service, &context.progress)
            },
            is_ready,
        )
        .await?;
        Ok(service)
    }

    /// Applies what does not need a restart. Other settings are not written to the configuration
    /// yet, so that a crashed server starts as before.
    pub(crate) async fn configure(
        &self,
        engine: &dyn Engine,
        node: &Node,
    ) -> Result<ConfigureOutcome> {
        // With all settings, so that the server itself can refuse some.
        let configured = engine.configure(node).await?;
        let mut now = node.plan.tuning();
        let before = self.registry.get(&node.plan.id)?.runs_with;
        if let Some(before) = before.filter(|_| configured == ConfigureOutcome::RestartNeeded) {
            now = untried(engine, node, &before);
            engine.configure(&Node { plan: node.plan.with_tuning(&now), ..node.clone() }).await?;
        }
        self.registry
            .change(&node.plan.id, |r| (r.runs_with, r.refused) = (Some(now), None))
            .await?;
        Ok(configured)
    }
}

/// The plan's settings, but those that need a restart keep their value from `before`.
fn untried(engine: &dyn Engine, node: &Node, before: &EngineConfig) -> EngineConfig {
    let mut settings = node.plan.settings.clone();
    for parameter in engine.parameters(&node.plan.version).into_iter().filter(|p| p.needs_restart) {
        match before.settings.get(&parameter.name) {
            Some(value) => settings.insert(parameter.name, value.clone()),
            None => settings.remove(&parameter.name),
        };
    }
    EngineConfig { settings, server_defaults: before.server_defaults }
}
