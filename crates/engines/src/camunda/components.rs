//! A Camunda cluster's components, and the calls that start, poll and delete each one's part of a
//! backup. All parts share one backup ID, unless Zeebe assigns its own IDs.

use super::{
    NEEDS_SEARCH, REPOSITORY, SEARCH_CA, SEARCH_URL, indices::Selection, setting, tenants,
};
use crate::http::{Api, HttpTarget, basic_auth, elements, text};
use mainstay_drivers::{Result, attached::URL_SETTING, engine::Node};
use mainstay_engine_support::host_files;
use mainstay_model::{Error, ErrorCode, error::sanitize};
use reqwest::Method;
use serde_json::{Value, json};
use std::time::Duration;

/// Up to 8.7, and in applications that run by themselves.
const BACKUPS: &str = "/actuator/backups";
const RUNTIME: &str = "/actuator/backupRuntime";
const HISTORY: &str = "/actuator/backupHistory";

pub(super) struct Component {
    pub title: &'static str,
    pub api: Api,
    path: &'static str,
}

pub(super) struct Components {
    pub zeebe: Component,
    /// They write snapshots of their own indices.
    pub applications: Vec<Component>,
    pub search: Search,
}

pub(super) struct Search {
    api: Api,
    repository: String,
    /// The repository's type and settings.
    pub description: Value,
    pub selection: Selection,
    is_opensearch: bool,
}

pub(super) fn api(node: &Node, title: &str, url: &str) -> Api {
    let url = setting(node, url);
    Api::new(&format!("{title} at {url}"), HttpTarget::Remote(url, None), String::new())
}

impl Components {
    /// An error if a component is not set up for backups, or has data that no backup would have.
    pub async fn find(node: &Node) -> Result<Components> {
        let gateway = api(node, "Zeebe", URL_SETTING);
        let is_unified = gateway.fetch(Method::GET, RUNTIME, None).await?.status != 404;
        if is_unified {
            tenants::check_cluster(&gateway).await?;
        }
        let has_history =
            is_unified && gateway.fetch(Method::GET, HISTORY, None).await?.status != 404;
        let zeebe = Component {
            title: "Zeebe",
            api: gateway.clone(),
            path: if is_unified { RUNTIME } else { BACKUPS },
        };
        let mut applications = Vec::from_iter(has_history.then_some(Component {
            title: "Operate and Tasklist",
            api: gateway,
            path: HISTORY,
        }));
        for (title, url) in
            [("Operate", "operate_url"), ("Tasklist", "tasklist_url"), ("Optimize", "optimize_url")]
        {
            if (!has_history || title == "Optimize") && !setting(node, url).is_empty() {
                applications.push(Component { title, api: api(node, title, url), path: BACKUPS });
            }
        }
        if is_unified && applications.iter().all(|application| application.title == "Optimize") {
            let why = format!(
                "has no {HISTORY}; if Operate and Tasklist run by themselves, set operate_url and tasklist_url"
            );
            return Err(Error::invalid("settings.url", why).with_hint(NEEDS_SEARCH));
        }
        let search = Search::find(node).await?;
        search.selection.check(
            &search.indices().await?,
            &applications.iter().map(|application| application.title).collect::<Vec<_>>(),
        )?;
        let found = Components { zeebe, applications, search };
        found.highest_id().await.map(|_| found)
    }

    pub fn all(&self) -> impl Iterator<Item = &Component> {
        self.applications.iter().chain([&self.zeebe])
    }

    pub async fn highest_id(&self) -> Result<u64> {
        let mut highest = 0;
        for component in self.all() {
            highest = elements(&component.backups().await?)
                .filter_map(|backup| backup["backupId"].as_u64())
                .fold(highest, u64::max);
        }
        Ok(highest)
    }

    /// Absent is done.
    pub async fn delete(&self, id: u64) -> Result<()> {
        let own = self.all().map(|component| (&component.api, format!("{}/{id}", component.path)));
        for (api, path) in
            own.chain([(&self.search.api, self.search.records_path(id))]).collect::<Vec<_>>()
        {
            let answer = api
                .with_timeout(mainstay_engine_support::staged::STILL)
                .fetch(Method::DELETE, &path, None)
                .await?;
            if !answer.status.is_success() && answer.status != 404 {
                return Err(api.refused("deleting an earlier backup", &answer));
            }
        }
        Ok(())
    }
}

