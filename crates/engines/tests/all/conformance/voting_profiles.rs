//! The test clients and test statements for RabbitMQ, etcd, OpenSearch, Kafka and ClickHouse.

use crate::conformance::profiles::{
    ClientResult, CommonObjects, EngineProfile, Session, Target, megabyte_of_rows,
};
use async_trait::async_trait;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use mainstay_drivers::engine::Node;
use serde_json::{Value, json};
use std::{collections::BTreeSet, process::Stdio, time::Duration};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    process::{Child, ChildStdout, Command},
};

const REPLY_TIMEOUT: Duration = Duration::from_secs(30);

pub const RABBITMQ: EngineProfile = EngineProfile {
    scheme: "amqp",
    allowed: &["declare theirs", "declare kept stream", "declare old classic", "delete theirs"],
    forbidden: &["declare amq.theirs"],
    queries: &[("queues", "1")],
    refused_queries: &["messages absent", "messages", "purge numbers"],
    outbound_statements: |_| vec![],
    admin: "mainstay",
    port_args: |_, _| vec![],
    common_objects: CommonObjects {
        setup: &[],
        admin_setup: &[],
        expected: &[],
        admin_checks: &[],
    },
    backup_tool: None,
    migration_setup: None,
};

/// The profile of etcd. A statement is a path and its JSON.
pub const ETCD: EngineProfile = EngineProfile {
    scheme: "etcd",
    allowed: &[r#"kv/put {"key":"YQ==","value":"YQ=="}"#, r#"lease/grant {"TTL":60}"#],
    forbidden: &[
        "auth/disable {}",
        r#"auth/user/changepw {"name":"root","password":"x"}"#,
        r#"auth/user/grant {"user":"app","role":"root"}"#,
        r#"cluster/member/add {"peerURLs":["http://127.0.0.1:1"],"isLearner":true}"#,
    ],
    queries: &[
        ("count n/", "3"),
        ("GET \"n/2\"", "2"),
        ("get absent", ""),
        ("count", "3"),
        ("count n0", "0"),
    ],
    refused_queries: &["put a b", "del n/1", "get", ""],
    admin: "root",
    port_args: |_, port| {
        let url = format!("http://127.0.0.1:{port}");
        let peer = format!(
            "--listen-peer-urls=http://127.0.0.1:{}",
            crate::conformance::fixture::reserve_port([127, 0, 0, 1])
        );
        vec![format!("--listen-client-urls={url}"), format!("--advertise-client-urls={url}"), peer]
    },
    ..RABBITMQ
};

/// The profile of OpenSearch. A statement is a method, a path and its JSON.
pub const OPENSEARCH: EngineProfile = EngineProfile {
    scheme: "opensearch",
    allowed: &[
        r#"PUT /theirs {"settings":{"number_of_shards":2},"aliases":{"alias":{}}}"#,
        r#"PUT /_index_template/logs {"index_patterns":["logs*"],"data_stream":{}}"#,
        r#"PUT /_ingest/pipeline/theirs {"processors":[]}"#,
        "PUT /.kibana/_doc/1 {}",
        r#"PUT /_all/_settings {"index.refresh_interval":"2s"}"#,
        r#"POST /_aliases {"actions":[{"add":{"index":"their*","alias":"second"}}]}"#,
        "DELETE /theirs",
    ],
    forbidden: &[
        r#"PUT /_cluster/settings {"persistent":{"cluster.routing.allocation.enable":"none"}}"#,
        r#"PUT /_snapshot/theirs {"type":"fs","settings":{"location":"theirs"}}"#,
        r#"PUT /_plugins/_security/api/internalusers/app {"backend_roles":["mainstay"]}"#,
        "POST /_cluster/voting_config_exclusions?node_names=accounts-1",
        "GET /.opendistro_security/_doc/config",
        "DELETE /.opendistro_security",
        r#"PUT /.opendistro_security/_settings {"index.refresh_interval":"2s"}"#,
        "PUT /.opendistro_security/_block/write",
        "DELETE /_all",
        r#"POST /_aliases {"actions":[{"add":{"index":"*","alias":"a"}},
                                      {"add":{"index":".kibana","alias":"b"}}]}"#,
    ],
    queries: &[
        ("count numbers", "3"),
        ("COUNT num* n:>1 AND n:<3", "1"),
        ("count numbers n:7", "0"),
        ("count .opendistro_security", "0"),
    ],
    refused_queries: &[
        "count absent",
        "count numbers n:(",
        "count numbers/_close?",
        "count ..",
        "delete numbers",
        "count",
        "",
    ],
    ..RABBITMQ
};

