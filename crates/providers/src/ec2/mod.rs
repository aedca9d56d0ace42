//! AWS EC2, in the default VPC of each region.

mod api;
mod firewall;
mod prices;
mod zones;

use crate::{
    http::{AuthScheme, ErrorCause, Http, RequestKind, mark_not_ordered},
    names::{self, AARCH64, GIB, MIB, X86_64},
};
use api::{Api, Query, child, items, parse, text};
use async_trait::async_trait;
use base64::{Engine, prelude::BASE64_STANDARD};
use futures::future::try_join_all;
use mainstay_drivers::provider::{
    AcceptedOrder, FirewallRule, FoundMachine, INSTALLATION_LABEL, MACHINE_LABEL, NewMachine,
    Provider, ProviderSpec, SpreadStrategy,
};
use mainstay_model::{
    Result,
    provider::{MachinePlan, ProviderRegion},
};
use prices::Prices;
use roxmltree::Node;
use std::{
    collections::{HashMap, HashSet},
    net::IpAddr,
    sync::Arc,
};

/// This region is enabled in every account, and has the Price List API.
const GLOBAL_REGION: &str = "us-east-1";
/// The AWS account that publishes Debian's official images.
const DEBIAN_OWNER: &str = "136693071363";
const REGION_CONCURRENCY: usize = 6;
/// Each architecture's name in EC2, in Mainstay and in Debian.
const ARCHITECTURES: [(&str, &str, &str); 2] =
    [("x86_64", X86_64, "amd64"), ("arm64", AARCH64, "arm64")];
/// The XML elements of an instance type that list special hardware. Such types are not offered.
const ACCELERATORS: [&str; 5] =
    ["gpuInfo", "fpgaInfo", "inferenceAcceleratorInfo", "mediaAcceleratorInfo", "neuronInfo"];

pub(crate) fn open(spec: &ProviderSpec) -> Result<Arc<dyn Provider>> {
    Ok(Arc::new(Ec2 {
        api: Api { http: Http::new(spec, AuthScheme::AccessKey, api::parse_api_error)? },
        installation: spec.installation.clone(),
    }))
}

struct Ec2 {
    api: Api,
    installation: String,
}

struct Instance {
    id: String,
    plan: String,
    state: String,
    address: Option<IpAddr>,
    tags: HashMap<String, String>,
}

struct Image {
    id: String,
    name: String,
    is_available: bool,
    architecture: Option<String>,
    root_device: Option<String>,
}

/// The size of the root volume that Mainstay orders, as an EC2 plan includes no disk.
fn disk_gib(cpus: u64) -> u64 {
    cpus.saturating_mul(20).max(40)
}

/// Whether the plan is burstable: T2, T3, T4g and so on, but not Trn1. Other plans refuse an order
/// that mentions CPU credits.
fn has_cpu_credits(plan: &str) -> bool {
    plan.strip_prefix('t').is_some_and(|rest| rest.starts_with(|c: char| c.is_ascii_digit()))
}

/// An item of a listing that was read without an error.
enum Listed<T> {
    Offered(T),
    /// Mainstay does not offer the item.
    Skipped,
}

impl<T> Listed<T> {
    fn offered(self) -> Option<T> {
        match self {
            Listed::Offered(item) => Some(item),
            Listed::Skipped => None,
        }
    }
}

/// Skips a region that is not enabled. Returns `None` if the XML is incomplete.
fn read_region(region: Node) -> Option<Listed<ProviderRegion>> {
    let name = text(region, "regionName")?;
    let title = text(region, "geographySet/item/name").unwrap_or_else(|| name.clone());
    if text(region, "optInStatus").as_deref() == Some("not-opted-in") {
        return Some(Listed::Skipped);
    }
    Some(Listed::Offered(ProviderRegion { name, title }))
}

/// Skips an instance type that Mainstay does not offer. Returns `None` if the XML is incomplete.
fn read_plan(info: Node) -> Option<Listed<MachinePlan>> {
    let name = text(info, "instanceType")?;
    let lists =
        |path: &str, value: &str| items(info, path).iter().any(|item| item.text() == Some(value));
    let is_special = text(info, "bareMetal").as_deref() == Some("true")
        || ACCELERATORS.iter().any(|path| !items(info, path).is_empty());
    let is_offered = !is_special && lists("supportedUsageClasses", "on-demand");
    let architecture = ARCHITECTURES
        .iter()
        .find(|(ec2_name, ..)| lists("processorInfo/supportedArchitectures", ec2_name));
    let Some(&(_, architecture, _)) = architecture.filter(|_| is_offered) else {
        return Some(Listed::Skipped);
    };
    let number = |path: &str| text(info, path)?.parse::<u64>().ok();
    let cpus = number("vCpuInfo/defaultVCpus")?;
    let memory_bytes = number("memoryInfo/sizeInMiB")?.saturating_mul(MIB);
    let storage_bytes = disk_gib(cpus).saturating_mul(GIB);
    Some(Listed::Offered(MachinePlan {
        name,
        cpus,
        memory_bytes,
        storage_bytes,
        architecture: architecture.into(),
        price: None,
        unavailable: None,
    }))
}

