//! `mainstay cluster shards`

use super::cluster;
use crate::{
    args::shards::Shards,
    exit::Outcome,
    output::{Row, bytes, grid, or_dash},
    session::Session,
};
use mainstay_api_types::{SetShards, Shard, routes};

pub(crate) async fn run(session: &Session, args: Shards) -> Outcome<()> {
    let mut cluster = cluster::get(session, &args.name).await?;
    if let Some(shards) = args.set {
        let converts = cluster.shards.is_empty();
        let body = SetShards { shards, confirm: converts.then(|| cluster.name.clone()) };
        let request = routes::set_shards(&cluster.id, &body);
        if converts {
            session.confirm_with_warnings(&request, &cluster.name).await?;
        } else {
            session.print_warnings(&request).await?;
        }
        session.perform(request).await?;
        cluster = cluster::get(session, &cluster.id).await?;
    }
    session.show(&cluster.shards)
}

pub fn table(shards: &[Shard]) -> String {
    grid(Shard::HEADER, shards.iter().map(Row::cells))
}

impl Row for Shard {
    const EMPTY_MESSAGE: &'static str = "the cluster has no shards; if its engine has them, `--set 3 --dry-run` shows what a conversion would do";
    const HEADER: &'static [&'static str] =
        &["shard", "primary", "replicas", "slots", "keys", "memory"];
    fn cells(&self) -> Vec<String> {
        let replicas: Vec<&str> =
            self.nodes.iter().filter(|node| **node != self.primary).map(String::as_str).collect();
        let limit = self
            .memory_limit_bytes
            .map(|limit| format!(" of {}", bytes(limit)))
            .unwrap_or_default();
        vec![
            self.number.to_string(),
            self.primary.clone(),
            if replicas.is_empty() { "-".into() } else { replicas.join(", ") },
            or_dash(self.slot_count, |count| count.to_string()),
            or_dash(self.keys, |keys| keys.to_string()),
            or_dash(self.memory_bytes, |used| format!("{}{limit}", bytes(used))),
        ]
    }
}
