//! A node's cluster membership, stored in `member.json` in its data directory. Without that file,
//! the data counts as lost and the node does not start.

use mainstay_drivers::{Result, engine::Node, files::unblocked};
use mainstay_engine_support::{data_lost, private_file};
use mainstay_model::Error;
use serde::{Deserialize, Serialize};
use std::{io::ErrorKind, net::IpAddr};

pub(super) const FILE: &str = "member.json";
pub(super) const FIRST_HOST: &str = "first.mainstay";
/// The RabbitMQ name of the first node, which is the same in every cluster.
pub(super) const FIRST_NODE_NAME: &str = "rabbit@first.mainstay";

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Member {
    /// The address of the cluster's first node, or `None` in that node itself.
    pub first: Option<IpAddr>,
    /// The member through which this node still has to join. Until then, the node is an empty
    /// standalone broker.
    pub joins: Option<String>,
}

/// Returns the RabbitMQ name of any node other than the first.
pub(super) fn node_name_at(address: IpAddr) -> String {
    format!("rabbit@{address}")
}

impl Member {
    pub async fn read(node: &Node) -> Result<Member> {
        let path = node.paths.data.join(FILE);
        match unblocked::read(&path).await {
            Ok(bytes) => serde_json::from_slice(&bytes).map_err(|_| data_lost(node, &path)),
            Err(e) if e.kind() == ErrorKind::NotFound => Err(data_lost(node, &path)),
            Err(e) => Err(Error::from(e).context(format!("reading {}", path.display()))),
        }
    }

    pub async fn write(&self, node: &Node) -> Result<()> {
        let content = serde_json::to_vec(self).map_err(Error::internal)?;
        node.put_dir(&node.paths.data).await?;
        node.put_files(vec![private_file(node.paths.data.join(FILE), content)]).await
    }

    /// Returns this node's RabbitMQ name.
    pub fn name(&self, node: &Node) -> String {
        if self.first.is_some() { node_name_at(node.plan.address) } else { FIRST_NODE_NAME.into() }
    }

    /// Returns the RabbitMQ names that the node at this address may have. There are two for the
    /// first node's address, because a node that replaced the first node has the same address.
    pub fn possible_names(&self, node: &Node, address: IpAddr) -> Vec<String> {
        let is_first = self.first.unwrap_or(node.plan.address) == address;
        std::iter::once(node_name_at(address))
            .chain(is_first.then(|| FIRST_NODE_NAME.into()))
            .collect()
    }
}
