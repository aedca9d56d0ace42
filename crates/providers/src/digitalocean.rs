//! DigitalOcean. Labels are tags, which a droplet gets only after its creation. One firewall serves
//! all regions, by tag.

use crate::{
    http::{ApiError, AuthScheme, ErrorCause, Http, JsonApi, mark_not_ordered},
    names::{self, GIB, MIB, SOLD_OUT, X86_64},
};
use async_trait::async_trait;
use mainstay_drivers::{
    provider::{
        AcceptedOrder, FirewallRule, FoundMachine, INSTALLATION_LABEL, MACHINE_LABEL, NewMachine,
        Provider, ProviderSpec, SpreadStrategy,
    },
    wait::Wait,
};
use mainstay_model::{
    Error, ErrorCode, Result,
    provider::{MachinePlan, Price, ProviderRegion},
    text::percent_encode,
};
use reqwest::Method;
use serde::Deserialize;
use serde_json::{Value, json};
use std::{sync::Arc, time::Duration};
use tokio::time::sleep;

/// A new SSH key can stay unknown for a while. DigitalOcean's Terraform provider waits this long.
const KEY_TIMEOUT: Duration = Duration::from_secs(120);
const KEY_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The pauses before an order with a new key is repeated. There are only a few, because the refusal
/// of an unknown key has the same status and code as others, such as that of a limit.
const ORDER_PAUSE_SECONDS: [u64; 3] = [1, 2, 4];

pub(crate) fn open(spec: &ProviderSpec) -> Result<Arc<dyn Provider>> {
    let api = JsonApi {
        http: Http::new(spec, AuthScheme::Token, parse_api_error)?,
        base: "https://api.digitalocean.com",
        per_page: 200,
        has_more,
    };
    Ok(Arc::new(DigitalOcean {
        api,
        installation: spec.installation.clone(),
        tag: format!("{INSTALLATION_LABEL}:{}", spec.installation),
    }))
}

struct DigitalOcean {
    api: JsonApi,
    installation: String,
    /// The tag that marks the installation's resources.
    tag: String,
}

#[derive(Deserialize)]
struct Region {
    slug: String,
    name: String,
    available: bool,
    sizes: Option<Vec<String>>,
}

#[derive(Deserialize)]
struct Size {
    slug: String,
    vcpus: u64,
    memory: u64,
    disk: u64,
    price_hourly: f64,
    price_monthly: f64,
    regions: Option<Vec<String>>,
    available: bool,
    gpu_info: Option<Value>,
}

#[derive(Deserialize)]
struct Image {
    slug: Option<String>,
    status: Option<String>,
    regions: Option<Vec<String>>,
}

#[derive(Deserialize)]
struct Droplet {
    id: u64,
    name: String,
    status: String,
    size_slug: String,
    region: Slug,
    networks: Networks,
    tags: Option<Vec<String>>,
}

#[derive(Deserialize)]
struct Slug {
    slug: String,
}

#[derive(Deserialize)]
struct Networks {
    v4: Option<Vec<Network>>,
}

#[derive(Deserialize)]
struct Network {
    ip_address: String,
    #[serde(rename = "type")]
    kind: String,
}

#[derive(Deserialize)]
struct Volume {
    id: String,
    droplet_ids: Option<Vec<u64>>,
    tags: Option<Vec<String>>,
}

#[derive(Deserialize)]
struct Firewall {
    id: String,
    name: String,
}

#[derive(Deserialize)]
struct SshKey {
    id: u64,
    name: String,
}

/// The SSH key that an order names.
struct OrderKey {
    id: u64,
    is_new: bool,
}

/// Adds the required scopes, because DigitalOcean's refusal does not name the one that a token
/// lacks.
fn explain_key_scopes(e: Error) -> Error {
    match e.code {
        ErrorCode::ProviderCredentials => {
            e.context("the token needs the scopes ssh_key:read, ssh_key:create and ssh_key:delete")
        }
        _ => e,
    }
}

fn parse_api_error(status: u16, body: &[u8]) -> ApiError {
    let body: Value = serde_json::from_slice(body).unwrap_or_default();
    let code = body["id"].as_str().unwrap_or_default();
    // Errors about tags have `error` in place of `message`.
    let message = body["message"].as_str().or(body["error"].as_str()).unwrap_or_default();
    ApiError::new(
        status,
        (status == 404 && code == "not_found").then_some(ErrorCause::NotFound),
        code,
        message,
    )
}

