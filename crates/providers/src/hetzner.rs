//! Hetzner Cloud. One firewall serves all locations.

mod orders;

use crate::{
    http::{ApiError, AuthScheme, ErrorCause, Http, JsonApi, mark_not_ordered},
    names::{self, AARCH64, GIB, SOLD_OUT, X86_64},
};
use async_trait::async_trait;
use jiff::Timestamp;
use mainstay_drivers::provider::{
    AcceptedOrder, FirewallRule, FoundMachine, INSTALLATION_LABEL, MACHINE_LABEL, NewMachine,
    Provider, ProviderSpec, SpreadStrategy,
};
use mainstay_model::{
    Error, ErrorCode, Result,
    provider::{MachinePlan, Price, ProviderRegion},
};
use reqwest::Method;
use serde::Deserialize;
use serde_json::{Value, json};
use std::{collections::HashMap, net::IpAddr, sync::Arc, time::Duration};
use tokio::time::{Instant, sleep};

const ACTION_TIMEOUT: Duration = Duration::from_secs(60);
const ACTION_POLL: Duration = Duration::from_millis(500);
const MAX_SOURCES_PER_RULE: usize = 100;
/// Each architecture's name at Hetzner and in Mainstay.
const ARCHITECTURES: [(&str, &str); 2] = [("x86", X86_64), ("arm", AARCH64)];

pub(crate) fn open(spec: &ProviderSpec) -> Result<Arc<dyn Provider>> {
    let api = JsonApi {
        http: Http::new(spec, AuthScheme::Token, parse_api_error)?,
        base: "https://api.hetzner.cloud/v1",
        per_page: 50,
        has_more,
    };
    Ok(Arc::new(Hetzner { api, installation: spec.installation.clone() }))
}

struct Hetzner {
    api: JsonApi,
    installation: String,
}

#[derive(Deserialize)]
struct NameOnly {
    name: String,
}

#[derive(Deserialize)]
struct Location {
    name: String,
    description: String,
}

#[derive(Deserialize)]
struct Server {
    id: u64,
    name: String,
    status: String,
    location: NameOnly,
    server_type: NameOnly,
    public_net: PublicNet,
    labels: HashMap<String, String>,
}

#[derive(Deserialize)]
struct PublicNet {
    ipv4: Option<Address>,
}

#[derive(Deserialize)]
struct Address {
    ip: IpAddr,
}

#[derive(Deserialize)]
struct ServerType {
    name: String,
    cores: f64,
    memory: f64,
    disk: f64,
    architecture: String,
    locations: Vec<Offer>,
}

#[derive(Deserialize)]
struct Offer {
    name: String,
    available: bool,
    deprecation: Option<Deprecation>,
}

#[derive(Deserialize)]
struct Deprecation {
    unavailable_after: Timestamp,
}

#[derive(Deserialize)]
struct Pricing {
    currency: String,
    primary_ips: Vec<PricedType>,
    server_types: Vec<PricedType>,
}

#[derive(Deserialize)]
struct PricedType {
    #[serde(alias = "type")]
    name: String,
    prices: Vec<LocalPrice>,
}

#[derive(Deserialize)]
struct LocalPrice {
    location: String,
    price_hourly: GrossPrice,
    price_monthly: GrossPrice,
}

#[derive(Deserialize)]
struct GrossPrice {
    gross: String,
}

#[derive(Deserialize)]
struct Image {
    name: Option<String>,
    status: String,
    architecture: String,
    os_flavor: String,
    os_version: Option<String>,
    deprecated: Option<String>,
}

#[derive(Deserialize)]
struct Firewall {
    id: u64,
    name: String,
}

/// A volume or an IP address.
#[derive(Deserialize)]
struct Attachable {
    id: u64,
    #[serde(alias = "assignee_id")]
    server: Option<u64>,
}

/// An asynchronous job at Hetzner. Its status is `running`, `success` or `error`.
#[derive(Deserialize)]
struct Action {
    id: u64,
    status: String,
    error: Option<ActionError>,
}

