//! The other resources of a server order: the SSH key, the placement group, and Hetzner's
//! asynchronous actions.

use super::{Action, Hetzner};
use crate::names;
use mainstay_drivers::provider::INSTALLATION_LABEL;
use mainstay_model::{Error, ErrorCode, Result};
use reqwest::Method;
use serde::Deserialize;
use serde_json::{Value, json};

/// How many servers a spread group takes.
pub(super) const GROUP_SIZE: usize = 10;

#[derive(Deserialize)]
struct ListedResource {
    id: u64,
    name: String,
}

#[derive(Deserialize)]
struct Group {
    id: u64,
    servers: Vec<u64>,
}

impl Hetzner {
    /// Registers the SSH key unless it exists, and returns its name.
    pub(super) async fn ensure_key(&self, public_key: &str) -> Result<String> {
        let name = names::ssh_key_name(&self.installation);
        let registered =
            self.find_or_create("ssh_key", &name, json!({ "public_key": public_key })).await;
        registered
            .map_err(|e| e.context("the SSH key for new machines could not be registered"))?;
        Ok(name)
    }

    pub(super) async fn ensure_group(&self, placement: &str) -> Result<u64> {
        let name = format!("mainstay-{}-{}", self.installation, placement.replace('_', "-"));
        let created =
            self.find_or_create("placement_group", &name, json!({ "type": "spread" })).await;
        created.map_err(|e| e.context("the placement group for new machines could not be created"))
    }

    /// Returns the ID of the object of this kind and name. A missing one is created with the fields
    /// of `body`.
    async fn find_or_create(&self, kind: &str, name: &str, mut body: Value) -> Result<u64> {
        let plural = format!("{kind}s");
        let path = format!("/{plural}");
        let listed: Vec<ListedResource> = self.api.list(&path, &plural, &[("name", name)]).await?;
        if let Some(found) = listed.iter().find(|found| found.name == name) {
            return Ok(found.id);
        }
        body["name"] = json!(name);
        body["labels"] = json!({ INSTALLATION_LABEL: self.installation });
        let reply = self.api.write(Method::POST, &path, Some(&body)).await?;
        let created = self.api.http.require_success(reply)?;
        Ok(self.api.read::<ListedResource>(&created, kind)?.id)
    }

    pub(super) async fn delete_empty_groups(&self) -> Result<()> {
        let selector = self.label_selector();
        let groups: Vec<Group> = self
            .api
            .list("/placement_groups", "placement_groups", &[("label_selector", selector.as_str())])
            .await?;
        for group in groups {
            if group.servers.is_empty() {
                self.api.delete(&format!("/placement_groups/{}", group.id)).await?;
            }
        }
        Ok(())
    }

    pub(super) async fn delete_keys(&self) -> Result<()> {
        let selector = self.label_selector();
        let keys: Vec<ListedResource> = self
            .api
            .list("/ssh_keys", "ssh_keys", &[("label_selector", selector.as_str())])
            .await?;
        for key in keys {
            self.api.delete(&format!("/ssh_keys/{}", key.id)).await?;
        }
        Ok(())
    }

    /// Whether all these actions have succeeded. One that Hetzner no longer knows counts as ended;
    /// the boot shows whether the server runs.
    pub(super) async fn have_actions_succeeded(&self, actions: &[String]) -> Result<bool> {
        let http = &self.api.http;
        for id in actions {
            let path = format!("/actions/{}", names::parse_numeric_id(id)?);
            let Some(action) = self.api.get::<Action>(&path, "action").await? else { continue };
            if action.status == "running" {
                return Ok(false);
            }
            if action.status != "success" {
                let reason = http.sanitize_message(
                    &action.error.map_or(action.status, |e| format!("{}: {}", e.code, e.message)),
                );
                let message = format!(
                    "provider {} accepted the order, but could not create or start the machine ({reason})",
                    http.name()
                );
                return Err(Error::failed(ErrorCode::MachineSilent, message)
                    .with_hint("try again, or choose another region or plan"));
            }
        }
        Ok(true)
    }
}