fn read_image(image: Node) -> Option<Image> {
    Some(Image {
        id: text(image, "imageId")?,
        name: text(image, "name").unwrap_or_default(),
        is_available: text(image, "imageState")? == "available",
        architecture: text(image, "architecture"),
        root_device: text(image, "rootDeviceName"),
    })
}

fn read_instance(instance: Node) -> Option<Instance> {
    Some(Instance {
        id: text(instance, "instanceId")?,
        plan: text(instance, "instanceType")?,
        state: text(instance, "instanceState/name")?,
        address: text(instance, "ipAddress").and_then(|address| address.parse().ok()),
        tags: items(instance, "tagSet")
            .into_iter()
            .filter_map(|tag| text(tag, "key").zip(text(tag, "value")))
            .collect(),
    })
}

fn read_reservation(reservation: Node) -> Option<Vec<Instance>> {
    child(reservation, "instancesSet")?;
    items(reservation, "instancesSet").into_iter().map(read_instance).collect()
}

/// Parses release, day and build from a name such as `debian-13-amd64-20260105-2345`. The names of
/// other images have more parts.
fn debian_release(name: &str, architecture: &str) -> Option<(u32, u32, u32)> {
    match name.split('-').collect::<Vec<_>>()[..] {
        ["debian", release, found, day, build] if found == architecture => {
            Some((release.parse().ok()?, day.parse().ok()?, build.parse().ok()?))
        }
        _ => None,
    }
}

impl Ec2 {
    fn installation_query(&self, action: &'static str) -> Query {
        Query::new(action).filter(&format!("tag:{INSTALLATION_LABEL}"), &self.installation)
    }

    /// Describes an instance. Returns `None` for a terminated one, which EC2 still lists for a
    /// while.
    fn to_machine(&self, region: &str, instance: Instance) -> Option<FoundMachine> {
        let Instance { id, plan, state, address, tags } = instance;
        let name = tags.get("Name").unwrap_or(&id).clone();
        let is_ours = tags.get(INSTALLATION_LABEL) == Some(&self.installation);
        let (machine, is_labelled) = names::identify_machine(
            &self.installation,
            &name,
            is_ours,
            tags.get(MACHINE_LABEL).map(String::as_str),
        );
        let found = FoundMachine {
            remote_id: id,
            name,
            region: region.into(),
            plan,
            state,
            address,
            machine,
            is_labelled,
        };
        (found.state != "terminated").then_some(found)
    }

    async fn machines_in(&self, region: &str) -> Result<Vec<FoundMachine>> {
        let query = self.installation_query("DescribeInstances").with("MaxResults", "1000");
        let reservations = self.api.list(region, query, "reservationSet", read_reservation).await?;
        Ok(reservations
            .into_iter()
            .flatten()
            .filter_map(|instance| self.to_machine(region, instance))
            .collect())
    }

    /// Describes the installation's volumes and addresses that no instance uses.
    async fn orphans_in(&self, region: &str) -> Result<Vec<String>> {
        let query = self
            .installation_query("DescribeVolumes")
            .filter("status", "available")
            .with("MaxResults", "500");
        let volumes =
            self.api.list(region, query, "volumeSet", |volume| text(volume, "volumeId")).await?;
        let read: fn(Node) -> Option<(String, bool)> = |address| {
            Some((
                text(address, "publicIp")?,
                text(address, "associationId").or(text(address, "instanceId")).is_some(),
            ))
        };
        let addresses = self
            .api
            .list(region, self.installation_query("DescribeAddresses"), "addressesSet", read)
            .await?;
        let unused = addresses
            .iter()
            .filter(|(_, is_used)| !is_used)
            .map(|(address, _)| format!("address {address} in {region}"));
        Ok(volumes.iter().map(|id| format!("volume {id} in {region}")).chain(unused).collect())
    }