#[derive(Deserialize)]
struct ActionError {
    code: String,
    message: String,
}

fn parse_api_error(status: u16, body: &[u8]) -> ApiError {
    let body: Value = serde_json::from_slice(body).unwrap_or_default();
    let code = body["error"]["code"].as_str().unwrap_or_default();
    let cause = match code {
        "token_readonly" => Some(ErrorCause::Permission),
        "resource_limit_exceeded" | "placement_group_member_limit_reached" => {
            Some(ErrorCause::Quota)
        }
        "resource_unavailable" | "placement_error" => Some(ErrorCause::SoldOut),
        "not_found" if status == 404 => Some(ErrorCause::NotFound),
        "uniqueness_error" => Some(ErrorCause::Exists),
        "conflict" | "locked" | "maintenance" => Some(ErrorCause::Busy),
        _ => None,
    };
    ApiError::new(status, cause, code, body["error"]["message"].as_str().unwrap_or_default())
}

fn has_more(page: &Value, _: usize, _: usize) -> Option<bool> {
    page.pointer("/meta/pagination/next_page").map(|next| !next.is_null())
}

impl Pricing {
    /// The price of a server with its IPv4 address, including VAT.
    fn price(&self, plan: &str, region: &str) -> Option<Price> {
        let gross = |list: &[PricedType], name: &str| {
            let price = list
                .iter()
                .find(|priced| priced.name == name)?
                .prices
                .iter()
                .find(|price| price.location == region)?;
            Some((
                price.price_hourly.gross.parse::<f64>().ok()?,
                price.price_monthly.gross.parse::<f64>().ok()?,
            ))
        };
        let (server_hourly, server_monthly) = gross(&self.server_types, plan)?;
        let (address_hourly, address_monthly) = gross(&self.primary_ips, "ipv4")?;
        Some(Price {
            per_hour: server_hourly + address_hourly,
            per_month: server_monthly + address_monthly,
            currency: self.currency.clone(),
            includes_vat: true,
        })
    }
}

impl ServerType {
    fn plan(&self, region: &str, pricing: &Pricing, now: Timestamp) -> Option<MachinePlan> {
        let offer = self.locations.iter().find(|offer| offer.name == region)?;
        if offer
            .deprecation
            .as_ref()
            .is_some_and(|deprecation| deprecation.unavailable_after <= now)
        {
            return None;
        }
        Some(MachinePlan {
            name: self.name.clone(),
            cpus: self.cores as u64,
            memory_bytes: (self.memory * GIB as f64) as u64,
            storage_bytes: (self.disk * GIB as f64) as u64,
            architecture: ARCHITECTURES
                .iter()
                .find(|(hetzner_name, _)| *hetzner_name == self.architecture)?
                .1
                .into(),
            price: pricing.price(&self.name, region),
            unavailable: (!offer.available).then(|| SOLD_OUT.into()),
        })
    }
}

impl Image {
    fn debian_release(self) -> Option<(u32, String)> {
        let release = self.os_version?.split('.').next()?.parse().ok()?;
        (self.os_flavor == "debian" && self.deprecated.is_none()).then_some((release, self.name?))
    }
}

/// Builds the inbound rules. A firewall without outbound rules allows all outgoing traffic.
fn inbound_rules(rules: &[FirewallRule]) -> Vec<Value> {
    let mut all = vec![];
    for rule in rules {
        for sources in names::canonical_networks(&rule.sources).chunks(MAX_SOURCES_PER_RULE) {
            all.push(json!({ "direction": "in", "protocol": "tcp", "port": names::port_range(&rule.ports), "source_ips": sources }));
        }
    }
    all
}

impl Hetzner {
    fn label_selector(&self) -> String {
        format!("{INSTALLATION_LABEL}={}", self.installation)
    }

