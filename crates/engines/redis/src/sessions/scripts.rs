//! Lua scripts move with a session. A replica has none, and `EVALSHA` that fails inside `MULTI`
//! leaves the other commands executed.

use mainstay_drivers::sessions::PinReason;
use parking_lot::{Mutex, MutexGuard};
use sha1::{Digest, Sha1};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// So much of a command with a script is looked at.
pub(super) const COMMAND_BYTES: usize = 256 << 10;
const KNOWN_BYTES: usize = 16 << 20;
const MOST_OF_A_SESSION: usize = 256;
const UNKNOWN: PinReason = "Lua scripts that were loaded elsewhere";

type Sha = [u8; 20];

/// Of all sessions of a cluster, as one connection of a pool loads a script for all.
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

/// Those that a client may take to be loaded.
#[derive(Default)]
pub(super) struct Scripts {
    known: ScriptCache,
    used: BTreeSet<Sha>,
    has_more: bool,
    calls_by_sha: bool,
}

impl Scripts {
    pub(super) fn new(known: &ScriptCache) -> Scripts {
        Scripts { known: known.clone(), ..Scripts::default() }
    }

    /// `None` if it is too long, or its client has not logged in.
    pub(super) fn sent(&mut self, body: Option<&[u8]>) {
        let Some(body) = body else { return self.has_more = true };
        let sha = Sha1::digest(body).into();
        let mut known = self.known.lock();
        if !known.scripts.contains_key(&sha) {
            if known.bytes > KNOWN_BYTES {
                *known = ScriptTable::default();
            }
            known.bytes += body.len() + size_of::<Sha>() * 4;
            known.scripts.insert(sha, body.into());
        }
        drop(known);
        self.add(sha);
    }

    pub(super) fn named(&mut self, sha: &[u8]) {
        let mut bytes = [0; 20];
        if hex::decode_to_slice(sha, &mut bytes).is_ok() {
            self.calls_by_sha = true;
            self.add(bytes);
        }
    }

    fn add(&mut self, sha: Sha) {
        if self.used.len() < MOST_OF_A_SESSION {
            self.used.insert(sha);
        }
        self.has_more |= !self.used.contains(&sha);
    }

    /// A `SCRIPT LOAD` for each.
    pub(super) fn commands(&self) -> Result<Vec<Vec<u8>>, PinReason> {
        let bodies: Vec<Option<Arc<[u8]>>> =
            self.used.iter().map(|sha| self.known.lock().scripts.get(sha).cloned()).collect();
        if self.calls_by_sha && (self.has_more || bodies.contains(&None)) {
            return Err(UNKNOWN);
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
