//! What holds for every verb.

use crate::support::{run, unused_address, words};

/// Every verb there is, with arguments that parse.
const VERBS: &[&str] = &[
    "engine list",
    "engine show x",
    "engine list --available",
    "engine install x@1 --with y",
    "engine verify",
    "engine update",
    "engine remove x",
    "plan list",
    "host add db2 --ssh root@db2.invalid",
    "host upgrade",
    "host replace-gateway",
    "host ssh-key",
    "provider add hz --kind hetzner --token-file /mainstay-cli-nowhere",
    "provider list",
    "provider set hz --max-machines 3",
    "provider check hz",
    "provider regions",
    "provider plans hz --region x",
    "provider machines",
    "provider destroy-machine x --yes",
    "provider remove hz --yes",
    "cluster create abc --engine x",
    "cluster list",
    "cluster show abc",
    "cluster delete abc --yes",
    "cluster delete abc --now --yes",
    "cluster undelete abc",
    "cluster backup-policy abc",
    "cluster backup-policy abc --manual-keep-last 3 --yes",
    "cluster assertions abc",
    "cluster assertions abc --add rows --query x --expect y",
    "cluster assertions abc --try",
    "cluster assertions abc --remove rows",
    "cluster stop abc --yes",
    "cluster start abc",
    "cluster start abc --empty --yes",
    "cluster storages abc local",
    "cluster restart abc",
    "cluster credentials abc",
    "cluster ca-certificate",
    "cluster connect abc",
    "cluster connect abc --node abc-1",
    "cluster reindex abc",
    "cluster rotate abc",
    "cluster move-endpoint abc",
    "cluster settings abc",
    "cluster extensions abc",
    "cluster attach abc --engine rke2",
    "cluster allow abc",
    "cluster tls abc",
    "cluster tls abc require --yes",
    "cluster connections abc --refused",
    "cluster pitr on abc",
    "cluster pitr abc",
    "cluster protect abc on",
    "cluster failover abc off",
    "cluster resync abc --yes",
    "cluster repair abc",
    "cluster upgrade abc --to 17 --yes",
    "cluster upgrade abc --finalize --yes",
    "cluster copy abc --new copy",
    "cluster expire abc 2d",
    "cluster refresh abc --yes",
    "cluster activity abc",
    "cluster trend abc -1-2-3 --since 2d",
    "cluster explain abc -1-2-3 --value -5",
    "cluster index-advice abc",
    "cluster browse abc",
    "cluster topics abc",
    "cluster queues abc --filter x",
    "cluster indices abc",
    "cluster slots abc",
    "cluster resize abc --plan small --yes",
    "cluster maintenance shop --auto-upgrade on",
    "cluster shards abc --set 3 --yes",
    "database create abc x",
    "database list abc",
    "database delete abc x --yes",
    "db-user create abc x --access read-only",
    "db-user list abc",
    "db-user credentials abc x",
    "db-user set abc x --access owner",
    "db-user rotate abc x",
    "db-user end-overlap abc x",
    "db-user disable abc x",
    "db-user enable abc x",
    "db-user delete abc x --yes",
    "node list abc",
    "node add abc",
    "node move abc abc-1 --yes",
    "node remove abc abc-1 --yes",
    "node promote abc abc-1 --yes",
    "node restart abc abc-1",
    "node logs abc abc-1",
    "node metrics abc abc-1",
    "node metrics abc abc-1 --range 7d",
    "backup create abc",
    "backup create abc --storage disk2;cloud --copy-retention disk2=7;cloud=14",
    "backup list",
    "backup show bk",
    "backup verify bk",
    "backup test bk",
    "backup tests abc",
    "backup download bk --file /tmp/mainstay-cli-nowhere/x",
    "backup delete bk --yes",
    "backup undelete bk",
    "backup pin bk",
    "backup copy bk --storage abc",
    "backup control-plane",
    "backup control-plane --save-kit /tmp/mainstay-cli-nowhere/x",
    "backup unpin bk",
    "change list abc",
    "change show ch",
    "change undo ch --yes",
    "restore plan bk --new abc",
    "restore run bk --to abc --yes",
    "restore extract x --table orders --to abc",
    "restore steps bk",
    "restore list",
    "restore show rs",
    "restore undo rs --yes",
    "migration check abc --from x://a@127.0.0.1/b",
    "migration start abc --from x://a@127.0.0.1/b --yes",
    "migration cutover abc --yes",
    "migration show abc",
    "migration cancel abc",
    "schedule set abc",
    "schedule show abc",
    "schedule list",
    "schedule pause abc",
    "schedule resume abc",
    "schedule preview abc",
    "schedule remove abc",
    "group create abc one two",
    "group create abc one,two",
    "group set abc --add three",
    "group pin gb",
    "group unpin gb",
    "group list",
    "group show abc",
    "group backups abc",
    "group backup abc",
    "group restore gb --new-suffix -copy",
    "group delete abc --yes",
    "project create abc",
    "member list",
    "member invite a@db.example --role viewer",
    "member invitations",
    "member withdraw ln_x",
    "member add abc --role viewer",
    "member role abc admin",
    "member remove abc",
    "user list",
    "user show abc",
    "user me",
    "user administrator abc on",
    "user disable abc",
    "user enable abc",
    "user remove abc --yes",
    "user reset-password abc",
    "user first-link",
    "second-factor show",
    "second-factor enable",
    "second-factor disable",
    "second-factor require on",
    "second-factor reset abc",
    "sso set --name abc",
    "sso show",
    "sso map dba --role admin",
    "sso unmap dba",
    "sso accounts",
    "sso test",
    "sso require off",
    "sso remove --yes",
    "storage add abc --kind local --path /x",
    "storage set abc --bandwidth 20MB/s",
    "storage rekey abc --yes",
    "storage repair abc",
    "storage undelete abc --as-of 2026-01-01T00:00:00Z",
    "storage list",
    "storage show local",
    "storage check local",
    "storage remove abc",
    "storage use abc --cluster abc",
    "storage retire abc --yes",
    "rehearsal list",
    "rehearsal show",
    "rehearsal run",
    "rehearsal schedule monthly",
    "notifier add abc --kind webhook --url http://127.0.0.1:9/",
    "notifier list",
    "notifier show abc",
    "notifier test abc",
    "notifier set abc --pause",
    "notifier remove abc",
    "alert list",
    "alert show al",
    "alert acknowledge al",
    "alert thresholds abc",
    "doctor accept no_schedule abc",
    "doctor reopen no_schedule abc",
    "control-plane ha show",
    "control-plane ha on",
    "control-plane ha off",
    "coordination show",
    "coordination rebuild",
    "coordination set --lease 15s",
    "cluster replication abc sync",
    "cluster pooling abc on",
    "cluster extra-endpoint abc on",
    "host list",
    "host show db2",
    "host token --region eu",
    "host set db2 --label rack=7",
    "host drain db2 --yes",
    "host undrain db2",
    "host take-over --yes",
    "host remove db2 --yes",
    "host replace db2 db4 --yes",
    "disk list",
    "disk free abc --replaced-data --yes",
    "disk release --yes",
    "operation list",
    "operation show op",
    "operation watch op",
    "operation cancel op",
    "operation retry op",
    "operation skip op",
    "operation abandon op",
    "project list",
    "project show default",
    "project recovery-key default --file /tmp/mainstay-cli-nowhere/x",
    "project recovery-key default --file /tmp/mainstay-cli-nowhere/x --with-storages",
    "token create abc --role viewer",
    "token list",
    "token revoke tk",
    "audit list",
    "audit verify",
    "audit export --file /tmp/mainstay-cli-nowhere/audit.csv",
];

