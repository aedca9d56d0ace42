//! The binary: builds the configuration from the arguments and runs the command. This is the only
//! crate that wires implementations together. The commands that need only the REST API are in
//! `mainstay_cli`.

mod demo;
mod local;
mod recovery;
mod server;

use mainstay_cli::{
    args::{
        Args, Command, Common,
        engine::{Engine, EngineVerb, Install},
        host::AgentVerb,
        non_empty_dirs,
        process::Up,
    },
    catalogue::load_catalogue,
    commands,
    exit::{Exit, Failure, Outcome},
    output, report,
};
use mainstay_model::Error;
use server::{config::Config, data_dir, down, finish, gateway, member, membership, role, testing};
use std::path::PathBuf;

/// The version, followed by the commit if the build knew it.
const VERSION: &str = concat!(env!("CARGO_PKG_VERSION"), env!("MAINSTAY_VERSION_SUFFIX"));

fn main() {
    let exit = match mainstay_cli::parse_args(VERSION) {
        Ok(args) => start(args),
        Err(exit) => exit,
    };
    // Not by returning, as an unanswered prompt would keep a thread alive.
    std::process::exit(exit as i32)
}

fn start(args: Args) -> Exit {
    mainstay_drivers::proxy::Proxies::from_env(|name| std::env::var(name).ok()).install();
    let runtime = match tokio::runtime::Builder::new_multi_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(e) => return report(Err(Error::from(e).context("the runtime cannot start").into())),
    };
    let exit = report(runtime.block_on(run(args)));
    // A storage's thread may still wait for a timer of the runtime, and Tokio ends that wait with a
    // panic. Storages survive an interruption at any point, so the log should not report a crash.
    // The runtime must be dropped, as that kills child processes.
    std::panic::set_hook(Box::new(|panic| {
        tracing::debug!("a thread was interrupted at exit: {panic}")
    }));
    drop(runtime);
    exit
}

async fn run(args: Args) -> Outcome {
    let Args { common, command } = args;
    match command {
        Command::Up(a) => {
            alone(&common, "up")?;
            server::log_to_stderr(&a.log)?;
            testing::apply_to_process(&a.testing);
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
        Command::Recover(a) => return recovery::command::run(common, *a).await,
        Command::Engine(Engine { verb: EngineVerb::Bundle(a) }) => {
            return commands::bundle::bundle(&common, a).await;
        }
        Command::Engine(Engine {
            verb: EngineVerb::Install(ref a @ Install { into: Some(ref dir), .. }),
        }) => {
            return commands::bundle::unpack(&common, a, dir).await;
        }
        Command::Openapi => output::write(
            &serde_json::to_string_pretty(&mainstay_api::openapi()).map_err(Error::internal)?,
        )?,
        Command::Completions { shell } => commands::completions::run(shell)?,
        Command::Man { dir } => commands::man::run(&dir, VERSION)?,
        Command::Status if local::agent_status::is_meant(&common) => {
            return local::agent_status::run(&common)
                .await
                .map_err(|failure| local::diagnosis::explain(failure, &common));
        }
        verb => {
            return mainstay_cli::run(common.clone(), verb)
                .await
                .map_err(|failure| local::diagnosis::explain(failure, &common));
        }
    }
    Ok(Exit::Done)
}

async fn agent(verb: AgentVerb, common: &Common) -> Outcome<()> {
    let chosen = |own: Option<PathBuf>| {
        own.or(common.data_dir.clone()).unwrap_or_else(data_dir::default_path)
    };
    let ended = match verb {
        AgentVerb::OpenNode(a) => return local::node::open(common, &a).await,
        AgentVerb::StopNode(a) => return local::node::stop(common, &a).await,
        AgentVerb::Join(a) => {
            let data_dir = chosen(a.data_dir.clone());
            member::join(a, &data_dir).await
        }
        AgentVerb::Run(a) => {
            server::log_to_stderr(&a.log)?;
            testing::apply_to_process(&a.testing);
            let data_dir = chosen(a.data_dir);
            membership::require_joined(&data_dir)?;
            role::run(Config {
                engine_user: a.engine_user,
                catalogue: load_catalogue(&a.source)?,
                is_of_agent: true,
                lease_ms: a.testing.lease_ms,
                tasks: testing::task_overrides(a.testing),
                read_only: None,
                rehearsals: Some(recovery::rehearsal::start),
                ..Config::local(data_dir, non_empty_dirs(&a.engine_dirs))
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

fn configured(a: Up, data_dir: Option<PathBuf>) -> Result<Config, Error> {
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
        engine_dirs: non_empty_dirs(&a.engine_dirs),
        catalogue: load_catalogue(&a.source)?,
        public_url: a.public_url,
        tls: a.tls_cert.zip(a.tls_key),
        acme,
        copy_again_after: a.copy_again_after,
        storage_roots: non_empty_dirs(&a.storage_roots),
        machine_timeout: a.testing.machine_timeout,
        pause_dir: a.testing.pause_dir.clone(),
        lease_ms: a.testing.lease_ms,
        tasks: testing::task_overrides(a.testing),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_version_is_the_second_word_and_the_commit_follows() {
        let words = vec!["mainstay".into(), "--version".into()];
        let line = Args::read(words, VERSION).unwrap_err().to_string();
        let commit =
            line.trim_end().strip_prefix(concat!("mainstay ", env!("CARGO_PKG_VERSION"))).unwrap();
        assert!(commit.is_empty() || commit.starts_with(" (") && commit.ends_with(')'), "{line}");
    }
}