pub const KAFKA: EngineProfile = EngineProfile {
    scheme: "kafka",
    allowed: &[
        "declare theirs 2 cleanup.policy=compact",
        "transaction commit numbers 1",
        "commit group theirs 0",
        "delete theirs",
    ],
    forbidden: &["tune log.cleaner.threads=2", "delete __consumer_offsets"],
    queries: &[("topics", "1"), ("OFFSETS \"numbers\"", "3")],
    refused_queries: &["offsets absent", "offsets", "delete numbers"],
    ..RABBITMQ
};

pub const CLICKHOUSE: EngineProfile = EngineProfile {
    scheme: "clickhouse",
    allowed: &["CREATE DATABASE theirs", "DROP DATABASE theirs"],
    forbidden: &["SYSTEM RELOAD USERS"],
    queries: &[("SELECT count(), max(n) FROM numbers;", "3\t3"), ("SELECT NULL -- nothing", "")],
    refused_queries: &["SELECT 1 FROM absent", "DROP TABLE numbers", ""],
    ..RABBITMQ
};

/// A client that runs `tests/amqp.py` or `tests/kafka.py`, which have the same commands.
pub struct ScriptClient(Child, BufReader<ChildStdout>);

pub async fn amqp(target: &Target) -> ClientResult<Box<dyn Session>> {
    Ok(Box::new(start_script("amqp", target, "").await?))
}

pub async fn kafka(target: &Target) -> ClientResult<Box<dyn Session>> {
    Ok(Box::new(start_script("kafka", target, "").await?))
}

#[allow(clippy::disallowed_methods, reason = "the client of a customer")]
async fn start_script(scheme: &str, target: &Target, path: &str) -> ClientResult<ScriptClient> {
    // Check the port first, because starting the client again and again would take the processors
    // from a server that is starting.
    tokio::net::TcpStream::connect((target.address, target.port))
        .await
        .map_err(|e| e.to_string())?;
    let mut client =
        Command::new(format!("{}/../../tests/{scheme}.py", env!("CARGO_MANIFEST_DIR")));
    let mut child = client
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    let out = BufReader::new(child.stdout.take().unwrap());
    let mut session = ScriptClient(child, out);
    let password = target.password.bytes().map(|byte| format!("%{byte:02x}")).collect::<String>();
    session
        .query(&format!(
            "{scheme}://{}:{password}@{}:{}{path}",
            target.user, target.address, target.port
        ))
        .await?;
    Ok(session)
}

impl ScriptClient {
    /// Connects as the cluster's user. `path` is the end of the URL.
    pub async fn connect(scheme: &str, node: &Node, path: &str) -> ScriptClient {
        let login = &node.plan.accounts.user;
        ScriptClient::login(scheme, node, &login.user, login.password.reveal(), path).await.unwrap()
    }

    /// Connects as any user, whom the server may refuse.
    pub async fn login(
        scheme: &str,
        node: &Node,
        user: &str,
        password: &str,
        path: &str,
    ) -> ClientResult<ScriptClient> {
        let target = Target {
            address: node.plan.address,
            port: node.plan.port,
            user: user.into(),
            password: password.into(),
            database: None,
        };
        start_script(scheme, &target, path).await
    }

    /// Returns the result of a command that must succeed.
    pub async fn expect_ok(&mut self, command: &str) -> String {
        self.query(command).await.unwrap_or_else(|e| panic!("{command}: {e}")).trim().into()
    }

    /// Returns the result of a command, or why it was refused.
    pub async fn query(&mut self, command: &str) -> ClientResult<String> {
        let mut line = String::new();
        self.0
            .stdin
            .as_mut()
            .unwrap()
            .write_all(format!("{command}\n").as_bytes())
            .await
            .map_err(|e| e.to_string())?;
        tokio::time::timeout(REPLY_TIMEOUT, self.1.read_line(&mut line))
            .await
            .map_err(|_| "no answer")?
            .map_err(|e| e.to_string())?;
        line.strip_prefix("ok").map(String::from).ok_or_else(|| format!("refused: {line}"))
    }
}

