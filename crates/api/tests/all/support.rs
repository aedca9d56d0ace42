//! Test helpers: a running API server, and tokens and clients to call it with.

use async_trait::async_trait;
use mainstay_api_types::{Operation, OperationStatus};
use mainstay_client::Client;
use mainstay_control::{
    App, AppDependencies, ControlOptions, requests::people::tokens, services::people::projects,
};
use mainstay_drivers::{
    engine::Chunking, progress::Progress, runtime::HostResources, storage::StorageReport,
};
use mainstay_model::{
    Error, ErrorCode, Result,
    cluster::ClusterMode,
    engine::{EngineCategory, EngineEntry},
    project::Project,
    role::Role,
};
use mainstay_operations::{RunnerOptions, SystemClock};
use mainstay_rpc::{
    CallStreams, IncomingCall, Verb, VerbHandler,
    verbs::{
        AccountNames, AgentDescription, CheckSettings, CheckStorage, CheckStorageDirectory,
        DescribeAgent, EngineProperties, ImportUpload, ListBuilds, ListDisks, ListExtensions,
        ListParameters, ListRouteStatuses, NameAccounts, PollRoutes, Polled, ProbeNodes,
        RecommendSettings, ReleaseReserve, ReleasedBytes, ReplaceGateway, ShareBuilds,
        ShowSettings, StoreUpload,
    },
};
use mainstay_store::{Sealer, Store};
use mainstay_testkit::FakeWorld;
use reqwest::{Method, Response, StatusCode};
use serde_json::{Value, json};
use std::{collections::BTreeMap, sync::Arc};
use tokio_util::sync::CancellationToken;

/// Without the system's certificates, which take longer to read than a request.
pub fn http() -> reqwest::Client {
    reqwest::Client::builder().tls_certs_only([]).user_agent("tests").build().unwrap()
}

/// Knows one engine, has no nodes, and refuses every effect: what is tested here comes before it.
struct Yes;

fn facts() -> EngineProperties {
    EngineProperties {
        users_in_data: true,
        replication_settings: Default::default(),
        shared_settings: vec![],
        chunking: Chunking::ContentDefined,
        url_scheme: "ledger".into(),
        tls_url: "ledgers://{}".into(),
        unverified_tls_url: String::new(),
        has_node_certificates: false,
        login_note: None,
        public_url_setting: None,
        multi_host_options: None,
        position_unit: Default::default(),
        download_extension: "tar.zst".into(),
        has_write_barrier: true,
        needs_quorum: false,
        assertion_syntax: Some("a word".into()),
        clients: Default::default(),
        needs_exact_version: false,
        oldest_version: None,
        volatile_tables: None,
        volatile_data: None,
        logs_whole_seconds: false,
        delays_writes: false,
        has_revisions: false,
        was_async_only: false,
        series_numbers: 1,
        patch_numbers: Some(1),
        end_of_life: Default::default(),
        reads_backups_of: vec![],
        retention_count: None,
        has_peer_ports: false,
        extra_endpoint: None,
        partitions_data: false,
    }
}

fn description() -> AgentDescription {
    let entry = EngineEntry {
        client_family: None,
        fixed_user: None,
        download: String::new(),
        other_parameters: None,
        experimental: None,
        name: "ledger".into(),
        title: "Ledger".into(),
        category: EngineCategory::Databases.into(),
        purpose: "Lines of text, for tests.".into(),
        versions: vec!["1.2".into()],
        available: true,
        install_hint: String::new(),
        install_command: String::new(),
        builds: vec![],
        modes: ClusterMode::SELECTABLE.into_iter().map(Into::into).collect(),
        multi_primary_notes: vec![],
        backup_note: None,
        migration: None,
        capabilities: vec![],
        default_port: 7000,
        parameters: vec![],
        backup_note_actions: vec![],
    };
    AgentDescription {
        version: "0".into(),
        protocol: mainstay_rpc::PROTOCOL_VERSION,
        host_name: "here".into(),
        host: HostResources {
            cpus: 1,
            memory_bytes: 1,
            disk_total_bytes: 1,
            disk_free_bytes: 1,
            boot_id: "b".into(),
            is_root: false,
            memory_used_bytes: None,
            cpu_time: None,
        },
        engines: vec![entry],
        block: "127.99.99.0".parse().unwrap(),
        runtime: "none".into(),
        storage_kinds: vec!["local".into()],
        engine_properties: BTreeMap::from([("ledger".to_string(), facts())]),
    }
}