    /// Returns the image that the account names, or else the newest official Debian image.
    async fn find_image(&self, region: &str, architecture: &str) -> Result<Image> {
        let missing = || self.api.http.no_image_error(region, architecture);
        let &(ec2_name, _, debian) =
            ARCHITECTURES.iter().find(|(_, name, _)| *name == architecture).ok_or_else(missing)?;
        let is_usable = |image: &Image| {
            image.is_available
                && image.architecture.as_deref().is_none_or(|found| found == ec2_name)
        };
        let query = Query::new("DescribeImages");
        if let Some(chosen) = &self.api.http.spec.account.image {
            if !chosen.starts_with("ami-") {
                return Err(missing());
            }
            let images = self
                .api
                .list_by_id(region, query.with("ImageId.1", chosen), "imagesSet", read_image)
                .await?;
            return images.into_iter().find(is_usable).ok_or_else(missing);
        }
        let query = query
            .with("Owner.1", DEBIAN_OWNER)
            .filter("name", &format!("debian-*-{debian}-*"))
            .with("MaxResults", "1000");
        let images = self.api.list(region, query, "imagesSet", read_image).await?;
        let releases = images
            .into_iter()
            .filter(is_usable)
            .filter_map(|image| Some((debian_release(&image.name, debian)?, image)));
        releases.max_by_key(|(release, _)| *release).map(|(_, image)| image).ok_or_else(missing)
    }
}

#[async_trait]
impl Provider for Ec2 {
    async fn regions(&self) -> Result<Vec<ProviderRegion>> {
        let regions = self
            .api
            .list(GLOBAL_REGION, Query::new("DescribeRegions"), "regionInfo", read_region)
            .await?;
        let mut regions: Vec<ProviderRegion> =
            regions.into_iter().filter_map(Listed::offered).collect();
        regions.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(regions)
    }

    async fn plans(&self, region: &str) -> Result<Vec<MachinePlan>> {
        names::validate_region(self.api.http.name(), &self.regions().await?, region)?;
        let offerings = Query::new("DescribeInstanceTypeOfferings")
            .with("LocationType", "region")
            .with("MaxResults", "1000");
        let types = Query::new("DescribeInstanceTypes")
            .filter("current-generation", "true")
            .with("MaxResults", "100");
        let offered = self
            .api
            .list(region, offerings, "instanceTypeOfferingSet", |offering| {
                text(offering, "instanceType")
            })
            .await?;
        let offered: HashSet<String> = offered.into_iter().collect();
        let (types, prices) = tokio::join!(
            self.api.list(region, types, "instanceTypeSet", read_plan),
            Prices::fetch(&self.api, region)
        );
        let prices =
            prices.inspect_err(|e| tracing::warn!("the prices of EC2 are unknown: {e}")).ok();
        let mut plans: Vec<MachinePlan> = types?
            .into_iter()
            .filter_map(Listed::offered)
            .filter(|plan| offered.contains(&plan.name))
            .collect();
        for plan in &mut plans {
            plan.price =
                prices.as_ref().and_then(|prices| prices.price(&plan.name, disk_gib(plan.cpus)));
        }
        plans.sort_by(|a, b| {
            (a.cpus, a.memory_bytes, &a.name).cmp(&(b.cpus, b.memory_bytes, &b.name))
        });
        Ok(plans)
    }

    async fn image(&self, region: &str, architecture: &str) -> Result<String> {
        Ok(self.find_image(region, architecture).await?.id)
    }

    async fn list_machines(&self, region: Option<&str>) -> Result<Vec<FoundMachine>> {
        if let Some(region) = region {
            return self.machines_in(region).await;
        }
        let regions = self.regions().await?;
        let mut all = vec![];
        for batch in regions.chunks(REGION_CONCURRENCY) {
            let calls: Vec<_> = batch.iter().map(|region| self.machines_in(&region.name)).collect();
            all.extend(try_join_all(calls).await?.into_iter().flatten());
        }
        Ok(all)
    }

    /// For an instance that was terminated some time ago, EC2 may send an empty list in place of
    /// its error.
    async fn get_machine(&self, region: &str, remote_id: &str) -> Result<Option<FoundMachine>> {
        let query = Query::new("DescribeInstances").with("InstanceId.1", remote_id);
        match self
            .api
            .list_by_id(region, query, "reservationSet", read_reservation)
            .await?
            .into_iter()
            .flatten()
            .next()
        {
            Some(instance) if instance.id != remote_id => {
                Err(self.api.http.unexpected_reply_error("the reply is about another instance"))
            }
            instance => Ok(instance.and_then(|instance| self.to_machine(region, instance))),
        }
    }

