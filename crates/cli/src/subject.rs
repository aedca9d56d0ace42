//! The object that a command shows when its operation has succeeded.

use crate::output::Show;
use mainstay_api_types::{
    Backup, Cluster, Host, Node,
    output::{BackupOutput, ClusterOutput, HostOutput, NodeOutput, RestoreTested},
    request::Request,
    routes,
};
use serde::de::DeserializeOwned;

/// The result of an operation that names one object.
pub(crate) trait HasSubject: DeserializeOwned {
    type Subject: Show + DeserializeOwned;

    /// Returns the request that reads the object.
    fn subject(&self) -> Request<Self::Subject>;
}

impl HasSubject for ClusterOutput {
    type Subject = Cluster;

    fn subject(&self) -> Request<Cluster> {
        routes::show_cluster(self.cluster.as_str())
    }
}

impl HasSubject for NodeOutput {
    type Subject = Node;

    fn subject(&self) -> Request<Node> {
        routes::show_node(self.cluster.as_str(), self.node.as_str())
    }
}

impl HasSubject for HostOutput {
    type Subject = Host;

    fn subject(&self) -> Request<Host> {
        routes::show_host(self.host.as_str())
    }
}

impl HasSubject for BackupOutput {
    type Subject = Backup;

    fn subject(&self) -> Request<Backup> {
        routes::show_backup(self.backup.as_str())
    }
}

impl HasSubject for RestoreTested {
    type Subject = Backup;

    fn subject(&self) -> Request<Backup> {
        routes::show_backup(self.backup.as_str())
    }
}
