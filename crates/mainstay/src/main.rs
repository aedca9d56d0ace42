//! The binary: builds the configuration from the arguments and runs the command. This is the only
//! crate that wires implementations together. The commands that need only the REST API are in
//! `mainstay_cli`.

#[cfg(target_env = "gnu")]
mod allocator;
mod demo;
mod local;
mod recovery;
mod server;

use mainstay_cli::{
    args::{
        Args, Command, Common,
        engine::{Engine, EngineVerb, Install},
        high_availability::{self, ControlPlane},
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
    #[cfg(target_env = "gnu")]
    allocator::limit_kept_memory();
    let exit = match mainstay_cli::parse_args(VERSION) {
        Ok(args) => start(args),
        Err(exit) => exit,
    };
    // Returning from `main` could block on the thread of an unanswered prompt.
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
        Command::Up(args) => {
            refuse_client_options(&common, "up")?;
            server::log_to_stderr(&args.log)?;
            testing::apply_to_process(&args.testing);
            role::run(up_config(*args, common.data_dir)?).await?;
        }
        Command::Down(args) => {
            refuse_client_options(&common, "down")?;
            down::run(
                &args.named_data_dir().or(common.data_dir).unwrap_or_else(data_dir::default_path),
                args.engines,
                args.hand_over,
            )
            .await?;
        }
        Command::Agent(args) => {
            refuse_client_options(&common, "agent")?;
            run_agent(args.verb, &common).await?;
        }
        Command::Gateway(args) => {
            server::log_to_stderr("info")?;
            gateway::run(&args.data_dir).await?;
        }
        Command::Finish(args) => {
            server::log_to_stderr("info")?;
            finish::run(&args.data_dir).await?;
        }
        Command::Demo(args) => return demo::run(args).await,
        Command::Recover(args) => return recovery::command::run(common, *args).await,
        Command::ControlPlane(ControlPlane { verb: high_availability::Verb::Rescue }) => {
            recovery::rescue::run(&common).await?;
        }
        Command::Engine(Engine { verb: EngineVerb::Bundle(args) }) => {
            return commands::bundle::bundle(&common, args).await;
        }
        Command::Engine(Engine {
            verb: EngineVerb::Install(ref args @ Install { into: Some(ref dir), .. }),
        }) => {
            return commands::bundle::unpack(&common, args, dir).await;
        }
        Command::Openapi => output::write(
            &serde_json::to_string_pretty(&mainstay_api::openapi()).map_err(Error::internal)?,
        )?,
        Command::Completions { shell } => commands::completions::run(shell)?,
        Command::Man { dir } => commands::man::run(&dir, VERSION)?,
        Command::Status if local::agent_status::applies(&common) => {
            return local::agent_status::run(&common)
                .await
                .map_err(|failure| local::diagnosis::explain(failure, &common));
        }
        command => {
            return mainstay_cli::run(common.clone(), command)
                .await
                .map_err(|failure| local::diagnosis::explain(failure, &common));
        }
    }
    Ok(Exit::Done)
}

async fn run_agent(verb: AgentVerb, common: &Common) -> Outcome<()> {
    let choose_data_dir = |named: Option<PathBuf>| {
        named.or(common.data_dir.clone()).unwrap_or_else(data_dir::default_path)
    };
    let result = match verb {
        AgentVerb::OpenNode(args) => return local::node::open(common, &args).await,
        AgentVerb::StopNode(args) => return local::node::stop(common, &args).await,
        AgentVerb::Join(args) => {
            let data_dir = choose_data_dir(args.data_dir.clone());
            member::join(args, &data_dir).await
        }
        AgentVerb::Run(args) => {
            server::log_to_stderr(&args.log)?;
            testing::apply_to_process(&args.testing);
            let data_dir = choose_data_dir(args.data_dir);
            membership::require_joined(&data_dir)?;
            role::run(Config {
                engine_user: args.engine_user,
                catalogue: load_catalogue(&args.source)?,
                is_agent: true,
                lease_ms: args.testing.lease_ms,
                tasks: testing::task_overrides(args.testing),
                read_only: None,
                rehearsals: Some(recovery::rehearsal::start),
                ..Config::local(data_dir, non_empty_dirs(&args.engine_dirs))
            })
            .await
        }
    };
    Ok(result?)
}

/// Refuses the options that apply only to commands that use a server, so that they are not silently
/// ignored.
fn refuse_client_options(common: &Common, command: &str) -> Outcome<()> {
    let names_target =
        common.server.is_some() || common.token.is_some() || common.project.is_some();
    if names_target || common.dry_run || common.no_wait || common.timeout.is_some() {
        return Err(Failure::usage(format!(
            "the options before `{command}` are only for commands that use a server; see `mainstay {command} --help`"
        )));
    }
    Ok(())
}

/// Builds the server's configuration from the options of `mainstay up`.
fn up_config(args: Up, data_dir: Option<PathBuf>) -> Result<Config, Error> {
    let acme = server::acme::settings(&args)?;
    Ok(Config {
        read_only: None,
        rehearsals: Some(recovery::rehearsal::start),
        data_dir: args.data_dir.or(data_dir).unwrap_or_else(data_dir::default_path),
        listen: args.listen,
        endpoint_address: args.endpoint_address,
        shared_address: mainstay_model::fleet::SharedAddress::new(
            args.endpoint_name.as_deref(),
            args.floating_address,
        )?,
        host_address: args.host_address,
        host_listen_address: args.host_listen_address,
        etcd: server::external_etcd::read(&args.etcd)?,
        store_file: args.store_file,
        is_agent: false,
        is_recovering: false,
        log_spool_bytes: args.log_spool,
        engine_user: args.engine_user,
        engine_dirs: non_empty_dirs(&args.engine_dirs),
        catalogue: load_catalogue(&args.source)?,
        public_url: args.public_url,
        tls: args.tls_cert.zip(args.tls_key),
        acme,
        copy_again_after: args.copy_again_after,
        storage_roots: non_empty_dirs(&args.storage_roots),
        machine_timeout: args.testing.machine_timeout,
        protects_by_default: !args.testing.no_default_protection,
        pause_dir: args.testing.pause_dir.clone(),
        lease_ms: args.testing.lease_ms,
        tasks: testing::task_overrides(args.testing),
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
