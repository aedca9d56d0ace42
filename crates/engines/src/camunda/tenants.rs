//! Refuses a cluster with several physical tenants, which Camunda has from 8.10. Each has its own
//! backup store, and Mainstay copies only one.

use crate::http::{Api, elements};
use mainstay_drivers::Result;
use mainstay_model::{Error, ErrorCode};
use reqwest::Method;
use serde_json::Value;
use std::collections::BTreeSet;

/// Fails if the cluster's topology lists several tenants. If a cluster hides its topology,
/// [`require_one_tenant_in_backup`] finds them.
pub(super) async fn require_one_tenant_in_cluster(gateway: &Api) -> Result<()> {
    let response = gateway.fetch(Method::GET, "/actuator/cluster", None).await?;
    if response.status.is_server_error() {
        return Err(gateway.refusal_error("asking for its physical tenants", &response));
    }
    if lists_several_tenants(&response.body) { Err(several_tenants_error()) } else { Ok(()) }
}

/// Fails if Zeebe's backup report covers several tenants. Each tenant numbers its partitions from
/// 1.
pub(super) fn require_one_tenant_in_backup(report: &Value) -> Result<()> {
    let mut numbers = BTreeSet::new();
    let has_duplicate = elements(&report["details"])
        .filter_map(|partition| partition["partitionId"].as_u64())
        .any(|number| !numbers.insert(number));
    if has_duplicate || lists_several_tenants(report) {
        Err(several_tenants_error())
    } else {
        Ok(())
    }
}

fn lists_several_tenants(response: &Value) -> bool {
    elements(&response["physicalTenants"]).count() > 1
}

fn several_tenants_error() -> Error {
    Error::conflict(
        ErrorCode::NotSupported,
        "the cluster has several physical tenants, and a backup by Mainstay would have only one of \
         them; back it up with Camunda's own tools",
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_partition_number_that_repeats_shows_another_tenant() {
        let report = |numbers: &[u64]| {
            let details: Vec<Value> = numbers.iter().map(|n| json!({ "partitionId": n })).collect();
            json!({ "details": details })
        };
        assert!(require_one_tenant_in_backup(&report(&[1, 2, 3])).is_ok());
        assert!(require_one_tenant_in_backup(&report(&[1, 2, 1])).is_err());
    }
}
