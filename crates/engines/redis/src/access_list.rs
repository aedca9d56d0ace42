//! Builds a node's ACL: its users and their rules.
//!
//! In a rule, `~` allows the keys that match a pattern, `%R~` allows only reading them, and `&`
//! allows channels. `+` and `-` allow and deny a command or an `@category`; the later rule wins.

use crate::{
    keydb,
    names::{ADMIN_USER, DEFAULT_USER, REPLICATION_USER},
};
use mainstay_drivers::engine::Node;
use mainstay_model::{
    Secret,
    db_user::{DbAccess, DbAccount, DbUser},
};
use sha2::{Digest, Sha256};

/// The rules of the cluster's user. `MIGRATE` opens connections to any host and `RESTORE-ASKING`
/// belongs to the cluster protocol, yet neither is in `@admin`. `CLIENT KILL` and `CLIENT UNPAUSE`,
/// which are, could end the pause of a switchover, and `CONFIG GET` would show the replication
/// password.
const USER_RULES: &str = "~* &* +@all -@admin -migrate -restore-asking -cluster +cluster|info \
                           +role +lastsave +client|list +client|unblock +slowlog +latency";

const ADMIN_RULES: &str = "~* &* +@all";

const REPLICATION_RULES: &str = "resetkeys resetchannels -@all +ping +replconf +psync +sync";

/// The commands that a cluster client needs to find the node of a key.
const ROUTING_RULES: &str =
    " +cluster|info +cluster|slots +cluster|shards +cluster|nodes +cluster|keyslot +cluster|myid";
/// The commands of a read-only user. `-@admin` follows the categories, as some of its commands are
/// in them too.
const READ_ONLY_RULES: &str = "-@all +@read +@connection +@transaction +@pubsub -publish -spublish +eval_ro +evalsha_ro +fcall_ro -@admin +info +role";
/// Denies the commands that change all keys at once, or the functions that other users run.
const DENY_GLOBAL_CHANGES: &str = "-flushall -flushdb -swapdb -function +function|list";
/// Denies the commands that show keys outside a user's key patterns.
const DENY_KEY_LISTING: &str = "-keys -scan -randomkey -slowlog";

/// Returns each user's name with its ACL rules.
pub(super) fn users_with_rules(node: &Node) -> Vec<(&str, String)> {
    let accounts = &node.plan.accounts;
    let routing = if node.plan.shard.is_some() { ROUTING_RULES } else { "" };
    let user_rules = format!(
        "{}{routing}",
        if keydb::is_keydb_node(node) { keydb::USER_RULES } else { USER_RULES }
    );
    let built_in = [
        (DEFAULT_USER, &accounts.user.password, user_rules.as_str()),
        (ADMIN_USER, &accounts.admin, ADMIN_RULES),
        (REPLICATION_USER, &accounts.replication, REPLICATION_RULES),
    ];
    let added_users =
        accounts.users.iter().map(|DbAccount { user, password, old_password, .. }| {
            let passwords = Vec::from_iter(
                std::iter::once(password).chain(old_password).map(password_hash_rule),
            )
            .join(" ");
            (
                user.name.as_str(),
                format!(
                    "{} {passwords} {}{routing}",
                    if user.disabled { "off" } else { "on" },
                    rules_for(user)
                ),
            )
        });
    built_in
        .map(|(name, password, rules)| {
            (name, format!("on {} {rules}", password_hash_rule(password)))
        })
        .into_iter()
        .chain(added_users)
        .collect()
}

/// Returns the key, channel and command rules of a user that was added to the cluster.
fn rules_for(user: &DbUser) -> String {
    // The command rules of the cluster's user, without its access to all keys and channels.
    let write_rules = USER_RULES.trim_start_matches("~* &* ");
    let is_limited = !user.keys.is_empty() && !user.keys.iter().any(|keys| keys == "*");
    let (permission, commands) = match user.access {
        DbAccess::ReadOnly => ("%R", READ_ONLY_RULES.into()),
        DbAccess::Replication => ("%R", format!("{READ_ONLY_RULES} +psync +sync +replconf")),
        DbAccess::Owner if !is_limited => ("", write_rules.into()),
        DbAccess::ReadWrite | DbAccess::Owner => {
            ("", format!("{write_rules} {DENY_GLOBAL_CHANGES}"))
        }
    };
    match is_limited {
        true => {
            user.keys.iter().map(|keys| format!("{permission}~{keys} &{keys} ")).collect::<String>()
                + &commands
                + " "
                + DENY_KEY_LISTING
        }
        false => format!("{permission}~* &* {commands}"),
    }
}

/// Returns the ACL rule for a password as a SHA-256 hash, so that the file does not reveal it.
pub(super) fn password_hash_rule(password: &Secret) -> String {
    format!("#{}", hex::encode(Sha256::digest(password.reveal())))
}

/// Returns the content of the ACL file, which the server reads at startup.
pub(super) fn acl_file_content(node: &Node) -> String {
    users_with_rules(node).iter().map(|(name, rules)| format!("user {name} {rules}\n")).collect()
}
