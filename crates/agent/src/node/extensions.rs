//! Database extensions.

use crate::{
    agent::{Act, Agent},
    node::lifecycle::Entry,
};
use mainstay_drivers::engine::Extensions;
use mainstay_model::{Error, ErrorCode, Result, engine::Extension};
use mainstay_rpc::verbs::{Done, ListExtensions, SetExtension};

impl Agent {
    fn extensions(&self, engine: &str) -> Result<&dyn Extensions> {
        let engine = self.engine(engine)?;
        let none = || Error::conflict(ErrorCode::NoExtensions, format!("{} does not support extensions", engine.info().title));
        engine.abilities().extensions.ok_or_else(none)
    }

    pub(crate) async fn list_extensions(&self, verb: ListExtensions, _: &Act) -> Result<Vec<Extension>> {
        self.registry.get(&verb.plan.id)?;
        self.extensions(&verb.plan.engine)?.list(&self.node(&verb.plan).await?).await
    }

    pub(crate) async fn set_extension(&self, verb: SetExtension, act: &Act) -> Result<Done> {
        let _held = self.enter(&verb.plan, act, Entry::Known).await?;
        let (node, extensions) = (self.complete(&verb.plan).await?, self.extensions(&verb.plan.engine)?);
        match verb.wanted {
            true => extensions.create(&node, &verb.name).await?,
            false => extensions.remove(&node, &verb.name).await?,
        }
        Ok(Done {})
    }
}
