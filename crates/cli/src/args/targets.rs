//! The arguments that name the cluster or the node of a command. A doc comment on one of these
//! structs would become the description of each command.

use clap::Args;

#[derive(Debug, Args)]
pub struct ClusterArgs {
    /// Cluster name or ID
    #[arg(value_name = "CLUSTER")]
    pub name: String,
}

// The cluster whose nodes, databases or users a command is about.
#[derive(Debug, Args)]
pub struct ParentClusterArgs {
    /// Cluster name or ID
    pub cluster: String,
}

#[derive(Debug, Args)]
pub struct NodeArgs {
    /// Cluster name or ID
    pub cluster: String,
    /// Node name or ID
    pub node: String,
}

// The optional cluster that limits a list.
#[derive(Debug, Args)]
pub struct ClusterFilter {
    /// Cluster name or ID [default: all clusters]
    pub cluster: Option<String>,
}