/// Whether another page follows one with `count` items, after `so_far` items in all. The link to
/// the next page is optional, so without it the total decides. `None` if both are missing.
fn has_more(page: &Value, count: usize, so_far: usize) -> Option<bool> {
    if page["links"]["pages"]["next"].is_string() {
        return Some(true);
    }
    page["meta"]["total"].as_u64().map(|total| count > 0 && total > so_far as u64)
}

fn contains(list: &Option<Vec<String>>, wanted: &str) -> bool {
    list.iter().flatten().any(|item| item == wanted)
}

impl Size {
    /// Describes the size as a plan. Sizes with GPUs are left out: the list of droplets does not
    /// show such machines, so `list_machines` would miss them.
    fn plan(&self, region: &Region) -> Option<MachinePlan> {
        let lists_region = contains(&self.regions, &region.slug);
        let is_listed = contains(&region.sizes, &self.slug);
        (self.gpu_info.is_none() && (lists_region || is_listed)).then(|| MachinePlan {
            name: self.slug.clone(),
            cpus: self.vcpus,
            memory_bytes: self.memory.saturating_mul(MIB),
            storage_bytes: self.disk.saturating_mul(GIB),
            architecture: X86_64.into(),
            price: Some(Price {
                per_hour: self.price_hourly,
                per_month: self.price_monthly,
                currency: "USD".into(),
                includes_vat: false,
            }),
            unavailable: (!(self.available && region.available && lists_region && is_listed))
                .then(|| SOLD_OUT.into()),
        })
    }
}

impl Image {
    fn is_available(&self, region: &str) -> bool {
        contains(&self.regions, region)
            && self.status.as_deref().is_none_or(|status| status == "available")
    }

    fn debian_release(self) -> Option<(u32, String)> {
        let slug = self.slug?;
        let release = slug.strip_prefix("debian-")?.strip_suffix("-x64")?.parse().ok()?;
        Some((release, slug))
    }
}

impl DigitalOcean {
    fn to_machine(&self, droplet: Droplet) -> FoundMachine {
        let label = droplet
            .tags
            .iter()
            .flatten()
            .find_map(|tag| tag.strip_prefix(MACHINE_LABEL)?.strip_prefix(':'));
        let (machine, is_labelled) = names::identify_machine(
            &self.installation,
            &droplet.name,
            contains(&droplet.tags, &self.tag),
            label,
        );
        let public = droplet.networks.v4.iter().flatten().find(|network| network.kind == "public");
        FoundMachine {
            remote_id: droplet.id.to_string(),
            address: public.and_then(|network| network.ip_address.parse().ok()),
            name: droplet.name,
            region: droplet.region.slug,
            plan: droplet.size_slug,
            state: droplet.status,
            machine,
            is_labelled,
        }
    }

    /// Returns the IDs of the installation's firewalls. Names are not unique, and a droplet gets
    /// the rules of all firewalls with its tag, so all of them are kept up to date.
    async fn firewall_ids(&self) -> Result<Vec<String>> {
        let name = names::firewall_name(&self.installation);
        let firewalls: Vec<Firewall> = self.api.list("/v2/firewalls", "firewalls", &[]).await?;
        Ok(firewalls
            .into_iter()
            .filter(|firewall| firewall.name == name)
            .map(|firewall| firewall.id)
            .collect())
    }

    fn firewall_body(&self, rules: &[FirewallRule]) -> Value {
        let inbound = |rule: &FirewallRule| {
            let sources = json!({ "addresses": names::canonical_networks(&rule.sources) });
            json!({ "protocol": "tcp", "ports": names::port_range(&rule.ports), "sources": sources })
        };
        let outbound = |protocol: &str| json!({ "protocol": protocol, "ports": "0", "destinations": { "addresses": ["0.0.0.0/0", "::/0"] } });
        let inbound = rules.iter().map(inbound).collect::<Vec<_>>();
        let outbound = ["tcp", "udp", "icmp"].map(outbound);
        let name = names::firewall_name(&self.installation);
        json!({ "name": name, "tags": [self.tag], "inbound_rules": inbound, "outbound_rules": outbound })
    }

    /// Returns the IDs of the installation's SSH keys. Keys have no tags, and their names are not
    /// unique.
    async fn ssh_key_ids(&self) -> Result<Vec<u64>> {
        let name = names::ssh_key_name(&self.installation);
        let keys: Vec<SshKey> = self.api.list("/v2/account/keys", "ssh_keys", &[]).await?;
        Ok(keys.into_iter().filter(|key| key.name == name).map(|key| key.id).collect())
    }

