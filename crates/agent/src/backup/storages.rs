//! Verbs about a storage as a whole.

use crate::agent::{Act, Agent};
use mainstay_drivers::traffic::MeterReading;
use mainstay_model::Result;
use mainstay_rpc::verbs::StorageTraffic;

impl Agent {
    pub(crate) async fn storage_traffic(&self, _: StorageTraffic, _: &Act) -> Result<Vec<MeterReading>> {
        Ok(self.parts.storages.traffic())
    }
}