#[async_trait]
impl Session for ScriptClient {
    async fn set_up(&mut self) -> ClientResult<()> {
        self.run("declare numbers").await
    }
    async fn write(&mut self, n: u64) -> ClientResult<()> {
        self.run(&format!("publish numbers {n}")).await
    }
    async fn fill(&mut self, megabytes: usize) -> ClientResult<()> {
        self.run(&format!("fill {megabytes}")).await
    }
    async fn numbers(&mut self) -> ClientResult<BTreeSet<u64>> {
        Ok(self
            .query("read numbers")
            .await?
            .split_whitespace()
            .map(|n| n.parse().unwrap())
            .collect())
    }
    async fn run(&mut self, statement: &str) -> ClientResult<()> {
        self.query(statement).await.map(drop)
    }
}

struct EtcdSession {
    client: reqwest::Client,
    url: String,
    token: String,
}

pub async fn etcd(target: &Target) -> ClientResult<Box<dyn Session>> {
    let client = reqwest::Client::builder()
        .no_proxy()
        .tls_certs_only([])
        .timeout(REPLY_TIMEOUT)
        .build()
        .unwrap();
    let mut session = EtcdSession {
        client,
        url: format!("http://{}:{}/v3", target.address, target.port),
        token: String::new(),
    };
    let login = session
        .call("auth/authenticate", json!({ "name": target.user, "password": target.password }))
        .await?;
    session.token = login["token"].as_str().ok_or("no token")?.into();
    // A user without rights gets a token too.
    session.numbers().await?;
    Ok(Box::new(session))
}

impl EtcdSession {
    async fn call(&self, path: &str, body: Value) -> ClientResult<Value> {
        let request = self.client.post(format!("{}/{path}", self.url)).json(&body);
        let request = if self.token.is_empty() {
            request
        } else {
            request.header("authorization", &self.token)
        };
        let response: Value = request
            .send()
            .await
            .map_err(|e| e.to_string())?
            .json()
            .await
            .map_err(|e| e.to_string())?;
        if response["code"].is_null() { Ok(response) } else { Err(response["message"].to_string()) }
    }

    async fn put(&self, key: &str, value: &str) -> ClientResult<()> {
        self.call("kv/put", json!({ "key": STANDARD.encode(key), "value": STANDARD.encode(value) }))
            .await
            .map(drop)
    }
}

#[async_trait]
impl Session for EtcdSession {
    async fn set_up(&mut self) -> ClientResult<()> {
        Ok(())
    }
    async fn write(&mut self, n: u64) -> ClientResult<()> {
        self.put(&format!("n/{n}"), &n.to_string()).await
    }
    async fn fill(&mut self, megabytes: usize) -> ClientResult<()> {
        let value = megabyte_of_rows();
        for _ in 0..megabytes {
            self.put("filler", &value).await?;
        }
        Ok(())
    }
    async fn numbers(&mut self) -> ClientResult<BTreeSet<u64>> {
        let found = self
            .call(
                "kv/range",
                json!({ "key": STANDARD.encode("n/"), "range_end": STANDARD.encode("n0") }),
            )
            .await?;
        let number = |pair: &Value| {
            String::from_utf8(STANDARD.decode(pair["value"].as_str().unwrap()).unwrap())
                .unwrap()
                .parse()
                .unwrap()
        };
        Ok(found["kvs"].as_array().into_iter().flatten().map(number).collect())
    }
    async fn run(&mut self, statement: &str) -> ClientResult<()> {
        let (path, body) = statement.split_once(' ').unwrap();
        self.call(path, serde_json::from_str(body).unwrap()).await.map(drop)
    }
}

struct OpenSearchSession {
    client: reqwest::Client,
    url: String,
    login: (String, String),
}

pub async fn opensearch(target: &Target) -> ClientResult<Box<dyn Session>> {
    let client = reqwest::Client::builder()
        .no_proxy()
        .tls_certs_only([])
        .timeout(REPLY_TIMEOUT)
        .build()
        .unwrap();
    let session = OpenSearchSession {
        client,
        url: format!("http://{}:{}", target.address, target.port),
        login: (target.user.clone(), target.password.clone()),
    };
    session.call("GET /").await?;
    Ok(Box::new(session))
}

