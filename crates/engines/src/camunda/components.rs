//! A Camunda cluster's components, and the calls that start, poll and delete each one's part of a
//! backup. All parts share one backup ID, unless Zeebe assigns its own IDs.

use super::{
    REPOSITORY, SEARCH_CA, SEARCH_REQUIRED_HINT, SEARCH_URL, indices::IndexSelection, setting,
    tenants,
};
use crate::http::{Api, HttpTarget, basic_auth, elements, text};
use mainstay_drivers::{Result, attached::URL_SETTING, engine::Node};
use mainstay_engine_support::host_files;
use mainstay_model::{Error, ErrorCode, error::sanitize};
use reqwest::Method;
use serde_json::{Value, json};
use std::time::Duration;

/// The backup endpoint up to Camunda 8.7, and of standalone applications.
const BACKUPS_PATH: &str = "/actuator/backups";
/// Zeebe's backup endpoint from 8.8 on, where one unified application has several components.
const RUNTIME_PATH: &str = "/actuator/backupRuntime";
/// The unified application's backup endpoint for Operate and Tasklist.
const HISTORY_PATH: &str = "/actuator/backupHistory";

/// Zeebe or a web application, with the path of its backup endpoint.
pub(super) struct Component {
    pub title: &'static str,
    pub api: Api,
    path: &'static str,
}

pub(super) struct Components {
    pub zeebe: Component,
    /// The web applications and Optimize. Each writes snapshots of its own indices.
    pub applications: Vec<Component>,
    pub search: SearchServer,
}

/// The Elasticsearch or OpenSearch server, and Camunda's snapshot repository in it.
pub(super) struct SearchServer {
    api: Api,
    repository: String,
    /// The repository's type and settings.
    pub description: Value,
    pub selection: IndexSelection,
    is_opensearch: bool,
}

/// Returns a client for the management API whose URL is in the setting `url_setting`.
pub(super) fn management_api(node: &Node, title: &str, url_setting: &str) -> Api {
    let url = setting(node, url_setting);
    Api::new(&format!("{title} at {url}"), HttpTarget::Remote(url, None), String::new())
}

impl Components {
    /// Finds the cluster's components. Fails if one is not set up for backups, or if a backup would
    /// miss some of the data.
    pub async fn find(node: &Node) -> Result<Components> {
        let gateway = management_api(node, "Zeebe", URL_SETTING);
        let is_unified = gateway.fetch(Method::GET, RUNTIME_PATH, None).await?.status != 404;
        if is_unified {
            tenants::require_one_tenant_in_cluster(&gateway).await?;
        }
        let has_history =
            is_unified && gateway.fetch(Method::GET, HISTORY_PATH, None).await?.status != 404;
        let zeebe = Component {
            title: "Zeebe",
            api: gateway.clone(),
            path: if is_unified { RUNTIME_PATH } else { BACKUPS_PATH },
        };
        let mut applications = Vec::from_iter(has_history.then_some(Component {
            title: "Operate and Tasklist",
            api: gateway,
            path: HISTORY_PATH,
        }));
        for (title, url_setting) in
            [("Operate", "operate_url"), ("Tasklist", "tasklist_url"), ("Optimize", "optimize_url")]
        {
            let is_in_history_backup = has_history && title != "Optimize";
            if !is_in_history_backup && !setting(node, url_setting).is_empty() {
                applications.push(Component {
                    title,
                    api: management_api(node, title, url_setting),
                    path: BACKUPS_PATH,
                });
            }
        }
        if is_unified && applications.iter().all(|application| application.title == "Optimize") {
            let reason = format!(
                "has no {HISTORY_PATH}; if Operate and Tasklist run by themselves, set operate_url and tasklist_url"
            );
            return Err(Error::invalid("settings.url", reason).with_hint(SEARCH_REQUIRED_HINT));
        }
        let search = SearchServer::find(node).await?;
        search.selection.check(
            &search.indices().await?,
            &applications.iter().map(|application| application.title).collect::<Vec<_>>(),
        )?;
        let components = Components { zeebe, applications, search };
        // Listing the backups fails for a component that is not set up for them.
        components.highest_backup_id().await?;
        Ok(components)
    }

