//! Runs Keycloak's server process beside the primary, and defines its parameters. A cluster has
//! only one server, so its caches are local.

use super::{
    admin::{self, PasswordState},
    database::{HOME, JAVA, OWNER, PORT, postgres_node},
    import_state::ImportState,
};
use crate::{
    http::{Api, HttpTarget},
    java,
};
use mainstay_drivers::{
    Result,
    engine::{Isolation, ManagedServer, Node, ServiceSpec},
    runtime::{InstanceId, InstanceSpec, InstanceState, Sandbox, StopMode, ToolCommand},
    wait::Wait,
};
use mainstay_engine_support::{
    arg, derive_secret, private_file, remove_dir, served_instance,
    start_parameters::{self, parameter},
};
use mainstay_model::{
    ActionKind, Error, ErrorCode, Message, Sensitive,
    engine::{Parameter, ParameterKind, TextForm},
};
use reqwest::Method;
use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
    time::Duration,
};

/// The node's CPU time is read once in this many polls.
const POLLS_PER_CPU_READING: u64 = 40;

pub(super) const HEAP_SETTING: &str = "heap_size";
pub(super) const HOSTNAME: &str = "hostname";

pub(super) fn parameters() -> Vec<Parameter> {
    use ParameterKind::{Integer, OneOf, Size, Text};
    let headers = OneOf { values: ["none", "forwarded", "xforwarded"].map(String::from).into() };
    vec![
        parameter(
            "db-pool-max-size",
            Integer { min: 5, max: 80, unit: None },
            "50",
            "Most connections to the database.",
        ),
        parameter(
            HEAP_SETTING,
            Size { min: 256 << 20, max: 31 << 30 },
            "1GB",
            "Most memory of the Java heap.",
        ),
        parameter(
            HOSTNAME,
            Text { form: Some(TextForm::Url), is_line: false },
            "",
            "URL at which users reach Keycloak, such as https://login.example.com. Set it for production.",
        ),
        parameter(
            "proxy-headers",
            headers,
            "none",
            "Headers in which a reverse proxy in front of the endpoint names the client.",
        ),
    ]
}

fn home_dir(node: &Node) -> String {
    node.installed.env.get(HOME).cloned().unwrap_or_default()
}

/// Lists the Java programs that can run the server in `home`. A Java that was unpacked with that
/// server comes first.
pub(super) fn java_programs(home: &Path, extra: &[PathBuf]) -> Vec<PathBuf> {
    let mut dirs = java::bin_dirs(extra);
    // `ROOT/opt/keycloak` and `ROOT/usr/bin` were unpacked together if they have the same `ROOT`.
    dirs.sort_by_key(|dir| dir.ancestors().nth(2) != home.ancestors().nth(2));
    dirs.into_iter().map(|dir| dir.join("java")).collect()
}

/// Returns the `kc.sh build` command for PostgreSQL. A release starts only with the database that
/// it was built for.
pub(super) fn build_command(home: &Path, extra: &[PathBuf]) -> Option<ToolCommand> {
    let env =
        [("JAVA", arg(java_programs(home, extra).first()?)), ("PATH", "/usr/bin:/bin".into())];
    let env = env.map(|(name, value)| (name.to_string(), value)).into();
    Some(ToolCommand {
        env,
        timeout: Duration::from_secs(120),
        ..ToolCommand::new(home.join("bin/kc.sh"), ["build", "--db=postgres"])
    })
}

fn server_instance(node: &Node) -> InstanceId {
    served_instance(node).companion()
}

pub(super) async fn is_running(node: &Node) -> Result<bool> {
    Ok(node.runtime.inspect(&server_instance(node)).await?.state == InstanceState::Running)
}

pub(super) async fn stop(node: &Node) -> Result<()> {
    node.runtime.stop(&server_instance(node), StopMode::Graceful).await
}

/// Returns a problem unless the server answers. The server responds with 503 until its schema is
/// ready.
pub(super) async fn find_problem(node: &Node) -> Option<Message> {
    let api = Api::new(
        &node.plan.name,
        HttpTarget::Tcp((node.plan.address, node.plan.port).into()),
        String::new(),
    );
    match api
        .with_timeout(Duration::from_millis(2500))
        .fetch(Method::GET, "/realms/master", None)
        .await
    {
        Ok(response) if !response.status.is_server_error() => None,
        _ => {
            let name = &node.plan.name;
            let logs = ActionKind::ShowLogs.on(&node.plan.cluster_name).target(name).short();
            let text = format!(
                "Keycloak's server at {name} does not answer; if it is not starting, check {logs}"
            );
            Some(Message::new(text, [logs]))
        }
    }
}