#[async_trait]
impl VerbHandler for Yes {
    async fn perform(&self, call: IncomingCall, _: Progress, _: CallStreams) -> Result<String> {
        let reply = match call.verb.as_str() {
            DescribeAgent::NAME => serde_json::to_string(&description()),
            NameAccounts::NAME => {
                serde_json::to_string(&AccountNames { user: "u".into(), database: None })
            }
            CheckStorageDirectory::NAME
            | ProbeNodes::NAME
            | ListRouteStatuses::NAME
            | CheckSettings::NAME
            | ShowSettings::NAME => Ok("{}".into()),
            RecommendSettings::NAME | ListBuilds::NAME | ListExtensions::NAME | ListDisks::NAME => {
                Ok("[]".into())
            }
            ListParameters::NAME => serde_json::to_string(
                &mainstay_model::engine::ParameterCatalogue::from(&description().engines[0]),
            ),
            PollRoutes::NAME => serde_json::to_string(&Polled::from_routes(BTreeMap::new())),
            ReplaceGateway::NAME => Ok("{}".into()),
            StoreUpload::NAME => Ok("{}".into()),
            ImportUpload::NAME | ShareBuilds::NAME => Ok("[]".into()),
            ReleaseReserve::NAME => serde_json::to_string(&ReleasedBytes { bytes: 0 }),
            CheckStorage::NAME => serde_json::to_string(&StorageReport {
                rows: vec![],
                free_bytes: None,
                total_bytes: None,
            }),
            _ => return Err(Error::failed(ErrorCode::Refused, "this agent does nothing")),
        };
        reply.map_err(Error::internal)
    }
}

pub struct Served {
    pub app: Arc<App>,
    pub url: String,
    pub admin: String,
    pub project: Project,
    pub stop: CancellationToken,
    /// The server itself; ends some time after `stop`.
    pub ended: tokio::task::JoinHandle<Result<()>>,
    pub world: Option<FakeWorld>,
    _dir: tempfile::TempDir,
}

impl Drop for Served {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

/// With an agent that does nothing, and operations that wait for ever.
pub async fn serve() -> Served {
    over(Arc::new(Yes), None).await
}

/// With a real agent in a fake world, and operations that run.
pub async fn serve_world() -> Served {
    let world = FakeWorld::new();
    let parts = mainstay_agent::AgentConfig {
        data_dir: world.data_dir(),
        engines: world.engines(),
        runtime: world.runtime.clone(),
        storages: world.storages.clone(),
        endpoint: world.endpoint.clone(),
        sealer: Arc::new(mainstay_testkit::FakeSealer),
        sockets_root: world.sockets_root(),
        engine_dirs: vec![],
        catalogue: Default::default(),
        engine_user: None,
        clock: mainstay_testkit::now,
        version: "0.0.0".into(),
        stall: mainstay_agent::AgentConfig::STALL,
    };
    let agent = mainstay_agent::Agent::open(parts).await.unwrap();
    let served = over(agent, Some(world)).await;
    drop(served.app.runner.start(served.stop.clone()).await);
    served
}

async fn over(performer: Arc<dyn VerbHandler>, world: Option<FakeWorld>) -> Served {
    let dir = tempfile::tempdir().unwrap();
    let stop = CancellationToken::new();
    let socket = dir.path().join("agent.sock");
    let path = socket.clone();
    let ended = stop.clone();
    tokio::spawn(
        async move { mainstay_rpc::serve(&path, performer, ended.cancelled_owned()).await },
    );
    let url = mainstay_store::sqlite_url(&dir.path().join("db")).unwrap();
    let store = Store::open(&url, Sealer::generate().unwrap()).await.unwrap();
    let agent = mainstay_rpc::AgentClient::local(socket).unwrap();
    let options = ControlOptions {
        default_storage: dir.path().join("storage"),
        plans_file: Some(dir.path().join("plans.toml")),
        ca_certificate: Some("-----BEGIN CERTIFICATE-----".into()),
        protects_by_default: false,
        ..ControlOptions::default()
    };
    let parts = AppDependencies {
        store,
        agent,
        clock: Arc::new(SystemClock),
        options,
        runner_options: RunnerOptions::default(),
        notifiers: Arc::new(mainstay_testkit::FakeNotifiers::default()),
        providers: Arc::new(mainstay_world::FakeCloud::default()),
        ssh: Arc::new(mainstay_world::FakeCloud::default()),
    };
    let app = App::open(parts).await.unwrap();
    let admin =
        tokens::ensure_administrator(&app, None).await.unwrap().unwrap().reveal().to_string();
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let ended = tokio::spawn(mainstay_api::serve(
        listener,
        app.clone(),
        mainstay_api::Options::default(),
        stop.clone(),
    ));
    let project = projects::resolve(&app, "default").await.unwrap();
    Served { app, url, admin, project, stop, ended, world, _dir: dir }
}

impl Served {
    pub async fn token(&self, name: &str, role: Role, project: &Project) -> String {
        let new = tokens::NewToken {
            name: name.into(),
            role,
            project: Some(project.id.clone()),
            expires_days: None,
            made_by: None,
        };
        tokens::create(&self.app, new).await.unwrap().1.reveal().to_string()
    }

