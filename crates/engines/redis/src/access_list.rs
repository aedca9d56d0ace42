//! A node's users and their rights.

use crate::{
    keydb,
    names::{ADMIN, REPLICATION, USER},
};
use mainstay_drivers::engine::Node;
use mainstay_model::{
    Secret,
    db_user::{DbAccess, DbAccount, DbUser},
};
use sha2::{Digest, Sha256};

/// `MIGRATE` opens connections to anywhere and `RESTORE-ASKING` belongs to the cluster protocol;
/// neither counts as administration. `CLIENT KILL` and `CLIENT UNPAUSE`, which do, could end a
/// hand-over's pause; `CONFIG GET` would show the replication password.
const USER_RIGHTS: &str = "~* &* +@all -@admin -migrate -restore-asking -cluster +cluster|info \
                           +role +lastsave +client|list +client|unblock +slowlog +latency";

const ADMIN_RIGHTS: &str = "~* &* +@all";

const REPLICATION_RIGHTS: &str = "resetkeys resetchannels -@all +ping +replconf +psync +sync";

/// What a cluster client needs to find the node of a key.
const ROUTING: &str =
    " +cluster|info +cluster|slots +cluster|shards +cluster|nodes +cluster|keyslot +cluster|myid";
/// What reads and changes nothing. `@admin` comes last, as some of its commands are in the other
/// categories too.
const READS: &str = "-@all +@read +@connection +@transaction +@pubsub -publish -spublish +eval_ro +evalsha_ro +fcall_ro -@admin +info +role";
/// What changes all keys at once, or the code that other users run.
const WHOLESALE: &str = "-flushall -flushdb -swapdb -function +function|list";
/// What shows keys whatever their names.
const LISTS_KEYS: &str = "-keys -scan -randomkey -slowlog";

/// Each user's name, with the rules for it.
pub(super) fn users(node: &Node) -> Vec<(&str, String)> {
    let accounts = &node.plan.accounts;
    let routing = if node.plan.shard.is_some() { ROUTING } else { "" };
    let user_rights =
        format!("{}{routing}", if keydb::is(node) { keydb::USER_RIGHTS } else { USER_RIGHTS });
    let own = [
        (USER, &accounts.user.password, user_rights.as_str()),
        (ADMIN, &accounts.admin, ADMIN_RIGHTS),
        (REPLICATION, &accounts.replication, REPLICATION_RIGHTS),
    ];
    let others = accounts.users.iter().map(|DbAccount { user, password, old_password, .. }| {
        let passwords =
            Vec::from_iter(std::iter::once(password).chain(old_password).map(hashed)).join(" ");
        (
            user.name.as_str(),
            format!(
                "{} {passwords} {}{routing}",
                if user.disabled { "off" } else { "on" },
                rights(user)
            ),
        )
    });
    own.map(|(name, password, rights)| (name, format!("on {} {rights}", hashed(password))))
        .into_iter()
        .chain(others)
        .collect()
}

fn rights(user: &DbUser) -> String {
    let writes = USER_RIGHTS.trim_start_matches("~* &* ");
    let is_limited = !user.keys.is_empty() && !user.keys.iter().any(|keys| keys == "*");
    let (permission, commands) = match user.access {
        DbAccess::ReadOnly => ("%R", READS.into()),
        DbAccess::Replication => ("%R", format!("{READS} +psync +sync +replconf")),
        DbAccess::Owner if !is_limited => ("", writes.into()),
        DbAccess::ReadWrite | DbAccess::Owner => ("", format!("{writes} {WHOLESALE}")),
    };
    match is_limited {
        true => {
            user.keys.iter().map(|keys| format!("{permission}~{keys} &{keys} ")).collect::<String>()
                + &commands
                + " "
                + LISTS_KEYS
        }
        false => format!("{permission}~* &* {commands}"),
    }
}

/// A password as the lists hold it: nobody who reads them learns it.
pub(super) fn hashed(password: &Secret) -> String {
    format!("#{}", hex::encode(Sha256::digest(password.reveal())))
}

/// The file the server reads at its start.
pub(super) fn access_list(node: &Node) -> String {
    users(node).iter().map(|(name, rules)| format!("user {name} {rules}\n")).collect()
}