    /// Registers the SSH key unless it exists, and waits until a new one can be read.
    async fn ensure_key(&self, public_key: &str) -> Result<OrderKey> {
        if let Some(id) = self.ssh_key_ids().await?.pop() {
            return Ok(OrderKey { id, is_new: false });
        }
        let body =
            json!({ "name": names::ssh_key_name(&self.installation), "public_key": public_key });
        let reply = self.api.write(Method::POST, "/v2/account/keys", Some(&body)).await?;
        let created = self.api.http.require_success(reply)?;
        let id = self.api.read::<SshKey>(&created, "ssh_key")?.id;
        let path = format!("/v2/account/keys/{id}");
        let mut wait = Wait::new(KEY_TIMEOUT, KEY_POLL_INTERVAL);
        while self.api.get::<SshKey>(&path, "ssh_key").await?.is_none() {
            if !wait.tick().await {
                return Err(Error::timed_out(format!(
                    "provider {} does not show the key after {} s",
                    self.api.http.name(),
                    KEY_TIMEOUT.as_secs()
                )));
            }
        }
        Ok(OrderKey { id, is_new: true })
    }

    async fn delete_keys(&self) -> Result<()> {
        for id in self.ssh_key_ids().await? {
            self.api.delete(&format!("/v2/account/keys/{id}")).await?;
        }
        Ok(())
    }

    async fn create_tag(&self) -> Result<()> {
        match self.api.write(Method::POST, "/v2/tags", Some(&json!({ "name": self.tag }))).await? {
            // The API does not describe its reply for a tag that exists. If there is no tag, the
            // firewall is refused.
            Err(refusal) if matches!(refusal.status, 409 | 422) => Ok(()),
            reply => self.api.http.require_success(reply).map(drop),
        }
    }
}

#[async_trait]
impl Provider for DigitalOcean {
    async fn regions(&self) -> Result<Vec<ProviderRegion>> {
        let regions: Vec<Region> = self.api.list("/v2/regions", "regions", &[]).await?;
        let available = regions.into_iter().filter(|region| region.available);
        Ok(available
            .map(|region| ProviderRegion { name: region.slug, title: region.name })
            .collect())
    }

    async fn plans(&self, region: &str) -> Result<Vec<MachinePlan>> {
        let regions: Vec<Region> = self.api.list("/v2/regions", "regions", &[]).await?;
        let region = regions
            .iter()
            .find(|known| known.slug == region)
            .ok_or_else(|| names::unknown_region_error(self.api.http.name(), region))?;
        let sizes: Vec<Size> = self.api.list("/v2/sizes", "sizes", &[]).await?;
        Ok(sizes.iter().filter_map(|size| size.plan(region)).collect())
    }

    async fn image(&self, region: &str, architecture: &str) -> Result<String> {
        let found = match &self.api.http.spec.account.image {
            _ if architecture != X86_64 => None,
            Some(chosen) => {
                let image: Option<Image> = self
                    .api
                    .get(&format!("/v2/images/{}", percent_encode(chosen)), "image")
                    .await?;
                image.filter(|image| image.is_available(region)).map(|_| chosen.clone())
            }
            None => {
                let images: Vec<Image> =
                    self.api.list("/v2/images", "images", &[("type", "distribution")]).await?;
                images
                    .into_iter()
                    .filter(|image| image.is_available(region))
                    .filter_map(Image::debian_release)
                    .max()
                    .map(|(_, slug)| slug)
            }
        };
        found.ok_or_else(|| self.api.http.no_image_error(region, architecture))
    }

    async fn list_machines(&self, region: Option<&str>) -> Result<Vec<FoundMachine>> {
        let mut droplets: Vec<Droplet> = self.api.list("/v2/droplets", "droplets", &[]).await?;
        droplets.retain(|droplet| {
            contains(&droplet.tags, &self.tag)
                || names::machine_id_from_name(&self.installation, &droplet.name).is_some()
        });
        droplets.retain(|droplet| region.is_none_or(|region| droplet.region.slug == region));
        Ok(droplets.into_iter().map(|droplet| self.to_machine(droplet)).collect())
    }

    async fn get_machine(&self, _: &str, remote_id: &str) -> Result<Option<FoundMachine>> {
        let path = format!("/v2/droplets/{}", names::parse_numeric_id(remote_id)?);
        Ok(self.api.get::<Droplet>(&path, "droplet").await?.map(|droplet| self.to_machine(droplet)))
    }

    /// Lists unattached volumes. Reserved addresses have no tags, so they cannot be listed.
    async fn orphaned_resources(&self) -> Result<Vec<String>> {
        let mut volumes: Vec<Volume> = self.api.list("/v2/volumes", "volumes", &[]).await?;
        volumes.retain(|volume| {
            contains(&volume.tags, &self.tag)
                && volume.droplet_ids.as_ref().is_none_or(Vec::is_empty)
        });
        Ok(volumes.iter().map(|volume| format!("volume {}", volume.id)).collect())
    }

