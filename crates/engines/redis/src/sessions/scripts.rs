//! Tracks a session's Lua scripts, to load them on the new primary. A replica has no scripts, and
//! an `EVALSHA` that fails inside `MULTI` leaves the other commands executed.

use mainstay_drivers::sessions::PinReason;
use parking_lot::{Mutex, MutexGuard};
use sha1::{Digest, Sha1};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// How many bytes of a command with a script are inspected.
pub(super) const COMMAND_BYTES: usize = 256 << 10;
const MAX_CACHE_BYTES: usize = 16 << 20;
const MAX_SESSION_SCRIPTS: usize = 256;
const UNKNOWN_SCRIPTS: PinReason = "Lua scripts that were loaded elsewhere";

type Sha = [u8; 20];

/// The scripts of all sessions of a cluster, because one connection of a pool loads a script for
/// all.
#[derive(Default, Clone)]
pub(super) struct ScriptCache(Arc<Mutex<ScriptTable>>);

#[derive(Default)]
struct ScriptTable {
    scripts: BTreeMap<Sha, Arc<[u8]>>,
    bytes: usize,
}

impl ScriptCache {
    fn lock(&self) -> MutexGuard<'_, ScriptTable> {
        self.0.lock()
    }
}

/// The scripts that one client may assume to be loaded.
#[derive(Default)]
pub(super) struct Scripts {
    cache: ScriptCache,
    used: BTreeSet<Sha>,
    /// Whether the session has used scripts that are not in `used`.
    has_untracked: bool,
    /// Whether the session has named a script by its SHA-1. Only then does it depend on scripts
    /// being loaded.
    calls_by_sha: bool,
}

impl Scripts {
    pub(super) fn new(cache: &ScriptCache) -> Scripts {
        Scripts { cache: cache.clone(), ..Scripts::default() }
    }

    /// Records a script that the client has sent. `body` is `None` if it is too long, or if the
    /// client has not logged in.
    pub(super) fn record_body(&mut self, body: Option<&[u8]>) {
        let Some(body) = body else {
            self.has_untracked = true;
            return;
        };
        let sha = Sha1::digest(body).into();
        let mut cache = self.cache.lock();
        if !cache.scripts.contains_key(&sha) {
            if cache.bytes > MAX_CACHE_BYTES {
                *cache = ScriptTable::default();
            }
            // The second term estimates the memory of the entry itself.
            cache.bytes += body.len() + size_of::<Sha>() * 4;
            cache.scripts.insert(sha, body.into());
        }
        drop(cache);
        self.add(sha);
    }

    /// Records a script that the client has named by its SHA-1.
    pub(super) fn record_digest(&mut self, sha: &[u8]) {
        let mut bytes = [0; 20];
        if hex::decode_to_slice(sha, &mut bytes).is_ok() {
            self.calls_by_sha = true;
            self.add(bytes);
        }
    }

    fn add(&mut self, sha: Sha) {
        if self.used.len() < MAX_SESSION_SCRIPTS {
            self.used.insert(sha);
        }
        self.has_untracked |= !self.used.contains(&sha);
    }

    /// Returns a `SCRIPT LOAD` command for each script. Fails if the session may call a script
    /// whose body is unknown.
    pub(super) fn load_commands(&self) -> Result<Vec<Vec<u8>>, PinReason> {
        let bodies: Vec<Option<Arc<[u8]>>> =
            self.used.iter().map(|sha| self.cache.lock().scripts.get(sha).cloned()).collect();
        if self.calls_by_sha && (self.has_untracked || bodies.contains(&None)) {
            return Err(UNKNOWN_SCRIPTS);
        }
        let load = |body: Arc<[u8]>| {
            [
                format!("*3\r\n$6\r\nSCRIPT\r\n$4\r\nLOAD\r\n${}\r\n", body.len()).as_bytes(),
                &body,
                b"\r\n",
            ]
            .concat()
        };
        Ok(bodies.into_iter().flatten().map(load).collect())
    }
}
