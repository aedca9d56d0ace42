//! `mainstay provider …`, and the flags that order a machine.

use clap::{Args, Subcommand};
use std::path::PathBuf;

#[derive(Debug, Args)]
pub struct Provider {
    #[command(subcommand)]
    pub verb: Verb,
}

#[derive(Debug, Subcommand)]
pub enum Verb {
    /// Add an account at a provider; its credentials are tried first
    #[command(after_help = "\
The first host needs a public IPv4 address; see --host-address in `mainstay up --help`.

Examples:
  mainstay provider add hz --kind hetzner --token-file token.txt --ssh-public-key-file ~/.ssh/id_ed25519.pub
  mainstay provider add aws --kind ec2 --access-key AKIA… --secret-key-file secret.txt")]
    Add {
        /// Name for this account, such as hz
        name: String,
        /// Type of the provider
        #[arg(long, value_parser = mainstay_providers::kinds(), ignore_case = true)]
        kind: String,
        /// URL of the API [default: the provider's own]
        #[arg(long, value_name = "URL")]
        endpoint: Option<String>,
        #[command(flatten)]
        settings: Settings,
    },
    /// List providers
    #[command(after_help = "Example:\n  mainstay provider list")]
    List,
    /// Change the credentials or the limit of a provider
    #[command(
        after_help = "New credentials must be those of the same account.\n\nExample:\n  mainstay provider set hz --max-machines 20"
    )]
    Set {
        #[command(flatten)]
        target: ProviderArgs,
        #[command(flatten)]
        settings: Settings,
    },
    /// Try all calls of a provider that change nothing
    #[command(
        after_help = "It cannot tell whether the credentials may create machines.\n\nExample:\n  mainstay provider check hz"
    )]
    Check(ProviderArgs),
    /// List the regions of a provider
    #[command(after_help = "Example:\n  mainstay provider regions hz")]
    Regions(OptionalProviderArgs),
    /// List the plans of a provider in a region, with their prices
    #[command(after_help = "Example:\n  mainstay provider plans hz --region fsn1")]
    Plans {
        #[command(flatten)]
        target: OptionalProviderArgs,
        /// Region, as listed by `mainstay provider regions`
        #[arg(long)]
        region: String,
    },
    /// List the machines of this installation, as the providers show them now
    #[command(after_help = "Example:\n  mainstay provider machines")]
    Machines {
        /// Provider name or ID [default: all providers]
        provider: Option<String>,
    },
    /// Destroy a machine whose host was removed
    #[command(
        after_help = "For a host, use `mainstay host remove NAME --destroy`.\n\nExample:\n  mainstay provider destroy-machine db3"
    )]
    DestroyMachine {
        /// Machine name or ID
        machine: String,
    },
    /// Remove a provider; nothing is deleted in its account
    #[command(after_help = "Example:\n  mainstay provider remove hz")]
    Remove {
        #[command(flatten)]
        target: ProviderArgs,
        /// Remove it although it has machines; they keep running and costing money, and their
        /// firewall is no longer updated
        #[arg(long)]
        keep_machines: bool,
    },
}

#[derive(Debug, Args)]
pub struct ProviderArgs {
    /// Provider name or ID
    pub provider: String,
}

#[derive(Debug, Args)]
pub struct OptionalProviderArgs {
    /// Provider name or ID [default: the only provider]
    pub provider: Option<String>,
}

#[derive(Debug, Args)]
pub struct Settings {
    /// File with an API token that may read and write, for hetzner and digitalocean; - reads
    /// standard input
    #[arg(long, value_name = "FILE", conflicts_with_all = ["access_key", "secret_key_file"])]
    pub token_file: Option<PathBuf>,
    /// ID of the access key, for ec2
    #[arg(long, value_name = "ID", requires = "secret_key_file")]
    pub access_key: Option<String>,
    /// File with the secret access key, for ec2; - reads standard input
    #[arg(long, value_name = "FILE")]
    pub secret_key_file: Option<PathBuf>,
    /// File with public keys that may sign in to new machines, as the user admin and through the
    /// first host
    #[arg(long, value_name = "FILE")]
    pub ssh_public_key_file: Option<PathBuf>,
    /// Image of new machines; it needs cloud-init, systemd and apt [default: the newest Debian]
    #[arg(long)]
    pub image: Option<String>,
    /// Largest number of machines that Mainstay may have there [default: 10]
    #[arg(long, value_name = "N")]
    pub max_machines: Option<u32>,
}

// The options that rent machines, for commands that also have a `--plan`.
#[derive(Debug, Args)]
pub struct NewMachines {
    /// Rent a machine for each new node from this provider; --plan is then one of
    /// `mainstay provider plans`
    #[arg(long, requires_all = ["region", "plan"])]
    pub provider: Option<String>,
    /// Region of the new machines; see `mainstay provider regions`
    #[arg(long, requires = "provider")]
    pub region: Option<String>,
    /// Do not install etcd, which failover between hosts needs, on the new machines and the first
    /// host
    #[arg(long, requires = "provider")]
    pub no_etcd: bool,
}