    fn to_machine(&self, server: Server) -> FoundMachine {
        let is_ours = server.labels.get(INSTALLATION_LABEL) == Some(&self.installation);
        let label = server.labels.get(MACHINE_LABEL).map(String::as_str);
        let (machine, is_labelled) =
            names::identify_machine(&self.installation, &server.name, is_ours, label);
        FoundMachine {
            remote_id: server.id.to_string(),
            name: server.name,
            region: server.location.name,
            plan: server.server_type.name,
            state: server.status,
            address: server.public_net.ipv4.map(|address| address.ip),
            machine,
            is_labelled,
        }
    }

    async fn find_firewall_id(&self) -> Result<Option<u64>> {
        let name = names::firewall_name(&self.installation);
        let firewalls: Vec<Firewall> =
            self.api.list("/firewalls", "firewalls", &[("name", name.as_str())]).await?;
        Ok(firewalls.iter().find(|firewall| firewall.name == name).map(|firewall| firewall.id))
    }

    /// Waits until the actions that apply firewall rules have succeeded, with growing pauses.
    async fn wait_for_rules(&self, actions: Vec<Action>) -> Result<()> {
        let http = &self.api.http;
        let deadline = Instant::now() + ACTION_TIMEOUT;
        for mut action in actions {
            let mut pause = Duration::ZERO;
            while action.status == "running" {
                if Instant::now() >= deadline {
                    let message = format!(
                        "provider {} did not apply the firewall rules within {} s",
                        http.name(),
                        ACTION_TIMEOUT.as_secs()
                    );
                    return Err(Error::unavailable(ErrorCode::ProviderUnreachable, message)
                        .with_hint("try again later"));
                }
                sleep(pause).await;
                pause += ACTION_POLL;
                let path = format!("/actions/{}", action.id);
                action = self
                    .api
                    .get::<Action>(&path, "action")
                    .await?
                    .ok_or_else(|| http.unexpected_reply_error("an action is missing"))?;
            }
            if action.status != "success" {
                let reason = http.sanitize_message(
                    &action.error.map_or(action.status, |e| format!("{}: {}", e.code, e.message)),
                );
                let message = format!(
                    "provider {} could not apply the firewall rules ({reason})",
                    http.name()
                );
                return Err(
                    Error::failed(ErrorCode::ProviderRefused, message).with_hint("try again later")
                );
            }
        }
        Ok(())
    }
}

#[async_trait]
impl Provider for Hetzner {
    async fn regions(&self) -> Result<Vec<ProviderRegion>> {
        let locations: Vec<Location> = self.api.list("/locations", "locations", &[]).await?;
        Ok(locations
            .into_iter()
            .map(|location| ProviderRegion { name: location.name, title: location.description })
            .collect())
    }

    async fn plans(&self, region: &str) -> Result<Vec<MachinePlan>> {
        names::validate_region(self.api.http.name(), &self.regions().await?, region)?;
        let types: Vec<ServerType> = self.api.list("/server_types", "server_types", &[]).await?;
        let pricing: Pricing = self
            .api
            .get("/pricing", "pricing")
            .await?
            .ok_or_else(|| self.api.http.unexpected_reply_error("prices are missing"))?;
        Ok(types
            .iter()
            .filter_map(|server_type| server_type.plan(region, &pricing, Timestamp::now()))
            .collect())
    }