impl Component {
    pub async fn backups(&self) -> Result<Value> {
        let needs = |e: Error| {
            if e.is_transient() {
                e
            } else {
                e.with_hint(
                    "it needs Camunda 8.2.27, 8.3.11, 8.4.7, 8.5.1 or later, with backups set up",
                )
            }
        };
        self.api.call("listing its backups", Method::GET, self.path, None).await.map_err(needs)
    }

    /// Returns the number of the backup. With scheduled or continuous backups, Zeebe refuses any
    /// number but its own.
    pub async fn start(&self, id: u64) -> Result<u64> {
        let answer =
            self.api.fetch(Method::POST, self.path, Some(&json!({ "backupId": id }))).await?;
        if answer.status.is_success() {
            return Ok(id);
        }
        let own = if answer.status == 400 && self.path == RUNTIME {
            Some(self.api.fetch(Method::POST, RUNTIME, None).await?)
        } else {
            None
        };
        let own = own.filter(|own| own.status != 400).unwrap_or(answer);
        own.body["backupId"]
            .as_u64()
            .filter(|_| own.status.is_success())
            .ok_or_else(|| self.api.refused("starting its backup", &own))
    }

    /// Its report, once it is complete.
    pub async fn completed(&self, id: u64, may_be_unknown: bool) -> Result<Option<Value>> {
        let answer = self.api.fetch(Method::GET, &format!("{}/{id}", self.path), None).await?;
        match text(&answer.body["state"]) {
            "COMPLETED" | "COMPLETE" => Ok(Some(answer.body)),
            "IN_PROGRESS" => Ok(None),
            // Until every partition has heard of it, or between two snapshots.
            "INCOMPLETE" | "DOES_NOT_EXIST" if may_be_unknown => Ok(None),
            _ if answer.status == 404 && may_be_unknown || answer.status.is_server_error() => {
                Ok(None)
            }
            "" => Err(self.api.refused("asking for its backup", &answer)),
            state => {
                let why = Some(text(&answer.body["failureReason"]))
                    .filter(|why| !why.is_empty())
                    .unwrap_or("its log may say why");
                Err(Error::failed(
                    ErrorCode::ComponentFailed,
                    format!(
                        "the backup of {} is {}: {}",
                        self.title,
                        sanitize(state),
                        why.chars().take(300).collect::<String>()
                    ),
                ))
            }
        }
    }
}

impl Search {
    async fn find(node: &Node) -> Result<Search> {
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
        let unread = |e| Error::invalid("settings.search_ca_file", format!("cannot be read: {e}"));
        let ca = Some(setting(node, SEARCH_CA))
            .filter(|file| !file.is_empty())
            .map(host_files::read)
            .transpose()
            .map_err(unread)?;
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
        let about = api.fetch(Method::GET, "/", None).await?;
        if about.refuses_login() {
            return Err(Error::invalid(
                "user",
                format!(
                    "{} refuses the login; give it with --username and --password-file",
                    api.name
                ),
            ));
        }
        let found = api
            .call(
                "looking for the snapshot repository",
                Method::GET,
                &format!("/_snapshot/{repository}"),
                None,
            )
            .await?;
        Ok(Search {
            api,
            description: found[&repository].clone(),
            repository,
            selection: Selection::of(node),
            is_opensearch: about.body["version"]["distribution"] == "opensearch",
        })
    }

    async fn indices(&self) -> Result<Vec<String>> {
        let all = self
            .api
            .call("listing its indices", Method::GET, "/_cat/indices?format=json&h=index", None)
            .await?;
        Ok(elements(&all).map(|index| text(&index["index"]).to_string()).collect())
    }

    pub fn records_name(id: u64) -> String {
        format!("camunda_zeebe_records_backup_{id}")
    }

    fn records_path(&self, id: u64) -> String {
        format!("/_snapshot/{}/{}", self.repository, Search::records_name(id))
    }

    pub async fn start(&self, id: u64) -> Result<()> {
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

    /// What it says of a snapshot, once that has all of its shards.
    pub async fn completed(&self, name: &str) -> Result<Option<Value>> {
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