#[test]
fn every_verb_has_help_with_an_example() {
    for line in VERBS {
        let verb: Vec<&str> = words(line)[..2].to_vec();
        let s = run(&[&verb[..], &["--help"]].concat());
        assert_eq!(s.code, 0, "{line}: {}", s.err);
        assert!(s.out.contains("Usage: mainstay"), "{line}: {}", s.out);
        assert!(s.out.contains("--output"), "{line}: {}", s.out);
        assert!(s.err.is_empty(), "{line}: {}", s.out);
        assert!(s.out.contains("Example"), "{line} has no example: {}", s.out);
    }
    for line in [
        "--help",
        "--version",
        "up --help",
        "down --help",
        "demo --help",
        "agent join --help",
        "agent run --help",
        "cluster --help",
    ] {
        assert_eq!(run(&words(line)).code, 0, "{line}");
    }
}

#[test]
fn help_says_who_can_read_data_and_where_it_is_stored() {
    for (line, fact) in [
        ("project recovery-key --help", "does not open the backups of Mainstay itself"),
        ("schedule set --help", "in the cluster's storages"),
        ("db-user create --help", "a replication user can also read the hashes"),
    ] {
        let help = run(&words(line)).out.replace('\n', " ");
        assert!(help.contains(fact), "{line}: {help}");
    }
}

#[test]
fn the_list_of_verbs_is_whole() {
    let commands = |help: &str| -> Vec<String> {
        // The heading of a list is `Commands`, or that of a group, such as `Host commands`.
        help.split("\n\n")
            .filter_map(|section| section.split_once(":\n"))
            .filter(|(heading, _)| heading.to_lowercase().ends_with("commands"))
            .flat_map(|(_, rows)| rows.lines())
            .filter_map(|l| l.split_whitespace().next())
            .filter(|v| *v != "help")
            .map(String::from)
            .collect()
    };
    // Those without verbs run something here instead of asking a server.
    let nouns = commands(&run(&["--help"]).out);
    assert!(nouns.len() > 12, "{nouns:?}");
    let local_verbs = [("engine", "bundle"), ("control-plane", "rescue")];
    for noun in nouns.iter().filter(|noun| *noun != "agent") {
        for verb in commands(&run(&[noun, "--help"]).out)
            .into_iter()
            .filter(|verb| !local_verbs.contains(&(noun.as_str(), verb.as_str())))
        {
            assert!(
                VERBS.iter().any(|l| l.starts_with(&format!("{noun} {verb}"))),
                "{noun} {verb} is not tried here"
            );
        }
    }
}

#[test]
fn an_unreachable_server_is_7_for_every_verb() {
    let server = unused_address();
    for line in VERBS {
        let s =
            run(&[&words(line)[..], &["--server", &server, "--token", "t", "--output", "json"]]
                .concat());
        assert!([7, 2].contains(&s.code), "{line}: {} {}", s.code, s.err);
        assert!(
            s.code == 7 || line.contains("mainstay-cli-nowhere"),
            "{line}: {} {}",
            s.code,
            s.err
        );
        assert!(s.out.is_empty(), "{line}: {} {}", s.out, s.err);
        assert!(s.err.contains("error: "), "{line}: {} {}", s.out, s.err);
    }
}
