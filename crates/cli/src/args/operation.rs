//! `mainstay operation …`

use clap::{Args, Subcommand};

#[derive(Debug, Args)]
pub struct Operation {
    #[command(subcommand)]
    pub verb: OperationVerb,
}

#[derive(Debug, Subcommand)]
pub enum OperationVerb {
    /// List operations, newest first
    #[command(after_help = "Example:\n  mainstay operation list")]
    List,
    /// Show an operation and its steps
    #[command(after_help = "Example:\n  mainstay operation show op_…")]
    Show(OperationArgs),
    /// Show the progress of an operation until it ends
    #[command(after_help = "Example:\n  mainstay operation watch op_…")]
    Watch(OperationArgs),
    /// Cancel an operation and undo its changes
    #[command(after_help = "\
An operation can only be cancelled before the step that is marked as the point of no return. With --force it is
interrupted wherever it is, and nothing is undone. It is then stuck, until you retry, skip or abandon it.

Examples:
  mainstay operation cancel op_…
  mainstay operation cancel op_… --force")]
    Cancel {
        #[command(flatten)]
        target: OperationArgs,
        /// Interrupt it where it is, also past the point of no return and during a rollback
        #[arg(long)]
        force: bool,
    },
    /// Retry the failed step of a stuck operation
    #[command(after_help = "Example:\n  mainstay operation retry op_…")]
    Retry(OperationArgs),
    /// Skip the failed step of a stuck operation and continue
    #[command(after_help = "Example:\n  mainstay operation skip op_…")]
    Skip(OperationArgs),
    /// End a stuck operation without finishing or undoing it, and unlock the cluster
    #[command(after_help = "Example:\n  mainstay operation abandon op_…")]
    Abandon(OperationArgs),
}

#[derive(Debug, Args)]
pub struct OperationArgs {
    /// Operation ID
    pub operation: String,
}