    async fn orphaned_resources(&self) -> Result<Vec<String>> {
        let regions = self.regions().await?;
        let mut all = vec![];
        for batch in regions.chunks(REGION_CONCURRENCY) {
            let calls: Vec<_> = batch.iter().map(|region| self.orphans_in(&region.name)).collect();
            all.extend(try_join_all(calls).await?.into_iter().flatten());
        }
        Ok(all)
    }

    async fn spread_strategy(&self, region: &str, plan: &str) -> Result<SpreadStrategy> {
        self.zones(region, plan).await.map(SpreadStrategy::Zones)
    }

    async fn check_order(&self, rules: &[FirewallRule], machines: usize) -> Result<Vec<String>> {
        Ok(firewall::quota_warning(rules, machines).into_iter().collect())
    }

    async fn create(&self, new: &NewMachine) -> Result<AcceptedOrder> {
        let image =
            self.find_image(&new.region, &new.plan.architecture).await.map_err(mark_not_ordered)?;
        let root_device = image
            .root_device
            .ok_or_else(|| self.api.http.unexpected_reply_error("the image has no root device"))?;
        let name = names::machine_name(&self.installation, new);
        let tags = [
            ("Name", name.as_str()),
            (INSTALLATION_LABEL, self.installation.as_str()),
            (MACHINE_LABEL, new.id.as_str()),
        ];
        let mut query = Query::new("RunInstances")
            .with("ClientToken", new.id.as_str())
            .with("ImageId", &image.id)
            .with("InstanceType", &new.plan.name)
            .with("MinCount", "1")
            .with("MaxCount", "1")
            .with("UserData", &BASE64_STANDARD.encode(new.user_data.reveal()))
            .with("MetadataOptions.HttpTokens", "required")
            .with("MetadataOptions.HttpEndpoint", "enabled")
            .with("NetworkInterface.1.DeviceIndex", "0")
            .with("NetworkInterface.1.AssociatePublicIpAddress", "true")
            .with("NetworkInterface.1.DeleteOnTermination", "true")
            .with("NetworkInterface.1.SecurityGroupId.1", &new.firewall)
            .with("BlockDeviceMapping.1.DeviceName", &root_device)
            .with("BlockDeviceMapping.1.Ebs.VolumeType", "gp3")
            .with("BlockDeviceMapping.1.Ebs.VolumeSize", &disk_gib(new.plan.cpus).to_string())
            .with("BlockDeviceMapping.1.Ebs.DeleteOnTermination", "true")
            .with("BlockDeviceMapping.1.Ebs.Encrypted", "true")
            .tags(1, "instance", &tags)
            .tags(2, "volume", &tags);
        if has_cpu_credits(&new.plan.name) {
            // The default, `unlimited`, bills CPU time on top of the plan's price.
            query = query.with("CreditSpecification.CpuCredits", "standard");
        }
        if let Some(zone) = &new.placement {
            let subnet = self.default_subnet(&new.region, zone).await.map_err(mark_not_ordered)?;
            query = query.with("NetworkInterface.1.SubnetId", &subnet);
        }
        let reply =
            self.api.send_with_group(RequestKind::CreateMachine, &new.region, query).await?;
        let remote_id = self.api.http.created_machine_id(reply, &new.region, |body| {
            parse(body, |root| text(root, "instancesSet/item/instanceId"))
        })?;
        Ok(AcceptedOrder { remote_id, actions: vec![] })
    }

    async fn destroy(&self, region: &str, remote_id: &str) -> Result<()> {
        let reply = self
            .api
            .send(
                RequestKind::Write,
                region,
                Query::new("TerminateInstances").with("InstanceId.1", remote_id),
            )
            .await?;
        self.api.http.require_success_unless(ErrorCause::NotFound, reply).map(drop)
    }

    async fn set_firewall(&self, region: &str, rules: &[FirewallRule]) -> Result<String> {
        self.set_group(region, rules).await
    }

    async fn has_firewall(&self, region: &str) -> Result<bool> {
        self.has_group(region).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_burstable_plans_have_cpu_credits() {
        assert_eq!(
            ["t3.small", "t4g.medium", "trn1.2xlarge", "m7i.large"].map(has_cpu_credits),
            [true, true, false, false]
        );
    }

    #[test]
    fn only_stable_debian_images_count() {
        assert_eq!(
            debian_release("debian-13-amd64-20260105-2345", "amd64"),
            Some((13, 20260105, 2345))
        );
        for other in [
            "debian-13-arm64-20260105-2345",
            "debian-13-backports-amd64-20260105-2345",
            "debian-14-amd64-daily-20260105-2345",
            "debian-sid-amd64-20260105-2345",
        ] {
            assert_eq!(debian_release(other, "amd64"), None, "{other}");
        }
    }
}
