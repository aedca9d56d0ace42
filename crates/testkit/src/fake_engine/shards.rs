//! Shards: each row belongs to a slot, and a server passes a write on to the primary that has the
//! slot. Moves are atomic, all nodes agree at once, and no replica takes over by itself.

use super::{
    FakeEngine, Server,
    database::{Database, log_length, read_db, read_log, write_db, write_log},
};
use async_trait::async_trait;
use mainstay_drivers::{
    Result,
    engine::{ClusterPeer, Node},
    progress::Progress,
    sharding::{RestoredShard, Sharding},
};
use mainstay_model::{
    Error, ErrorCode,
    backup::Check,
    shard::{HashSlots, SLOT_COUNT, ShardState},
};

/// The argument of a server in a sharded cluster, followed by the cluster's ID.
pub const SHARD_OF: &str = "--shard-of";

/// With this switch, the engine that has shards has a WAL archive too.
pub const ARCHIVES: &str = "engine.archives";

/// Returns the row's hash slot. The hash is multiplicative, and its top 14 bits are used.
pub fn slot_of(row: &str) -> u16 {
    let mix = |hash: u32, byte: u8| (hash ^ u32::from(byte)).wrapping_mul(2_654_435_761);
    (row.bytes().fold(0, mix) >> 18) as u16 % SLOT_COUNT
}

impl FakeEngine {
    /// Returns the primary that owns the slot of `row`, or `contacted` if the cluster is not
    /// sharded.
    pub(super) fn redirect(&self, contacted: Server, row: &str) -> Result<Server> {
        if contacted.shard_of.is_none() {
            return Ok(contacted);
        }
        let owns_slot = |server: &Server| {
            read_db(&server.data)
                .is_ok_and(|db| db.upstream.is_none() && db.hash_slots.contains(slot_of(row)))
        };
        let found = self
            .servers()
            .into_iter()
            .find(|server| server.shard_of == contacted.shard_of && owns_slot(server));
        found.ok_or_else(|| Error::unavailable(ErrorCode::ShardDown, "the slot is not served"))
    }

    fn running_server(&self, node: &Node) -> Result<Server> {
        self.server_on(&node.paths.data)
            .ok_or_else(|| Error::unavailable("connect".into(), "connection refused"))
    }
}

/// Returns the state of the server's shard, or `None` if its cluster is not sharded.
pub(super) fn state(server: &Server, db: &Database) -> Option<Box<ShardState>> {
    let slots = db.hash_slots.clone();
    let keys = log_length(&server.data) as u64;
    server
        .shard_of
        .as_ref()
        .map(|_| Box::new(ShardState { slots, keys, is_up: true, ..ShardState::default() }))
}

#[async_trait]
impl Sharding for FakeEngine {
    async fn check_conversion(&self, node: &Node) -> Result<()> {
        self.running_server(node).map(drop)
    }

    async fn prepare_conversion(&self, node: &Node) -> Result<()> {
        self.change(&self.running_server(node)?.data, |db| db.hash_slots = HashSlots::default())
    }

    async fn assign_slots(&self, node: &Node, slots: &HashSlots) -> Result<()> {
        self.change(&self.running_server(node)?.data, |db| db.hash_slots = slots.clone())
    }

    async fn meet(&self, node: &Node) -> Result<()> {
        self.running_server(node).map(drop)
    }

    async fn follow(&self, node: &Node, primary: &ClusterPeer) -> Result<()> {
        self.change(&self.running_server(node)?.data, |db| {
            if db.upstream.is_none() && db.hash_slots.is_empty() {
                db.upstream = Some(primary.clone());
                db.accounts = super::accounts_of(node);
            }
        })
    }

    /// Makes this replica the primary of its shard. The old primary and its other replicas follow
    /// it afterwards, if they run.
    async fn take_over(&self, node: &Node, _: bool) -> Result<()> {
        let _guard = self.files_lock.lock();
        self.replicate()?;
        let promoted = self.running_server(node)?;
        let plan = &node.plan;
        let Some(old) = read_db(&promoted.data)?.upstream else { return Ok(()) };
        let new = ClusterPeer {
            node: plan.id.clone(),
            name: plan.name.clone(),
            address: plan.address,
            port: plan.port,
        };
        for server in self.servers() {
            let db = read_db(&server.data)?;
            if server.id.0 == old.node.as_str() || db.upstream.as_ref() == Some(&old) {
                write_db(
                    &server.data,
                    &Database { upstream: (server.id != promoted.id).then(|| new.clone()), ..db },
                )?;
            }
        }
        Ok(())
    }

    async fn forget(&self, _: &Node, _: &[ClusterPeer]) -> Result<()> {
        Ok(())
    }

    async fn incoming_slots(&self, node: &Node) -> Result<HashSlots> {
        self.running_server(node).map(|_| HashSlots::default())
    }

    async fn move_slots(
        &self,
        node: &Node,
        target: &ClusterPeer,
        slots: &HashSlots,
        _: &Progress,
    ) -> Result<()> {
        let _guard = self.files_lock.lock();
        let from = self.running_server(node)?.data;
        let to = self
            .server_at(target)
            .ok_or_else(|| Error::unavailable(ErrorCode::Upstream, "the target does not answer"))?
            .data;
        let (mut moved, remaining): (Vec<_>, Vec<_>) =
            read_log(&from).into_iter().partition(|row| slots.contains(slot_of(row)));
        moved.extend(read_log(&to));
        moved.sort();
        write_log(&from, &remaining).and(write_log(&to, &moved))?;
        let source = read_db(&from)?;
        let target = read_db(&to)?;
        write_db(&from, &Database { hash_slots: source.hash_slots.without(slots), ..source })?;
        write_db(
            &to,
            &Database {
                hash_slots: target.hash_slots.iter().chain(slots.iter()).collect(),
                ..target
            },
        )?;
        self.replicate()
    }

    async fn close_slots(&self, _: &Node) -> Result<()> {
        Ok(())
    }

    async fn merge(
        &self,
        node: &Node,
        parts: &[RestoredShard],
        slots: Option<&HashSlots>,
    ) -> Result<Vec<Check>> {
        let mut rows: Vec<String> =
            parts.iter().flat_map(|part| read_log(&part.directory)).collect();
        let captured: u64 = parts.iter().filter_map(|part| part.facts.exact.get("rows")).sum();
        let check = Check::new(
            "row_counts",
            rows.len() as u64 == captured,
            format!("{} rows, {captured} were captured", rows.len()),
        );
        rows.retain(|row| slots.is_none_or(|slots| slots.contains(slot_of(row))));
        write_log(&node.paths.data, &rows)?;
        // The first part is the data on which `node` runs.
        parts[1..].iter().try_for_each(|part| std::fs::remove_dir_all(&part.directory))?;
        Ok(vec![check])
    }

    async fn query_slot(&self, _: &Node, _: &str) -> Result<Option<u16>> {
        Ok(None)
    }
}