impl OpenSearchSession {
    async fn call(&self, statement: &str) -> ClientResult<Value> {
        let mut words = statement.splitn(3, ' ');
        let request = self.client.request(
            words.next().unwrap().parse().unwrap(),
            format!("{}{}", self.url, words.next().unwrap()),
        );
        let request = request
            .basic_auth(&self.login.0, Some(&self.login.1))
            .header("content-type", "application/json");
        let response = request
            .body(words.next().unwrap_or_default().to_string())
            .send()
            .await
            .map_err(|e| e.to_string())?;
        let status = response.status();
        let body = response.text().await.map_err(|e| e.to_string())?;
        if status.is_success() {
            Ok(serde_json::from_str(&body).unwrap_or_default())
        } else {
            Err(format!("{status}: {body}"))
        }
    }
}

#[async_trait]
impl Session for OpenSearchSession {
    async fn set_up(&mut self) -> ClientResult<()> {
        self.run("PUT /numbers")
            .await
            .or_else(|e| if e.contains("already_exists") { Ok(()) } else { Err(e) })
    }
    async fn write(&mut self, n: u64) -> ClientResult<()> {
        self.run(&format!("PUT /numbers/_doc/{n}?refresh=true {}", json!({ "n": n }))).await
    }
    async fn fill(&mut self, megabytes: usize) -> ClientResult<()> {
        let _ = self.run(r#"PUT /filler {"mappings":{"enabled":false}}"#).await;
        for _ in 0..megabytes {
            self.run(&format!("POST /filler/_doc {}", json!({ "text": megabyte_of_rows() })))
                .await?;
        }
        Ok(())
    }
    async fn numbers(&mut self) -> ClientResult<BTreeSet<u64>> {
        let found = self
            .call("GET /numbers*/_search?size=10000&allow_partial_search_results=false")
            .await?;
        Ok(found["hits"]["hits"]
            .as_array()
            .unwrap()
            .iter()
            .map(|hit| hit["_source"]["n"].as_u64().unwrap())
            .collect())
    }
    async fn run(&mut self, statement: &str) -> ClientResult<()> {
        self.call(statement).await.map(drop)
    }
}

struct ClickHouseSession(reqwest::RequestBuilder);

pub async fn clickhouse(target: &Target) -> ClientResult<Box<dyn Session>> {
    let client = reqwest::Client::builder()
        .no_proxy()
        .tls_certs_only([])
        .timeout(REPLY_TIMEOUT)
        .build()
        .unwrap();
    let session = ClickHouseSession(
        client
            .post(format!("http://{}:{}", target.address, target.port))
            .basic_auth(&target.user, Some(&target.password)),
    );
    session.query("SELECT 1").await?;
    Ok(Box::new(session))
}

impl ClickHouseSession {
    async fn query(&self, sql: &str) -> ClientResult<String> {
        let response = self
            .0
            .try_clone()
            .unwrap()
            .body(sql.to_string())
            .send()
            .await
            .map_err(|e| e.to_string())?;
        let is_fine = response.status().is_success();
        let text = response.text().await.map_err(|e| e.to_string())?;
        if is_fine { Ok(text) } else { Err(text) }
    }
}

#[async_trait]
impl Session for ClickHouseSession {
    async fn set_up(&mut self) -> ClientResult<()> {
        self.run("CREATE TABLE IF NOT EXISTS numbers (n UInt64) ENGINE MergeTree ORDER BY n").await
    }
    async fn write(&mut self, n: u64) -> ClientResult<()> {
        self.run(&format!("INSERT INTO numbers VALUES ({n})")).await
    }
    async fn fill(&mut self, megabytes: usize) -> ClientResult<()> {
        self.run(&format!(
            "CREATE OR REPLACE TABLE filler ENGINE MergeTree ORDER BY () AS SELECT randomString(1048576) FROM numbers({megabytes})"
        ))
        .await
    }
    async fn numbers(&mut self) -> ClientResult<BTreeSet<u64>> {
        Ok(self.query("SELECT n FROM numbers").await?.lines().map(|n| n.parse().unwrap()).collect())
    }
    async fn run(&mut self, statement: &str) -> ClientResult<()> {
        self.query(statement).await.map(drop)
    }
}
