//! The binary: parses the arguments, builds the configuration and runs the command. This is the
//! only crate that wires implementations together, and the only one that reads arguments and the
//! environment.

mod advice;
mod args;
mod cli;
mod context;
mod demo;
mod exit;
mod flags;
mod follow;
mod input;
mod logins;
mod output;
mod progress;
mod project_hint;
mod recovery;
mod server;
mod session;

use args::{
    Args, Command, Common,
    engine::{Engine, EngineVerb, Install},
    host::AgentVerb,
    named_dirs,
};
use exit::{Exit, Failure, Outcome};
use mainstay_model::Error;
use output::note;
use server::{
    config::{Config, catalogue},
    data_dir, down, finish, gateway, member, membership, role,
};
use session::{Begun, Session};
use std::{path::PathBuf, time::Duration};
use tokio::signal::unix::{SignalKind, signal};

fn main() {
    let exit = match Args::read(std::env::args_os()) {
        Ok(args) => start(args),
        Err(e) => usage(&e),
    };
    // Not by returning, as an unanswered prompt would keep a thread alive.
    std::process::exit(exit as i32)
}

/// Help goes to standard output, a mistake to standard error, without the control bytes it may
/// echo.
fn usage(e: &clap::Error) -> Exit {
    let text = e.render().to_string();
    if e.use_stderr() {
        note(text.trim_end());
        return Exit::Usage;
    }
    let _ = output::write(&text);
    Exit::Done
}

fn start(args: Args) -> Exit {
    mainstay_drivers::proxy::Proxies::from_env(|name| std::env::var(name).ok()).install();
    let runtime = match tokio::runtime::Builder::new_multi_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(e) => return told(Err(Error::from(e).context("the runtime cannot start").into())),
    };
    let exit = told(runtime.block_on(run(args)));
    // A storage's thread may still wait for a timer of the runtime, and Tokio ends that wait with a
    // panic. Storages survive an interruption at any point, so the log should not report a crash.
    // The runtime must be dropped, as that kills child processes.
    std::panic::set_hook(Box::new(|panic| {
        tracing::debug!("a thread was interrupted at exit: {panic}")
    }));
    drop(runtime);
    exit
}

fn told(outcome: Outcome) -> Exit {
    match outcome {
        Ok(exit) => exit,
        Err(failure) => {
            let message = match &failure.field {
                Some(field) => flags::about_field(std::env::args_os(), field, &failure.message),
                None => failure.message,
            };
            if !message.is_empty() {
                note(format!("error: {}", message.replace('\n', " ")));
            }
            failure.exit
        }
    }
}

async fn run(args: Args) -> Outcome {
    let Args { common, command } = args;
    match command {
        Command::Up(a) => {
            alone(&common, "up")?;
            server::log_to_stderr(&a.log)?;
            a.testing.apply_to_process();
            role::run(configured(*a, common.data_dir)?).await?;
        }
        Command::Down(a) => {
            alone(&common, "down")?;
            down::run(
                &a.named_data_dir().or(common.data_dir).unwrap_or_else(data_dir::default_path),
                a.engines,
                a.hand_over,
            )
            .await?;
        }
        Command::Agent(a) => {
            alone(&common, "agent")?;
            agent(a.verb, &common).await?;
        }
        Command::Gateway(a) => {
            server::log_to_stderr("info")?;
            gateway::run(&a.data_dir).await?;
        }
        Command::Finish(a) => {
            server::log_to_stderr("info")?;
            finish::run(&a.data_dir).await?;
        }
        Command::Demo(a) => return demo::run(a).await,
        Command::Recover(a) => return cli::recover::run(common, *a).await,
        Command::Engine(Engine { verb: EngineVerb::Bundle(a) }) => {
            return cli::bundle::bundle(&common, a).await;
        }
        Command::Engine(Engine {
            verb: EngineVerb::Install(ref a @ Install { into: Some(ref dir), .. }),
        }) => {
            return cli::bundle::unpack(&common, a, dir).await;
        }
        Command::Openapi => output::write(
            &serde_json::to_string_pretty(&mainstay_api::openapi()).map_err(Error::internal)?,
        )?,
        Command::Completions { shell } => cli::completions::run(shell)?,
        Command::Man { dir } => cli::man::run(&dir)?,
        Command::Status if cli::agent_status::is_meant(&common) => {
            return cli::agent_status::run(&common)
                .await
                .map_err(|failure| cli::local_diagnosis::explain(failure, &common));
        }
        verb => {
            return ask(common.clone(), verb)
                .await
                .map_err(|failure| cli::local_diagnosis::explain(failure, &common));
        }
    }
    Ok(Exit::Done)
}