    pub fn all(&self) -> impl Iterator<Item = &Component> {
        self.applications.iter().chain([&self.zeebe])
    }

    pub async fn highest_backup_id(&self) -> Result<u64> {
        let mut highest = 0;
        for component in self.all() {
            highest = elements(&component.backups().await?)
                .filter_map(|backup| backup["backupId"].as_u64())
                .fold(highest, u64::max);
        }
        Ok(highest)
    }

    /// Deletes a backup from all components. A part that does not exist counts as deleted.
    pub async fn delete(&self, id: u64) -> Result<()> {
        let component_paths =
            self.all().map(|component| (&component.api, format!("{}/{id}", component.path)));
        for (api, path) in component_paths
            .chain([(&self.search.api, self.search.records_path(id))])
            .collect::<Vec<_>>()
        {
            let response = api
                .with_timeout(mainstay_engine_support::staged::SERVER_STALL_TIMEOUT)
                .fetch(Method::DELETE, &path, None)
                .await?;
            if !response.status.is_success() && response.status != 404 {
                return Err(api.refusal_error("deleting an earlier backup", &response));
            }
        }
        Ok(())
    }
}

impl Component {
    pub async fn backups(&self) -> Result<Value> {
        let add_version_hint = |e: Error| {
            if e.is_transient() {
                e
            } else {
                e.with_hint(
                    "it needs Camunda 8.2.27, 8.3.11, 8.4.7, 8.5.1 or later, with backups set up",
                )
            }
        };
        self.api
            .call("listing its backups", Method::GET, self.path, None)
            .await
            .map_err(add_version_hint)
    }

    /// Starts the component's backup, and returns the backup ID. With scheduled or continuous
    /// backups, Zeebe refuses `id`, and assigns an ID itself.
    pub async fn start_backup(&self, id: u64) -> Result<u64> {
        let response =
            self.api.fetch(Method::POST, self.path, Some(&json!({ "backupId": id }))).await?;
        if response.status.is_success() {
            return Ok(id);
        }
        let retry = if response.status == 400 && self.path == RUNTIME_PATH {
            Some(self.api.fetch(Method::POST, RUNTIME_PATH, None).await?)
        } else {
            None
        };
        // If Zeebe refuses the request without an ID too, the first refusal is reported.
        let response = retry.filter(|retry| retry.status != 400).unwrap_or(response);
        response.body["backupId"]
            .as_u64()
            .filter(|_| response.status.is_success())
            .ok_or_else(|| self.api.refusal_error("starting its backup", &response))
    }

    /// Returns the backup's report, or `None` while the backup is in progress or the component has
    /// a server error. With `may_be_unknown`, an unknown or incomplete backup is in progress too.
    pub async fn report_if_complete(&self, id: u64, may_be_unknown: bool) -> Result<Option<Value>> {
        let response = self.api.fetch(Method::GET, &format!("{}/{id}", self.path), None).await?;
        match text(&response.body["state"]) {
            "COMPLETED" | "COMPLETE" => Ok(Some(response.body)),
            "IN_PROGRESS" => Ok(None),
            // A running backup has these states until every partition knows of it, and between two
            // snapshots.
            "INCOMPLETE" | "DOES_NOT_EXIST" if may_be_unknown => Ok(None),
            _ if response.status == 404 && may_be_unknown || response.status.is_server_error() => {
                Ok(None)
            }
            "" => Err(self.api.refusal_error("asking for its backup", &response)),
            state => {
                let reason = Some(text(&response.body["failureReason"]))
                    .filter(|reason| !reason.is_empty())
                    .unwrap_or("its log may say why");
                Err(Error::failed(
                    ErrorCode::ComponentFailed,
                    format!(
                        "the backup of {} is {}: {}",
                        self.title,
                        sanitize(state),
                        reason.chars().take(300).collect::<String>()
                    ),
                ))
            }
        }
    }
}

