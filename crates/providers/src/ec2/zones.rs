//! The availability zones of a region. An instance is placed in a zone through that zone's subnet
//! in the default VPC.

use super::{
    Ec2,
    api::{Query, text},
};
use mainstay_model::{Error, ErrorCode, Result};
use roxmltree::Node;

struct Subnet {
    id: String,
    zone: String,
}

fn read_subnet(subnet: Node) -> Option<Subnet> {
    Some(Subnet { id: text(subnet, "subnetId")?, zone: text(subnet, "availabilityZone")? })
}

impl Ec2 {
    /// Returns the zones that have a default subnet and offer the plan, sorted by name.
    pub(super) async fn zones(&self, region: &str, plan: &str) -> Result<Vec<String>> {
        let query = Query::new("DescribeInstanceTypeOfferings")
            .with("LocationType", "availability-zone")
            .filter("instance-type", plan);
        let mut zones = self
            .api
            .list(region, query, "instanceTypeOfferingSet", |offering| text(offering, "location"))
            .await?;
        let subnets = self.default_subnets(region).await?;
        zones.retain(|zone| subnets.iter().any(|subnet| subnet.zone == *zone));
        zones.sort();
        Ok(zones)
    }

    pub(super) async fn default_subnet(&self, region: &str, zone: &str) -> Result<String> {
        let subnets = self.default_subnets(region).await?;
        let Some(subnet) = subnets.into_iter().find(|subnet| subnet.zone == zone) else {
            let message =
                format!("provider {} has no default subnet in {zone}", self.api.http.name());
            let hint = format!(
                "create one with `aws ec2 create-default-subnet --region {region} --availability-zone {zone}`"
            );
            return Err(Error::failed(ErrorCode::ProviderRefused, message).with_hint(hint));
        };
        Ok(subnet.id)
    }

    async fn default_subnets(&self, region: &str) -> Result<Vec<Subnet>> {
        let query = Query::new("DescribeSubnets").filter("default-for-az", "true");
        self.api.list(region, query, "subnetSet", read_subnet).await
    }
}
