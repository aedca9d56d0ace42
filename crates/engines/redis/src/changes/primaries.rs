//! The servers that an undo writes to: the primary, or that of each shard. A key goes to the shard
//! that has its slot now, whichever had it at the time of the change.

use super::save::{REPLY_TIMEOUT, for_each_key};
use crate::{
    cluster::{self, slot, table::Table},
    connect::{Session, admin_session_with_timeout, peer_admin_session},
    values::Key,
};
use mainstay_drivers::{Result, changes::UndoSpec, engine::Node};
use mainstay_model::{Error, ErrorCode, shard::HashSlots};
use redis::{Cmd, FromRedisValue, cmd};

pub(super) struct Primaries {
    pub sessions: Vec<Session>,
    /// The slots of each session's server. Empty if the cluster has no shards.
    slots: Vec<HashSlots>,
}

impl Primaries {
    /// Fails unless every slot has one primary, and none is being moved.
    pub async fn connect(target: &Node) -> Result<Primaries> {
        let mut own = admin_session_with_timeout(target, REPLY_TIMEOUT).await?;
        if !cluster::is_member(target) {
            return Ok(Primaries { sessions: vec![own], slots: vec![] });
        }
        let unsettled = || {
            let reason = "a shard has no primary, or slots are being moved";
            Error::unavailable(ErrorCode::ShardDown, reason)
        };
        let ports = Vec::from_iter(Table::read(&mut own).await?.owners().map(|owner| owner.port));
        let mut primaries = Primaries { sessions: vec![], slots: vec![] };
        for port in ports {
            let mut session = match cluster::peer_with_port(target, port) {
                Some(peer) => peer_admin_session(target, peer).await?,
                None => admin_session_with_timeout(target, REPLY_TIMEOUT).await?,
            };
            let table = Table::read(&mut session).await?;
            if !table.myself().open_slots().is_empty() {
                return Err(unsettled());
            }
            session.set_timeout(REPLY_TIMEOUT);
            primaries.sessions.push(session);
            primaries.slots.push(table.myself().slots.clone());
        }
        if HashSlots::is_partition(primaries.slots.iter()) {
            Ok(primaries)
        } else {
            Err(unsettled())
        }
    }

    pub fn is_sharded(&self) -> bool {
        !self.slots.is_empty()
    }

    /// Returns the index of the session whose server has this key.
    pub fn owner(&self, key: &[u8]) -> usize {
        let slot = if self.is_sharded() { slot::of_key(key) } else { return 0 };
        self.slots.iter().position(|slots| slots.contains(slot)).unwrap_or(0)
    }

    pub fn session_for(&mut self, key: &[u8]) -> &mut Session {
        let owner = self.owner(key);
        &mut self.sessions[owner]
    }

    pub async fn select(&mut self, database: u32) -> Result<()> {
        for session in &mut self.sessions {
            session.query::<()>("selecting a database", cmd("SELECT").arg(database)).await?;
        }
        Ok(())
    }

    /// Runs one command for each key, on the key's server. The replies are in the keys' order.
    pub async fn for_each_key<T: FromRedisValue>(
        &mut self,
        keys: &[Key],
        command: fn(&[u8]) -> Cmd,
    ) -> Result<Vec<T>> {
        let owners = Vec::from_iter(keys.iter().map(|key| self.owner(key)));
        let mut by_owner = vec![vec![]; self.sessions.len()];
        for (key, owner) in keys.iter().zip(&owners) {
            by_owner[*owner].push(key.clone());
        }
        let mut replies = vec![];
        for (session, keys) in self.sessions.iter_mut().zip(by_owner) {
            replies.push(for_each_key::<T>(session, keys, command).await?.into_iter());
        }
        Ok(owners.into_iter().filter_map(|owner| replies[owner].next()).collect())
    }

    /// Splits keys of one server into groups that one command may name.
    pub fn group(&self, mut keys: Vec<Key>) -> Vec<Vec<Key>> {
        if !self.is_sharded() {
            return vec![keys];
        }
        keys.sort_by_cached_key(|key| slot::of_key(key));
        let groups = keys.chunk_by(|key, next| slot::of_key(key) == slot::of_key(next));
        groups.map(<[Key]>::to_vec).collect()
    }

    /// The staged name of a key that is missing, or of the old value of one that is not. With
    /// shards, it has the slot of the name that it will get.
    pub fn staged_name(&self, spec: &UndoSpec, key: &[u8], is_missing: bool) -> Key {
        let prefix = spec.old_prefix.as_deref().filter(|_| !is_missing).unwrap_or("");
        let tag = || format!(":{}", slot::tag(slot::of_key(&[prefix.as_bytes(), key].concat())));
        let tag = if self.is_sharded() { tag() } else { String::new() };
        let kind = if is_missing { b":new:" } else { b":old:" };
        [spec.stage.as_bytes(), tag.as_bytes(), kind, key].concat()
    }
}