/// Replaces a result of [`find_problem`] with its cause, if a migration keeps the server stopped.
pub(super) async fn explain_problem(node: &Node, problem: Option<Message>) -> Option<Message> {
    let problem = problem?;
    Some(match ImportState::read(node).await {
        Ok(ImportState::Replacing) => format!(
            "Keycloak's server at {} stays stopped until a migration has finished; if none is \
             running, repeat the migration or restore a backup",
            node.plan.name
        )
        .into(),
        _ => problem,
    })
}

/// Starts the server if needed, and waits until it answers and has the cluster's password. Does
/// nothing while a migration replaces the database.
pub(super) async fn ensure_serving(node: &Node) -> Result<()> {
    if ImportState::read(node).await? == ImportState::Replacing {
        return Ok(());
    }
    let password = admin::password_state(node).await?;
    if password == PasswordState::Outdated {
        stop(node).await?;
        admin::set_password(node).await?;
    }
    let service = service(node);
    let Isolation { companion_user: user, companion_dir: dir, .. } = &node.isolation;
    if !is_running(node).await? {
        remove_dir(dir).await?;
        node.runtime.put_dir(user.as_deref(), dir, 0o700).await?;
        node.runtime.put_dir(user.as_deref(), &dir.join("tmp"), 0o700).await?;
        node.runtime.put_files(user.as_deref(), service.files).await?;
        node.put_files(vec![start_parameters::file(&parameters(), node)]).await?;
        node.runtime.ensure_running(&server_instance(node), &service.spec).await?;
    }
    wait_until_ready(node, service.ready_within).await?;
    // Without a schema, the password can be set only after the server has created its tables.
    if password == PasswordState::NoSchema { admin::set_password(node).await } else { Ok(()) }
}

/// Waits until the server answers. A schema upgrade takes longer the larger the database is, so
/// `idle_timeout` limits only the time in which the node uses hardly any CPU.
async fn wait_until_ready(node: &Node, idle_timeout: Duration) -> Result<()> {
    let id = server_instance(node);
    let name = &node.plan.name;
    let crashes = node.runtime.inspect(&id).await?.crashes;
    let mut last_work = 0;
    let mut wait = Wait::new(idle_timeout, Duration::from_millis(250));
    for attempt in 1u64.. {
        if find_problem(node).await.is_none() {
            break;
        }
        let status = node.runtime.inspect(&id).await?;
        let has_ended = status.state != InstanceState::Running || status.crashes > crashes;
        if has_ended || !wait.tick().await {
            let failure = if has_ended { "ended while it started" } else { "hangs at its start" };
            let log = node.runtime.logs(&id, 5).await.unwrap_or_default().join(" | ");
            return Err(Error::failed(
                ErrorCode::StartFailed,
                format!(
                    "Keycloak's server at {name} {failure}; the end of the node's log: {}",
                    Sensitive(log)
                ),
            ));
        }
        if attempt % POLLS_PER_CPU_READING == 0 {
            let cpu_seconds =
                node.runtime.usage(&served_instance(node)).await.unwrap_or_default().cpu_seconds;
            // An idle server also uses some CPU, so only each full 30 seconds count as progress.
            let work = cpu_seconds as u64 / 30;
            if work != last_work {
                last_work = work;
                wait.reset();
            }
        }
    }
    Ok(())
}

