//! Upgrades to a later minor version. The new version runs with the old `metadata.version`, and the
//! old version can run again until that is raised.

use super::{
    Kafka,
    cluster::describe_quorum,
    config::{ADMIN, CONTROLLER_PORT},
    wire::{Connection, TIMEOUT_MS, check_error, check_error_code, retry, str_bytes},
};
use async_trait::async_trait;
use kafka_protocol::messages::{
    ApiKey, ApiVersionsRequest, BrokerId, DescribeClusterRequest, UnregisterBrokerRequest,
    UpdateFeaturesRequest, update_features_request::FeatureUpdateKey,
};
use mainstay_drivers::{Result, engine::Node, upgrade::MinorUpgrades};
use mainstay_model::{Error, ErrorCode};

/// The values of the `validate_only` parameter of [`update_level`].
const VALIDATE_ONLY: bool = true;
const APPLY: bool = false;

const FEATURE: &str = "metadata.version";

#[async_trait]
impl MinorUpgrades for Kafka {
    fn level_name(&self) -> Option<&'static str> {
        Some(FEATURE)
    }

    fn can_downgrade(&self) -> bool {
        true
    }

    async fn check_upgrade(&self, node: &Node, _from: &str) -> Result<Vec<String>> {
        let warning = describe_removed_controllers(node).await.unwrap_or_else(|e| {
            Some(format!("it is unknown whether removed nodes will block {FEATURE}: {e}"))
        });
        Ok(Vec::from_iter(warning))
    }

    async fn check_level(&self, node: &Node) -> Result<Option<String>> {
        let Levels { current, highest } = retry(|| read_levels(node)).await?;
        if current >= highest {
            return Ok(None);
        }
        if let Err(refusal) = retry(|| update_level(node, highest, VALIDATE_ONLY)).await {
            let Ok(Some(cause)) = describe_removed_controllers(node).await else {
                return Err(refusal);
            };
            return Err(refusal.with_hint(cause));
        }
        Ok(Some(format!("{FEATURE} will be raised from level {current} to {highest}")))
    }

    async fn raise_level(&self, node: &Node) -> Result<()> {
        // The broker learns of the new level a moment after the controller has accepted it.
        retry(|| async {
            let Levels { current, highest } = read_levels(node).await?;
            if current >= highest {
                return Ok(());
            }
            update_level(node, highest, APPLY).await?;
            let message = format!("{} still has level {current} of {FEATURE}", node.plan.name);
            Err(Error::unavailable(ErrorCode::EngineBusy, message))
        })
        .await?;
        unregister_removed_controllers(node).await;
        Ok(())
    }
}

/// Levels of `metadata.version`.
struct Levels {
    current: i16,
    /// The highest level that the running broker supports.
    highest: i16,
}

async fn read_levels(node: &Node) -> Result<Levels> {
    const VERSION_WITH_FEATURES: i16 = 3;
    let request = ApiVersionsRequest::default()
        .with_client_software_name(str_bytes(ADMIN))
        .with_client_software_version(str_bytes("1"));
    let mut connection = Connection::open_local(node).await?;
    let response =
        connection.send_as(ApiKey::ApiVersions as i16, VERSION_WITH_FEATURES, &request).await?;
    check_error_code("reading the feature levels", response.error_code)?;
    let finalized =
        response.finalized_features.iter().find(|feature| feature.name.as_str() == FEATURE);
    let supported =
        response.supported_features.iter().find(|feature| feature.name.as_str() == FEATURE);
    let Some((finalized, supported)) = finalized.zip(supported) else {
        let message = format!("{} does not report its {FEATURE} yet", node.plan.name);
        return Err(Error::unavailable(ErrorCode::EngineBusy, message));
    };
    Ok(Levels { current: finalized.max_version_level, highest: supported.max_version })
}

async fn update_level(node: &Node, level: i16, validate_only: bool) -> Result<()> {
    let feature =
        FeatureUpdateKey::default().with_feature(str_bytes(FEATURE)).with_max_version_level(level);
    let request = UpdateFeaturesRequest::default()
        .with_timeout_ms(TIMEOUT_MS)
        .with_feature_updates(vec![feature])
        .with_validate_only(validate_only);
    let response = Connection::open_local(node).await?.send(&request).await?;
    check_error("raising metadata.version", response.error_code, response.error_message.as_deref())
}

/// Returns the controllers that are registered but do not vote. Kafka allows no level that their
/// last version lacked.
async fn removed_controllers(node: &Node) -> Result<Vec<BrokerId>> {
    const CONTROLLERS: i8 = 2;
    let voters = describe_quorum(&mut Connection::open_local(node).await?).await?.current_voters;
    let mut controller = Connection::open_at(node, node.plan.address, CONTROLLER_PORT).await?;
    let request = DescribeClusterRequest::default().with_endpoint_type(CONTROLLERS);
    let listed = controller.send(&request).await?;
    check_error("listing the controllers", listed.error_code, listed.error_message.as_deref())?;
    let registered = listed.brokers.iter().map(|controller| controller.broker_id);
    Ok(registered.filter(|id| voters.iter().all(|voter| voter.replica_id != *id)).collect())
}

/// Returns a warning that names the [`removed_controllers`], or `None` if there are none.
async fn describe_removed_controllers(node: &Node) -> Result<Option<String>> {
    let removed = removed_controllers(node).await?;
    let names: Vec<String> =
        removed.iter().map(|id| format!("{}-{}", node.plan.cluster_name, id.0)).collect();
    Ok((!names.is_empty()).then(|| {
        format!(
            "Kafka still lists removed nodes as controllers ({}), and allows no {FEATURE} that \
             their version lacked. The new version works with the old level. To finalize the \
             upgrade, stop the producers, make a backup and restore it, which drops that list",
            names.join(", ")
        )
    }))
}

/// Unregisters the controllers of removed nodes, so that they do not block the next upgrade. A
/// failure is only logged, because the plan of that upgrade names those that are left.
pub(super) async fn unregister_removed_controllers(node: &Node) {
    if let Err(e) = retry(|| try_unregister_controllers(node)).await {
        tracing::warn!("{} still lists removed nodes as controllers: {e}", node.plan.cluster_name);
    }
}

async fn try_unregister_controllers(node: &Node) -> Result<()> {
    /// Kafka refuses the request below this level, which is 4.4-IV2.
    const MIN_LEVEL: i16 = 33;
    /// The library lacks this request. The request and its response have the same fields as
    /// `UnregisterBroker`.
    const UNREGISTER_CONTROLLER: i16 = 94;
    const NOT_REGISTERED: i16 = 136;
    if read_levels(node).await?.current < MIN_LEVEL {
        return Ok(());
    }
    for id in removed_controllers(node).await? {
        let request = UnregisterBrokerRequest::default().with_broker_id(id);
        let response =
            Connection::open_local(node).await?.send_as(UNREGISTER_CONTROLLER, 0, &request).await?;
        if response.error_code != NOT_REGISTERED {
            check_error(
                "unregistering a controller",
                response.error_code,
                response.error_message.as_deref(),
            )?;
        }
    }
    Ok(())
}