    async fn image(&self, region: &str, architecture: &str) -> Result<String> {
        let missing = || self.api.http.no_image_error(region, architecture);
        let hetzner_name =
            ARCHITECTURES.iter().find(|(_, name)| *name == architecture).ok_or_else(missing)?.0;
        let is_usable =
            |image: &Image| image.status == "available" && image.architecture == hetzner_name;
        let Some(chosen) = &self.api.http.spec.account.image else {
            let images: Vec<Image> = self
                .api
                .list("/images", "images", &[("type", "system"), ("architecture", hetzner_name)])
                .await?;
            return images
                .into_iter()
                .filter(is_usable)
                .filter_map(Image::debian_release)
                .max()
                .map(|(_, name)| name)
                .ok_or_else(missing);
        };
        let exists = if let Ok(id) = chosen.parse::<u64>() {
            self.api
                .get::<Image>(&format!("/images/{id}"), "image")
                .await?
                .as_ref()
                .is_some_and(is_usable)
        } else {
            let query = [
                ("name", chosen.as_str()),
                ("architecture", hetzner_name),
                ("include_deprecated", "true"),
            ];
            let images: Vec<Image> = self.api.list("/images", "images", &query).await?;
            images.iter().any(|image| is_usable(image) && image.name.as_ref() == Some(chosen))
        };
        if exists { Ok(chosen.clone()) } else { Err(missing()) }
    }

    async fn list_machines(&self, region: Option<&str>) -> Result<Vec<FoundMachine>> {
        let servers: Vec<Server> = self
            .api
            .list("/servers", "servers", &[("label_selector", self.label_selector().as_str())])
            .await?;
        Ok(servers
            .into_iter()
            .map(|server| self.to_machine(server))
            .filter(|found| region.is_none_or(|name| found.region == name))
            .collect())
    }

    async fn get_machine(&self, _: &str, remote_id: &str) -> Result<Option<FoundMachine>> {
        let path = format!("/servers/{}", names::parse_numeric_id(remote_id)?);
        Ok(self.api.get::<Server>(&path, "server").await?.map(|server| self.to_machine(server)))
    }

    async fn orphaned_resources(&self) -> Result<Vec<String>> {
        let selector = self.label_selector();
        let mut all = vec![];
        for (key, noun) in
            [("volumes", "volume"), ("primary_ips", "primary IP"), ("floating_ips", "floating IP")]
        {
            let items: Vec<Attachable> = self
                .api
                .list(&format!("/{key}"), key, &[("label_selector", selector.as_str())])
                .await?;
            all.extend(
                items
                    .iter()
                    .filter(|item| item.server.is_none())
                    .map(|item| format!("{noun} {}", item.id)),
            );
        }
        Ok(all)
    }

    async fn spread_strategy(&self, _: &str, _: &str) -> Result<SpreadStrategy> {
        Ok(SpreadStrategy::Groups(orders::GROUP_SIZE))
    }

    async fn create(&self, new: &NewMachine) -> Result<AcceptedOrder> {
        let firewall = names::parse_numeric_id(&new.firewall)?;
        let image =
            self.image(&new.region, &new.plan.architecture).await.map_err(mark_not_ordered)?;
        let _lock = self.api.http.lock_orders().await;
        let key = self.ensure_key(&new.root_key).await.map_err(mark_not_ordered)?;
        let mut body = json!({
            "name": names::machine_name(&self.installation, new),
            "location": new.region,
            "server_type": new.plan.name,
            "image": image,
            "labels": { INSTALLATION_LABEL: self.installation, MACHINE_LABEL: new.id.as_str() },
            "firewalls": [{ "firewall": firewall }],
            "public_net": { "enable_ipv4": true, "enable_ipv6": false },
            "ssh_keys": [key],
            "user_data": new.user_data.reveal(),
        });
        if let Some(group) = &new.placement {
            body["placement_group"] =
                json!(self.ensure_group(group).await.map_err(mark_not_ordered)?);
        }
        self.api.create_machine("/servers", "server", &new.region, &body).await
    }

    async fn has_started(&self, actions: &[String]) -> Result<bool> {
        self.have_actions_succeeded(actions).await
    }

    async fn clean_up(&self) -> Result<()> {
        let _lock = self.api.http.lock_orders().await;
        self.delete_empty_groups().await?;
        if self.list_machines(None).await?.is_empty() { self.delete_keys().await } else { Ok(()) }
    }