/// Describes the server's process and its `keycloak.conf`. It is the node's companion: a second
/// process beside PostgreSQL, with its own user and directory.
fn service(node: &Node) -> ServiceSpec {
    let plan = &node.plan;
    let parameters = parameters();
    let postgres = postgres_node(node);
    let Isolation { companion_user: user, companion_dir: dir, sandbox } = node.isolation.clone();
    let mut settings = vec![
        ("db-url", format!("jdbc:postgresql://{}/{OWNER}", SocketAddr::new(plan.address, PORT))),
        ("db-username", OWNER.into()),
        ("db-password", postgres.plan.accounts.user.password.reveal().into()),
        // Without an administrator, the first visitor could create one. This password is replaced
        // before the endpoint opens.
        ("bootstrap-admin-username", admin::USER.into()),
        ("bootstrap-admin-password", hex::encode(derive_secret(node, "first start"))),
        ("http-enabled", "true".into()),
        ("http-host", plan.address.to_string()),
        ("http-port", plan.port.to_string()),
        ("http-management-host", plan.address.to_string()),
        ("http-management-port", "29000".into()),
        ("hostname-strict", "false".into()),
        ("cache", "local".into()),
    ];
    let wanted = start_parameters::planned_values(&parameters, node).map(|(parameter, value)| {
        (&*parameter.name, start_parameters::in_base_units(parameter, value))
    });
    // An empty value or `none` leaves an option unset. The heap size is an argument of Java.
    let (heap, others): (Vec<_>, Vec<_>) = wanted
        .filter(|(_, value)| !["", "none"].contains(&&**value))
        .partition(|(name, _)| *name == HEAP_SETTING);
    settings.extend(others);
    let file = private_file(
        dir.join("keycloak.conf"),
        settings.iter().map(|(name, value)| format!("{name}={value}\n")).collect::<String>(),
    );
    let spec = InstanceSpec {
        user,
        sandbox: sandbox.map(|sandbox| Sandbox { writable: vec![dir.clone()], ..sandbox }),
        working_dir: dir,
        env: Default::default(),
        // The server writes to the same log as the node's PostgreSQL.
        log_file: super::database::POSTGRES.service(&postgres).spec.log_file,
        grace: Duration::from_secs(30),
        restarts: 2,
        offline: false,
        ..node.instance_spec(
            node.installed.env.get(JAVA).cloned().unwrap_or_default(),
            heap.iter()
                .map(|(_, bytes)| format!("-Xmx{bytes}"))
                .chain(java_arguments(node, &arg(&file.path)))
                .collect::<Vec<_>>(),
            "",
        )
    };
    ServiceSpec { files: vec![file], spec, ready_within: Duration::from_secs(600) }
}

/// Returns the arguments that `kc.sh` would pass to Java. The installation stays read-only, and XA
/// recovery is off, because no transaction spans two databases.
fn java_arguments(node: &Node, config_file: &str) -> Vec<String> {
    const JVM_OPTIONS: &str = "-XX:+UseG1GC -XX:+ExitOnOutOfMemoryError -XX:-UsePerfData -XX:MetaspaceSize=96M -XX:MaxMetaspaceSize=256m \
        -Dfile.encoding=UTF-8 -Duser.language=en -Duser.country=US -Djava.security.egd=file:/dev/urandom -Dpicocli.disable.closures=true \
        --add-opens=java.base/java.util=ALL-UNNAMED --add-opens=java.base/java.util.concurrent=ALL-UNNAMED \
        --add-opens=java.base/java.security=ALL-UNNAMED --add-opens=java.base/java.lang=ALL-UNNAMED --enable-native-access=ALL-UNNAMED \
        -Djava.util.logging.manager=org.jboss.logmanager.LogManager -Dquarkus.transaction-manager.enable-recovery=false \
        -Djava.util.concurrent.ForkJoinPool.common.threadFactory=io.quarkus.bootstrap.forkjoin.QuarkusForkJoinWorkerThreadFactory";
    let home = home_dir(node);
    let tmp = arg(&node.isolation.companion_dir.join("tmp"));
    let mut args: Vec<String> = JVM_OPTIONS.split_whitespace().map(String::from).collect();
    args.extend(
        ["java.io.tmpdir", "kc.io.tmpdir", "quarkus.transaction-manager.object-store.directory"]
            .map(|name| format!("-D{name}={tmp}")),
    );
    args.extend([
        format!("-Dkc.home.dir={home}"),
        format!("-Djboss.server.config.dir={home}/conf"),
    ]);
    args.extend([
        "-cp".into(),
        format!("{home}/lib/quarkus-run.jar"),
        "io.quarkus.bootstrap.runner.QuarkusEntryPoint".into(),
    ]);
    args.extend([format!("--config-file={config_file}"), "start".into(), "--optimized".into()]);
    args
}
