//! Runs a user's script on restored data, in an isolated instance, before that data can replace a
//! node's.

use crate::{
    agent::{Agent, CallContext},
    node::{
        heartbeat::going_on,
        lifecycle::{Entry, beside_key},
        ready::{AwaitedInstance, is_ready},
        volumes::Label,
    },
    restore::{
        markers::{Marker, Stage},
        stage_restore::isolated,
    },
};
use mainstay_drivers::{
    engine::{Exposure, Node},
    runtime::{InstanceId, StopMode},
    script::ScriptRunner,
};
use mainstay_model::{Error, ErrorCode, Result, backup::Check};
use mainstay_rpc::verbs::MaskStagedData;

/// In the marker, once the script has run. Its detail has the notes, from the second line on.
const CHECK: &str = "script";

impl Agent {
    pub(crate) async fn mask_staged_data(
        &self,
        verb: MaskStagedData,
        act: &CallContext,
    ) -> Result<Vec<String>> {
        let label = Label::parse(&verb.label)?;
        drop(self.enter(&verb.plan, act, Entry::Known).await?);
        let _held = self.locks.hold(beside_key(&verb.plan.id), &act.progress).await?;
        let missing = || {
            Error::conflict(
                ErrorCode::RestoreUnfinished,
                format!("there is no restored data in \"{}\"", label.as_str()),
            )
        };
        let marker = self.markers.get(&verb.plan.id, &label)?.ok_or_else(missing)?;
        let Stage::Ready { mut reply } = marker.stage else { return Err(missing()) };
        if let Some(done) = reply.checks.iter().find(|c| c.name == CHECK) {
            return Ok(done.detail.lines().skip(1).map(String::from).collect());
        }
        let owner = self.owner_of(&verb.plan).await?;
        let paths = self.volumes.prepare_beside(&verb.plan, &label, owner.as_ref())?;
        let node = Node { paths, exposure: Exposure::Isolated, ..self.node(&verb.plan).await? };
        let instance = isolated(&verb.plan.id, &label);
        let ran = self.run_script(&node, &instance, &verb, act).await;
        // The isolated instance always ends here.
        let ended = self.end_isolated(&instance, StopMode::Kill).await;
        self.clear_isolated_files(&verb.plan.id, &label).await?;
        let notes = ran?;
        ended?;
        reply.checks.push(Check::new(CHECK, true, format!("the script ran\n{}", notes.join("\n"))));
        self.markers
            .put(&verb.plan.id, &label, Marker { stage: Stage::Ready { reply }, ..marker })
            .await?;
        Ok(notes)
    }

    async fn run_script(
        &self,
        node: &Node,
        instance: &InstanceId,
        verb: &MaskStagedData,
        act: &CallContext,
    ) -> Result<Vec<String>> {
        let engine = self.engine(&node.plan.engine)?;
        let progress = &act.progress;
        let unable = || {
            Error::conflict(
                ErrorCode::NoScripts,
                format!("{} does not support scripts on restored data", engine.info().title),
            )
        };
        let scripts: &dyn ScriptRunner = engine.capabilities().scripts.ok_or_else(unable)?;
        let mut service = engine.service_for(node).await?;
        service.spec.restarts = 0;
        self.ensure_instance(node, instance, &service).await?;
        let awaited = AwaitedInstance {
            node,
            instance: instance.clone(),
            log_file: &service.spec.log_file,
            ready_within: service.ready_within,
            progress,
            is_trial: false,
        };
        self.wait_until(&awaited, is_ready).await?;
        progress.start_phase("running the script on the restored data");
        let masking = scripts.mask(node, &verb.script, &verb.keep_databases);
        let notes = going_on(progress, "running the script on the restored data", masking).await?;
        self.stop_cleanly(instance, act).await?;
        Ok(notes)
    }
}
