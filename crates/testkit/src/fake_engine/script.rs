//! Runs scripts on the restored data of the fake engine.

use super::{FakeEngine, database::append_to_log};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::{Exposure, Node},
    script::{MaskReport, Masking, RowChange, ScriptRunner},
};
use mainstay_model::{Error, ErrorCode};

#[async_trait]
impl ScriptRunner for FakeEngine {
    /// Appends the script as a row. The script `?` fails.
    async fn run(&self, node: &Node, script: &str) -> Result<()> {
        self.faults.before("engine.script").await?;
        assert_eq!(node.exposure, Exposure::Isolated, "a script runs before anybody can connect");
        let server = self
            .server_on(&node.paths.data)
            .ok_or_else(|| Error::unavailable("connect".into(), "connection refused"))?;
        match script {
            "?" => Err(Error::failed(ErrorCode::ScriptFailed, "what is that?")),
            row => append_to_log(&server.data, row),
        }
    }

    /// The script `idle` reports that it has matched no row.
    async fn mask(&self, node: &Node, masking: &Masking) -> Result<MaskReport> {
        self.run(node, &masking.script).await?;
        let rows = Some(u64::from(masking.script != "idle"));
        let change = RowChange { line: 1, keyword: "INSERT".into(), rows };
        Ok(MaskReport { changes: vec![change], notes: vec![] })
    }
}
