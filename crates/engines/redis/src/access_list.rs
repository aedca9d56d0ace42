//! A node's users and their rights.

use crate::{
    keydb,
    names::{ADMIN, REPLICATION, USER},
};
use mainstay_drivers::engine::Node;
use mainstay_model::Secret;
use sha2::{Digest, Sha256};

/// `MIGRATE` opens connections to anywhere and `RESTORE-ASKING` belongs to the cluster protocol;
/// neither counts as administration. `CLIENT KILL` and `CLIENT UNPAUSE`, which do, could end a
/// hand-over's pause; `CONFIG GET` would show the replication password.
const USER_RIGHTS: &str = "~* &* +@all -@admin -migrate -restore-asking -cluster +cluster|info \
                           +role +lastsave +client|list +client|unblock +slowlog +latency";

const ADMIN_RIGHTS: &str = "~* &* +@all";

const REPLICATION_RIGHTS: &str = "resetkeys resetchannels -@all +ping +replconf +psync +sync";

pub(super) fn users(node: &Node) -> [(&'static str, &Secret, &'static str); 3] {
    let (accounts, is_keydb) = (&node.plan.accounts, keydb::is(node));
    [
        (USER, &accounts.user.password, if is_keydb { keydb::USER_RIGHTS } else { USER_RIGHTS }),
        (ADMIN, &accounts.admin, ADMIN_RIGHTS),
        (REPLICATION, &accounts.replication, REPLICATION_RIGHTS),
    ]
}

/// A password as the lists hold it: nobody who reads them learns it.
pub(super) fn hashed(password: &Secret) -> String {
    format!("#{}", hex::encode(Sha256::digest(password.reveal())))
}

/// The file the server reads at its start.
pub(super) fn access_list(node: &Node) -> String {
    users(node).map(|(name, password, rights)| format!("user {name} on {} {rights}\n", hashed(password))).concat()
}
