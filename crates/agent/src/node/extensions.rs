//! Lists, creates and removes database extensions.

use crate::{
    agent::{Agent, CallContext},
    node::{heartbeat::with_heartbeat, lifecycle::IfUnknown},
};
use mainstay_drivers::engine::{Extensions, NodePlan};
use mainstay_model::{Error, ErrorCode, Result, engine::Extension};
use mainstay_rpc::verbs::{
    CreateExtensionInSchema, Done, ListExtensions, ListExtensionsIn, SetExtension, SetExtensionIn,
    UpdateExtensions,
};

impl Agent {
    fn extensions(&self, engine: &str) -> Result<&dyn Extensions> {
        let engine = self.engine(engine)?;
        let unsupported = || {
            Error::conflict(
                ErrorCode::NoExtensions,
                format!("{} does not support extensions", engine.info().title),
            )
        };
        engine.capabilities().extensions.ok_or_else(unsupported)
    }

    pub(crate) async fn list_extensions(
        &self,
        verb: ListExtensions,
        _: &CallContext,
    ) -> Result<Vec<Extension>> {
        self.read_extensions(&verb.plan, None).await
    }

    pub(crate) async fn list_extensions_in(
        &self,
        verb: ListExtensionsIn,
        _: &CallContext,
    ) -> Result<Vec<Extension>> {
        self.read_extensions(&verb.plan, Some(&verb.database)).await
    }

    async fn read_extensions(
        &self,
        plan: &NodePlan,
        database: Option<&str>,
    ) -> Result<Vec<Extension>> {
        self.registry.get(&plan.id)?;
        self.extensions(&plan.engine)?.list(&self.node(plan).await?, database).await
    }

    pub(crate) async fn set_extension(
        &self,
        verb: SetExtension,
        context: &CallContext,
    ) -> Result<Done> {
        self.change_extension(verb, None, context).await
    }

    pub(crate) async fn set_extension_in(
        &self,
        verb: SetExtensionIn,
        context: &CallContext,
    ) -> Result<Done> {
        let SetExtensionIn { plan, database, name, wanted } = verb;
        self.change_extension(SetExtension { plan, name, wanted }, Some(&database), context).await
    }

    pub(crate) async fn create_extension_in_schema(
        &self,
        verb: CreateExtensionInSchema,
        context: &CallContext,
    ) -> Result<Done> {
        let _lock = self.lock_node(&verb.plan, context, IfUnknown::Refuse).await?;
        let node = self.initialised_node(&verb.plan).await?;
        self.extensions(&verb.plan.engine)?
            .create_in_schema(&node, verb.database.as_deref(), &verb.name, &verb.schema)
            .await?;
        Ok(Done {})
    }

    /// Updates the primary's extensions to the versions of its build, and returns a warning for
    /// each one that fails. It does not call `lock_node`, which would refuse it as outdated: the
    /// upgrade's restarts of the node have a newer generation than the upgrade itself.
    pub(crate) async fn update_extensions(
        &self,
        verb: UpdateExtensions,
        context: &CallContext,
    ) -> Result<Vec<String>> {
        self.registry.get(&verb.plan.id)?;
        let node = self.node(&verb.plan).await?;
        let updating = self.extensions(&verb.plan.engine)?.update_all(&node);
        let warnings = with_heartbeat(&context.progress, "updating the extensions", updating).await;
        self.health.check_extensions_soon(&verb.plan.id);
        warnings
    }

    async fn change_extension(
        &self,
        verb: SetExtension,
        database: Option<&str>,
        context: &CallContext,
    ) -> Result<Done> {
        let _lock = self.lock_node(&verb.plan, context, IfUnknown::Refuse).await?;
        let node = self.initialised_node(&verb.plan).await?;
        let extensions = self.extensions(&verb.plan.engine)?;
        match verb.wanted {
            true => extensions.create(&node, database, &verb.name).await?,
            false => extensions.remove(&node, database, &verb.name).await?,
        }
        self.health.check_extensions_soon(&verb.plan.id);
        Ok(Done {})
    }
}