    async fn destroy(&self, region: &str, remote_id: &str) -> Result<()> {
        let path = format!("/servers/{}", names::parse_numeric_id(remote_id)?);
        let reply = self.api.write(Method::DELETE, &path, None).await?;
        // A server is also locked while it is being deleted.
        let is_locked = reply.as_ref().is_err_and(|refusal| refusal.cause == ErrorCause::Busy);
        if is_locked
            && self
                .get_machine(region, remote_id)
                .await?
                .is_none_or(|found| found.state == "deleting")
        {
            return Ok(());
        }
        self.api.http.require_success_unless(ErrorCause::NotFound, reply).map(drop)
    }

    async fn set_firewall(&self, _: &str, rules: &[FirewallRule]) -> Result<String> {
        let http = &self.api.http;
        let rules = inbound_rules(rules);
        let _lock = http.lock_firewall(None).await;
        let mut id = self.find_firewall_id().await?;
        if id.is_none() {
            let name = names::firewall_name(&self.installation);
            let body = json!({ "name": name, "labels": { INSTALLATION_LABEL: self.installation }, "rules": rules });
            let reply = self.api.write(Method::POST, "/firewalls", Some(&body)).await?;
            if let Some(created) = http.require_success_unless(ErrorCause::Exists, reply)? {
                return Ok(self.api.read::<Firewall>(&created, "firewall")?.id.to_string());
            }
            id = self.find_firewall_id().await?;
        }
        let id =
            id.ok_or_else(|| http.unexpected_reply_error("the firewall exists but is not listed"))?;
        let path = format!("/firewalls/{id}/actions/set_rules");
        let body = json!({ "rules": rules });
        let reply =
            http.require_success(self.api.write(Method::POST, &path, Some(&body)).await?)?;
        self.wait_for_rules(self.api.read(&reply, "actions")?).await?;
        Ok(id.to_string())
    }

    async fn has_firewall(&self, _: &str) -> Result<bool> {
        Ok(self.find_firewall_id().await?.is_some())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_code_decides_before_the_status() {
        for (status, code, cause) in [
            (401, "unauthorized", ErrorCause::Credentials),
            (401, "token_readonly", ErrorCause::Permission),
            (403, "resource_limit_exceeded", ErrorCause::Quota),
            (422, "placement_group_member_limit_reached", ErrorCause::Quota),
            (403, "maintenance", ErrorCause::Busy),
            (404, "not_found", ErrorCause::NotFound),
            (404, "", ErrorCause::Other),
            (412, "resource_unavailable", ErrorCause::SoldOut),
            (429, "rate_limit_exceeded", ErrorCause::RateLimit),
            (504, "timeout", ErrorCause::Server),
        ] {
            assert_eq!(
                parse_api_error(
                    status,
                    json!({ "error": { "code": code } }).to_string().as_bytes()
                )
                .cause,
                cause,
                "{code}"
            );
        }
    }

    #[test]
    fn a_plan_depends_on_the_location() {
        let prices = |gross: &str| json!([{ "location": "a", "price_hourly": { "gross": gross }, "price_monthly": { "gross": gross } }]);
        let pricing = json!({
            "currency": "EUR",
            "primary_ips": [{ "type": "ipv4", "prices": prices("0.5") }],
            "server_types": [{ "name": "small", "prices": prices("4") }],
        });
        let locations = json!([
            { "name": "a", "available": true },
            { "name": "b", "available": false },
            { "name": "c", "available": true, "deprecation": { "unavailable_after": "2020-01-01T00:00:00Z" } },
        ]);
        let small = json!({ "name": "small", "cores": 2, "memory": 4, "disk": 40, "architecture": "arm", "locations": locations });
        let small = ServerType::deserialize(small).unwrap();
        let pricing = Pricing::deserialize(pricing).unwrap();
        let plan = |region| small.plan(region, &pricing, Timestamp::now());
        assert_eq!(plan("a").unwrap().price.unwrap().per_month, 4.5);
        assert_eq!(plan("b").unwrap().unavailable.as_deref(), Some(SOLD_OUT));
        assert_eq!((plan("c"), plan("d")), (None, None));
    }
}
