//! Refuses commands for things that Mainstay manages, naming the `mainstay` command to use instead,
//! and commands that would change the connection's protocol or never return. This only improves the
//! error: the user's ACL is the security boundary.

use mainstay_drivers::{Result, console::ConsoleSink};
use mainstay_model::console::{ConsoleDone, ConsoleOutput};

/// The names that the suggested `mainstay` commands contain.
pub(super) struct CommandGuardContext {
    pub cluster: String,
    pub node: String,
}

const HELP: &str = "\
Type one command per line. Put words with spaces in quotes; \"\\n\" and \"\\x00\" work in double quotes.
  MULTI … EXEC   one transaction; closing the terminal discards an open one
  SELECT 1       changes to another database
  Ctrl-C         cancels a waiting command, and kills a script that has not written data
  exit, quit     closes the terminal";

pub(super) async fn help(sink: &mut dyn ConsoleSink) -> Result<()> {
    sink.send(ConsoleOutput::Text { text: HELP.into() }).await?;
    sink.send(ConsoleOutput::Done(ConsoleDone::default())).await
}

/// Whether `SCRIPT KILL` or `FUNCTION KILL` can end the command.
pub(super) fn is_script(name: &str) -> bool {
    ["eval", "evalsha", "eval_ro", "evalsha_ro", "fcall", "fcall_ro"].contains(&name)
}

/// Returns the command's name and its first argument, in lower case.
fn name_and_subcommand(words: &[Vec<u8>]) -> (String, String) {
    let lower = |word: Option<&Vec<u8>>| {
        word.map(|bytes| String::from_utf8_lossy(bytes).to_ascii_lowercase()).unwrap_or_default()
    };
    (lower(words.first()), lower(words.get(1)))
}

/// Whether the command deletes all keys or all functions.
pub(super) fn is_destructive(words: &[Vec<u8>]) -> bool {
    let (name, subcommand) = name_and_subcommand(words);
    matches!(
        (name.as_str(), subcommand.as_str()),
        ("flushall" | "flushdb", _) | ("function", "flush")
    )
}

/// Returns why a command is refused and what to use instead, or `None` if it is allowed.
pub(super) fn refusal_reason(context: &CommandGuardContext, words: &[Vec<u8>]) -> Option<String> {
    let (name, subcommand) = name_and_subcommand(words);
    let CommandGuardContext { cluster, node } = context;
    let instead = |verb: String| {
        Some(format!("{} is not allowed here; use `mainstay {verb}`", name.to_uppercase()))
    };
    match name.as_str() {
        "config" => instead(format!("cluster settings {cluster}")),
        "acl" if !matches!(subcommand.as_str(), "whoami" | "cat" | "help" | "genpass") => {
            instead(format!("db-user create {cluster} NAME --access …"))
        }
        "replicaof" | "slaveof" | "failover" => instead(format!("node promote {cluster} NODE")),
        "shutdown" => instead(format!("cluster stop {cluster}")),
        "save" | "bgsave" | "bgrewriteaof" => instead(format!("backup create {cluster}")),
        "cluster" if !matches!(subcommand.as_str(), "info" | "keyslot") => {
            instead(format!("node list {cluster}"))
        }
        "migrate" | "restore-asking" => Some(format!(
            "{} connects to other servers and is not allowed in a terminal; use `mainstay backup create {cluster}` and `mainstay restore \
             run`",
            name.to_uppercase()
        )),
        "monitor" => Some(format!(
            "MONITOR shows the commands of all clients and never ends; use `mainstay node metrics {cluster} {node}` or SLOWLOG GET"
        )),
        "debug" | "module" | "sync" | "psync" | "replconf" | "pfdebug" | "pfselftest" => {
            Some(format!("{} is not allowed for users of a cluster", name.to_uppercase()))
        }
        "subscribe" | "psubscribe" | "ssubscribe" => Some(
            "subscriptions never end; use your own client (PUBLISH and PUBSUB work here)".into(),
        ),
        "auth" | "hello" | "reset" => Some("a terminal always uses the cluster's user".into()),
        "client" if matches!(subcommand.as_str(), "reply" | "tracking" | "caching") => {
            Some(format!(
                "CLIENT {} is not allowed in a terminal, because it changes the format of the answers",
                subcommand.to_uppercase()
            ))
        }
        "client" if matches!(subcommand.as_str(), "kill" | "pause" | "unpause") => Some(format!(
            "CLIENT {} could interrupt a failover; to control who can connect, use `mainstay cluster allow {cluster}`",
            subcommand.to_uppercase()
        )),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(line: &str) -> Option<String> {
        let words = super::super::words::split(line).unwrap();
        refusal_reason(
            &CommandGuardContext { cluster: "shop".into(), node: "shop-1".into() },
            &words,
        )
    }

    #[test]
    fn what_empties_a_database_is_asked_about() {
        for (line, is_asked) in [
            ("FLUSHALL", true),
            ("flushdb async", true),
            ("\"flush\\x61ll\"", true),
            ("function flush", true),
            ("del k", false),
            ("set flushall 1", false),
        ] {
            assert_eq!(
                is_destructive(&super::super::words::split(line).unwrap()),
                is_asked,
                "{line}"
            );
        }
    }

    #[test]
    fn what_is_not_sent_names_the_verb() {
        for (line, part) in [
            ("CONFIG SET dir /tmp", "cluster settings shop"),
            ("\"\\x63onfig\" get *", "cluster settings shop"),
            ("acl setuser x", "db-user create shop"),
            ("REPLICAOF no one", "node promote shop"),
            ("slaveof 10.0.0.1 6379", "node promote shop"),
            ("shutdown nosave", "cluster stop shop"),
            ("bgsave", "backup create shop"),
            ("migrate h 1 k 0 1", "restore run"),
            ("module load /x", "not allowed for users"),
            ("debug sleep 100", "not allowed for users"),
            ("monitor", "node metrics shop shop-1"),
            ("subscribe a", "your own client"),
            ("hello 3", "always uses"),
            ("client reply off", "CLIENT REPLY"),
            ("client kill id 3", "cluster allow shop"),
        ] {
            let reason = refused(line).unwrap_or_else(|| panic!("{line}"));
            assert!(reason.contains(part), "{line}: {reason}");
        }
        for fine in [
            "get config",
            "acl whoami",
            "client list",
            "eval 'return 1' 0",
            "flushdb",
            "cluster info",
            "publish a b",
            "multi",
        ] {
            assert_eq!(refused(fine), None, "{fine}");
        }
    }
}