    pub async fn other_project(&self) -> Project {
        let project = Project {
            id: Default::default(),
            name: mainstay_model::Name::parse("other").unwrap(),
            created_at: self.app.now(),
        };
        let mut tx = self.app.store.begin_write().await.unwrap();
        mainstay_store::projects::insert(&mut tx, &project).await.unwrap();
        mainstay_store::commit(tx).await.unwrap();
        project
    }

    pub fn client(&self) -> Client {
        Client::new(&self.url, Some(&self.admin)).unwrap()
    }

    /// Follows an accepted operation to its end.
    pub async fn ends(&self, accepted: Value) -> Operation {
        let id = accepted["id"].as_str().unwrap_or_else(|| panic!("no operation: {accepted}"));
        let mut events = self.client().watch(id).await.unwrap();
        let mut last = None;
        while let Some(state) = events.next().await.unwrap() {
            last = Some(state);
        }
        last.unwrap()
    }

    /// A verb of the administrator, to its good end.
    pub async fn does(&self, method: &str, path: &str, body: Value) -> Operation {
        let (status, accepted) = self.admin(method, path, body).await;
        assert_eq!(status, 202, "{method} {path}: {accepted}");
        let end = self.ends(accepted).await;
        assert_eq!(end.status, OperationStatus::Succeeded, "{method} {path}: {end:?}");
        end
    }

    pub async fn get(&self, path: &str) -> Value {
        let (status, body) = self.admin("GET", path, Value::Null).await;
        assert_eq!(status, 200, "{path}: {body}");
        body
    }

    /// Rows of the audit as actor, action, result, object's name and detail, newest first.
    pub async fn audit(&self, query: &str) -> Vec<[String; 5]> {
        let rows = self.get(&format!("/audit?{query}")).await;
        let text = |row: &Value, name: &str| row[name].as_str().unwrap_or_default().to_string();
        let fields = ["actor", "action", "result", "object_name", "detail"];
        rows["items"]
            .as_array()
            .unwrap()
            .iter()
            .map(|row| fields.map(|name| text(row, name)))
            .collect()
    }

    /// `path` below `/api/v1`.
    pub async fn send(
        &self,
        method: &str,
        path: &str,
        token: Option<&str>,
        body: Option<Value>,
        headers: &[(&str, &str)],
    ) -> Response {
        let method: Method = method.parse().unwrap();
        let mut request = http().request(method, format!("{}/api/v1{path}", self.url));
        if let Some(token) = token {
            request = request.bearer_auth(token);
        }
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        if let Some(body) = body {
            request = request.header("content-type", "application/json").body(body.to_string());
        }
        request.send().await.unwrap()
    }

    pub async fn admin(&self, method: &str, path: &str, body: Value) -> (StatusCode, Value) {
        let body = (!body.is_null()).then_some(body);
        let response = self.send(method, path, Some(&self.admin), body, &[]).await;
        let status = response.status();
        (status, response.json().await.unwrap_or(Value::Null))
    }

    pub async fn problem(&self, method: &str, path: &str, body: Value) -> (u16, String, Value) {
        let (status, problem) = self.admin(method, path, body).await;
        assert_eq!(problem["status"], json!(status.as_u16()), "{path}: {problem}");
        (status.as_u16(), problem["code"].as_str().unwrap_or_default().into(), problem)
    }
}