    async fn spread_strategy(&self, _: &str, _: &str) -> Result<SpreadStrategy> {
        Ok(SpreadStrategy::Unsupported)
    }

    /// Only checks that the token may read SSH keys, which every order needs.
    async fn check_order(&self, _: &[FirewallRule], _: usize) -> Result<Vec<String>> {
        self.ssh_key_ids().await.map_err(explain_key_scopes)?;
        Ok(vec![])
    }

    /// Deletes the installation's SSH keys once it has no droplet left.
    async fn clean_up(&self) -> Result<()> {
        let _lock = self.api.http.lock_orders().await;
        if self.list_machines(None).await?.is_empty() {
            self.delete_keys().await.map_err(explain_key_scopes)
        } else {
            Ok(())
        }
    }

    async fn create(&self, new: &NewMachine) -> Result<AcceptedOrder> {
        let image =
            self.image(&new.region, &new.plan.architecture).await.map_err(mark_not_ordered)?;
        // The API takes an image's ID as a number, and its slug as a string.
        let image = image.parse::<u64>().map_or_else(|_| json!(image), Value::from);
        let _lock = self.api.http.lock_orders().await;
        let key = self.ensure_key(&new.root_key).await.map_err(explain_key_scopes);
        let key = key.map_err(|e| {
            mark_not_ordered(e.context("the SSH key for new machines could not be registered"))
        })?;
        let body = json!({
            "name": names::machine_name(&self.installation, new),
            "region": new.region,
            "size": new.plan.name,
            "image": image,
            "tags": [self.tag, format!("{MACHINE_LABEL}:{}", new.id)],
            "ssh_keys": [key.id],
            "user_data": new.user_data.reveal(),
        });
        let order = || self.api.create_machine("/v2/droplets", "droplet", &new.region, &body);
        if key.is_new {
            for seconds in ORDER_PAUSE_SECONDS {
                match order().await {
                    // This code says that no machine was created.
                    Err(e) if e.code == ErrorCode::ProviderRefused => {
                        sleep(Duration::from_secs(seconds)).await;
                    }
                    ordered => return ordered,
                }
            }
        }
        order().await
    }

    async fn destroy(&self, _: &str, remote_id: &str) -> Result<()> {
        let path = format!("/v2/droplets/{}", names::parse_numeric_id(remote_id)?);
        let mut reply = self.api.write(Method::DELETE, &path, None).await?;
        // The droplet has a pending event, such as its creation. The caller asks again.
        if let Err(refusal) = &mut reply
            && refusal.status == 422
        {
            refusal.cause = ErrorCause::Busy;
        }
        self.api.http.require_success_unless(ErrorCause::NotFound, reply).map(drop)
    }

    async fn set_firewall(&self, _: &str, rules: &[FirewallRule]) -> Result<String> {
        let http = &self.api.http;
        let body = self.firewall_body(rules);
        let _lock = http.lock_firewall(None).await;
        self.create_tag().await?;
        let ids = self.firewall_ids().await?;
        for id in &ids {
            http.require_success(
                self.api
                    .write(
                        Method::PUT,
                        &format!("/v2/firewalls/{}", percent_encode(id)),
                        Some(&body),
                    )
                    .await?,
            )?;
        }
        if let Some(id) = ids.into_iter().min() {
            return Ok(id);
        }
        let created = http
            .require_success(self.api.write(Method::POST, "/v2/firewalls", Some(&body)).await?)?;
        Ok(self.api.read::<Firewall>(&created, "firewall")?.id)
    }

    async fn has_firewall(&self, _: &str) -> Result<bool> {
        Ok(!self.firewall_ids().await?.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_providers_own_error_means_not_found() {
        assert_eq!(
            parse_api_error(404, br#"{"id":"not_found","message":"gone"}"#).cause,
            ErrorCause::NotFound
        );
        assert_eq!(parse_api_error(404, b"<html>Not Found</html>").cause, ErrorCause::Other);
    }

    #[test]
    fn a_list_ends_only_where_the_reply_says_so() {
        assert_eq!(has_more(&json!({ "links": { "pages": { "next": "x" } } }), 2, 2), Some(true));
        assert_eq!(has_more(&json!({ "meta": { "total": 3 } }), 2, 2), Some(true));
        assert_eq!(has_more(&json!({ "meta": { "total": 3 } }), 1, 3), Some(false));
        assert_eq!(has_more(&json!({}), 2, 2), None);
    }
}