impl SearchServer {
    /// Logs in to the search server, and reads the description of the snapshot repository.
    async fn find(node: &Node) -> Result<SearchServer> {
        let url = setting(node, SEARCH_URL);
        let repository = setting(node, REPOSITORY);
        let login = &node.plan.accounts.user;
        if !repository.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c))
            || repository.starts_with(['_', '.'])
        {
            return Err(Error::invalid(
                "settings.repository",
                "must be one name of letters, digits, -, _ and .",
            ));
        }
        let unreadable =
            |e| Error::invalid("settings.search_ca_file", format!("cannot be read: {e}"));
        let ca = Some(setting(node, SEARCH_CA))
            .filter(|file| !file.is_empty())
            .map(host_files::read)
            .transpose()
            .map_err(unreadable)?;
        let authorization = if login.user.is_empty() {
            String::new()
        } else {
            basic_auth(&login.user, login.password.reveal())
        };
        let api = Api::new(
            &format!("the search server at {url}"),
            HttpTarget::Remote(url, ca),
            authorization,
        );
        let server_info = api.fetch(Method::GET, "/", None).await?;
        if server_info.refuses_login() {
            return Err(Error::invalid(
                "user",
                format!(
                    "{} refuses the login; give it with --username and --password-file",
                    api.name
                ),
            ));
        }
        let repositories = api
            .call(
                "looking for the snapshot repository",
                Method::GET,
                &format!("/_snapshot/{repository}"),
                None,
            )
            .await?;
        Ok(SearchServer {
            api,
            description: repositories[&repository].clone(),
            repository,
            selection: IndexSelection::for_node(node),
            is_opensearch: server_info.body["version"]["distribution"] == "opensearch",
        })
    }

    async fn indices(&self) -> Result<Vec<String>> {
        let indices = self
            .api
            .call("listing its indices", Method::GET, "/_cat/indices?format=json&h=index", None)
            .await?;
        Ok(elements(&indices).map(|index| text(&index["index"]).to_string()).collect())
    }

    /// Returns the name of the snapshot of the exported records.
    pub fn records_name(id: u64) -> String {
        format!("camunda_zeebe_records_backup_{id}")
    }

    fn records_path(&self, id: u64) -> String {
        format!("/_snapshot/{}/{}", self.repository, SearchServer::records_name(id))
    }

    /// Starts the snapshot of the exported records.
    pub async fn start_backup(&self, id: u64) -> Result<()> {
        let mut request =
            json!({ "indices": self.selection.records(), "include_global_state": false });
        if !self.is_opensearch {
            request["feature_states"] = json!(["none"]);
        }
        self.api
            .call(
                "starting the snapshot of the exported records",
                Method::PUT,
                &self.records_path(id),
                Some(&request),
            )
            .await
            .map(drop)
    }

    /// Returns a snapshot's report, or `None` while it is in progress. Fails if any shard failed.
    pub async fn report_if_complete(&self, name: &str) -> Result<Option<Value>> {
        let path = format!("/_snapshot/{}/{name}", self.repository);
        let snapshot = self
            .api
            .with_timeout(Duration::from_secs(120))
            .call("asking for a snapshot", Method::GET, &path, None)
            .await?["snapshots"][0]
            .take();
        match text(&snapshot["state"]) {
            "IN_PROGRESS" => Ok(None),
            "SUCCESS" if snapshot["shards"]["failed"] == 0 => Ok(Some(snapshot)),
            state => Err(Error::failed(
                ErrorCode::ComponentFailed,
                format!(
                    "the snapshot {name} is {}; the search server's log may say why",
                    sanitize(state)
                ),
            )),
        }
    }
}