async fn agent(verb: AgentVerb, common: &Common) -> Outcome<()> {
    let chosen = |own: Option<PathBuf>| {
        own.or(common.data_dir.clone()).unwrap_or_else(data_dir::default_path)
    };
    let ended = match verb {
        AgentVerb::OpenNode(a) => return cli::node_on_host::open(common, &a).await,
        AgentVerb::StopNode(a) => return cli::node_on_host::stop(common, &a).await,
        AgentVerb::Join(a) => {
            let data_dir = chosen(a.data_dir.clone());
            member::join(a, &data_dir).await
        }
        AgentVerb::Run(a) => {
            server::log_to_stderr(&a.log)?;
            a.testing.apply_to_process();
            let data_dir = chosen(a.data_dir);
            membership::require_joined(&data_dir)?;
            role::run(Config {
                engine_user: a.engine_user,
                catalogue: catalogue(&a.source)?,
                is_of_agent: true,
                lease_ms: a.testing.lease_ms,
                tasks: a.testing.task_overrides(),
                read_only: None,
                rehearsals: Some(recovery::rehearsal::start),
                ..Config::local(data_dir, named_dirs(&a.engine_dirs))
            })
            .await
        }
    };
    Ok(ended?)
}

/// What only means something to a server is refused rather than ignored.
fn alone(common: &Common, command: &str) -> Outcome<()> {
    let given = common.server.is_some() || common.token.is_some() || common.project.is_some();
    if given || common.dry_run || common.no_wait || common.timeout.is_some() {
        return Err(Failure::usage(format!(
            "the options before `{command}` are only for commands that use a server; see `mainstay {command} --help`"
        )));
    }
    Ok(())
}

fn configured(a: args::process::Up, data_dir: Option<PathBuf>) -> Result<Config, Error> {
    let acme = server::acme::settings(&a)?;
    Ok(Config {
        read_only: None,
        rehearsals: Some(recovery::rehearsal::start),
        data_dir: a.data_dir.or(data_dir).unwrap_or_else(data_dir::default_path),
        listen: a.listen,
        endpoint_address: a.endpoint_address,
        shared_address: mainstay_model::fleet::SharedAddress::new(
            a.endpoint_name.as_deref(),
            a.floating_address,
        )?,
        host_address: a.host_address,
        host_listen_address: a.host_listen_address,
        etcd: server::external_etcd::read(&a.etcd)?,
        store_file: a.store_file,
        is_of_agent: false,
        is_recovering: false,
        log_spool_bytes: a.log_spool,
        engine_user: a.engine_user,
        engine_dirs: named_dirs(&a.engine_dirs),
        catalogue: catalogue(&a.source)?,
        public_url: a.public_url,
        tls: a.tls_cert.zip(a.tls_key),
        acme,
        copy_again_after: a.copy_again_after,
        storage_roots: named_dirs(&a.storage_roots),
        machine_timeout: a.testing.machine_timeout,
        pause_dir: a.testing.pause_dir.clone(),
        lease_ms: a.testing.lease_ms,
        tasks: a.testing.task_overrides(),
    })
}

/// Runs a verb that talks to a server, until it ends, the caller's timeout passes or Ctrl-C comes.
async fn ask(common: Common, verb: Command) -> Outcome {
    if let Some(project) = &common.project {
        advice::set_project(project);
    }
    let begun = Begun::default();
    let timeout = common.timeout;
    let session = Session::open(common, begun.clone())?;
    // A console takes a Ctrl-C itself: it is about the statement that runs.
    let takes_interrupts = matches!(
        &verb,
        Command::Cluster(args::cluster::Cluster { verb: args::cluster::Verb::Connect(_) })
    );
    let follows = matches!(&verb, Command::Node(args::node::Node { verb: args::node::Verb::Logs(logs) }) if logs.follow);
    let operation = || begun.lock().clone();
    let goes_on = |id: &str| {
        format!(
            "operation {id} continues; to follow it: mainstay operation watch {id}; to cancel it: mainstay operation cancel {id}"
        )
    };
    tokio::select! {
        outcome = run_verb(&session, verb) => outcome,
        () = interrupted(), if follows => Ok(Exit::Done),
        () = interrupted(), if !takes_interrupts && !follows => Err(Failure::new(Exit::Interrupted, match operation() {
            Some(id) => format!("interrupted; {}", goes_on(&id)),
            None => "interrupted; no operation was started".into(),
        })),
        () = elapsed(timeout) => Err(Failure::new(Exit::TimedOut, match operation() {
            Some(id) => format!("timed out; {}", goes_on(&id)),
            None => "timed out before the server answered".into(),
        })),
    }
}

/// If something is not found, the error names the project that was searched.
async fn run_verb(session: &Session, verb: Command) -> Outcome {
    let searches_project = project_hint::searches_project(&verb);
    let mut outcome = Box::pin(cli::run(session, verb)).await;
    if let Err(failure) = &mut outcome
        && failure.exit == Exit::NotFound
        && searches_project
        && let Some(used) = project_hint::used_project(session).await
    {
        failure.message.push_str(&used.hint);
    }
    outcome
}

async fn elapsed(timeout: Option<Duration>) {
    match timeout {
        Some(time) => tokio::time::sleep(time).await,
        None => std::future::pending().await,
    }
}

async fn interrupted() {
    match (signal(SignalKind::interrupt()), signal(SignalKind::terminate())) {
        (Ok(mut int), Ok(mut term)) => {
            tokio::select! { _ = int.recv() => {}, _ = term.recv() => {} }
        }
        _ => std::future::pending().await,
    }
}
