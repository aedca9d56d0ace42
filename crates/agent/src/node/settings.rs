//! Starts a node and applies its settings. If the engine refuses new settings, the node starts with
//! those of its last successful start. The refused settings and the engine's error are kept until
//! the settings are changed.

use crate::{
    agent::{Agent, CallContext},
    node::{
        lifecycle::IfUnknown,
        membership::StartMode,
        ready::{AwaitedInstance, START_FAILED, is_ready},
        registry::{Record, instance_id},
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
use mainstay_rpc::verbs::{ConfigureNode, Done, LimitNode};

/// Whether a start has other settings to fall back to.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Attempt {
    /// The start tries new settings, so it fails as soon as the process ends.
    Trial,
    Final,
}

impl Agent {
    /// Applies the plan's settings. A stopped node gets them at its next start.
    pub(crate) async fn configure_node(
        &self,
        verb: ConfigureNode,
        context: &CallContext,
    ) -> Result<ConfigureOutcome> {
        let _lock = self.lock_node(&verb.plan, context, IfUnknown::Refuse).await?;
        if !self.is_running(&verb.plan.id).await? {
            return Ok(ConfigureOutcome::Unchanged);
        }
        let node = self.initialised_node(&verb.plan).await?;
        self.configure(self.engine(&verb.plan.engine)?.as_ref(), &node).await
    }

    /// Sets the node's CPU and memory limits.
    pub(crate) async fn limit_node(&self, verb: LimitNode, _: &CallContext) -> Result<Done> {
        self.registry.get(&verb.node)?;
        self.config.runtime.set_limits(&instance_id(&verb.node), verb.limits).await?;
        Ok(Done {})
    }

    /// Starts the node and waits until it is ready, with the previous settings if the new ones
    /// fail. Returns the specification of the service that runs.
    pub(crate) async fn start_with_fallback(
        &self,
        engine: &dyn Engine,
        node: &Node,
        context: &CallContext,
        start: StartMode,
    ) -> Result<ServiceSpec> {
        let record = self.registry.get(&node.plan.id)?;
        if self.is_running(&node.plan.id).await? {
            return self.launch(engine, node, context, start, Attempt::Final).await;
        }
        // This is recorded first, because a start that is interrupted may leave the server running.
        let revision = engine.server()?.service_revision();
        self.registry.change(&node.plan.id, |r| r.service_revision = Some(revision)).await?;
        Box::pin(self.set_rules_and_limits(&node.plan)).await;
        let wanted = node.plan.tuning();
        let fallback = record
            .runs_with
            .map(|last_good| with_custom_parameters_of(engine, last_good, &wanted))
            .filter(|settings| *settings != wanted);
        let attempt = if fallback.is_some() { Attempt::Trial } else { Attempt::Final };
        let first_error = match self.launch(engine, node, context, start, attempt).await {
            Ok(service) => {
                self.record_settings(node, wanted).await?;
                return Ok(service);
            }
            Err(e) if e.code == START_FAILED => e,
            Err(e) => return Err(e),
        };
        let Some(previous) = fallback else { return Err(first_error) };
        tracing::warn!(node = %node.plan.name, "does not start with {}; using the previous settings: {first_error}", wanted.describe_changes_from(&previous));
        self.config.runtime.stop(&instance_id(&node.plan.id), StopMode::Kill).await?;
        let with_previous = Node { plan: node.plan.with_tuning(&previous), ..node.clone() };
        // If this fails too, the settings were not the cause, and the first error counts.
        let Ok(service) = self.launch(engine, &with_previous, context, start, Attempt::Final).await
        else {
            return Err(first_error);
        };
        let refused =
            RefusedSettings { refused: wanted, runs_with: previous, why: first_error.message };
        self.registry.change(&node.plan.id, |r| r.refused = Some(refused)).await?;
        Ok(service)
    }

    /// Starts the process with the settings of `node`, unless it runs, and waits until it is ready.
    async fn launch(
        &self,
        engine: &dyn Engine,
        node: &Node,
        context: &CallContext,
        start: StartMode,
        attempt: Attempt,
    ) -> Result<ServiceSpec> {
        let server = engine.server()?;
        let startable = server.prepare_start(node).await?;
        let bootstrap = if start == StartMode::Bootstrap {
            self.multi_primary(node)?.bootstrap()
        } else {
            None
        };
        let service = match bootstrap {
            Some(bootstrap) => bootstrap.bootstrap_service(&startable),
            None => server.service(&startable),
        };
        self.ensure_instance(node, &instance_id(&node.plan.id), &service).await?;
        self.wait_until(
            &AwaitedInstance {
                is_trial: attempt == Attempt::Trial,
                ..AwaitedInstance::for_node(node, &service, &context.progress)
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
        // The first call has all settings, so that the server itself can refuse some.
        let configured = engine.configure(node).await?;
        let mut applied = node.plan.tuning();
        let record = self.registry.get(&node.plan.id)?;
        if configured == ConfigureOutcome::RestartNeeded
            && let Some(previous) = record.runs_with
        {
            applied = without_restart_settings(engine, node, &previous);
            engine
                .configure(&Node { plan: node.plan.with_tuning(&applied), ..node.clone() })
                .await?;
        }
        self.record_settings(node, applied).await?;
        Ok(configured)
    }

    /// Records the settings that the node runs with, and forgets those that were refused.
    async fn record_settings(&self, node: &Node, settings: EngineConfig) -> Result<()> {
        let update = |record: &mut Record| {
            record.runs_with = Some(settings);
            record.refused = None;
        };
        self.registry.change(&node.plan.id, update).await
    }
}

/// Returns `previous` with the application's own parameters of `wanted`. Those cannot fail a start,
/// and may be secrets, which must not be reported among the refused settings.
fn with_custom_parameters_of(
    engine: &dyn Engine,
    mut previous: EngineConfig,
    wanted: &EngineConfig,
) -> EngineConfig {
    let is_custom = |name: &str| engine.custom_parameter(name).is_some();
    previous.settings.retain(|name, _| !is_custom(name));
    previous
        .settings
        .extend(wanted.settings.clone().into_iter().filter(|(name, _)| is_custom(name)));
    previous
}

/// Returns the plan's settings, except that those which need a restart keep their value from
/// `previous`.
fn without_restart_settings(
    engine: &dyn Engine,
    node: &Node,
    previous: &EngineConfig,
) -> EngineConfig {
    let mut settings = node.plan.settings.clone();
    for parameter in engine
        .parameters(&node.plan.version)
        .into_iter()
        .filter(|parameter| parameter.needs_restart)
    {
        match previous.settings.get(&parameter.name) {
            Some(value) => settings.insert(parameter.name, value.clone()),
            None => settings.remove(&parameter.name),
        };
    }
    EngineConfig { settings, server_defaults: previous.server_defaults }
}
