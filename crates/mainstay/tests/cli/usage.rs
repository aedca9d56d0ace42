//! Wrong usage, and what the binary does without a server.

use crate::support::{command, decode_output, run, words};
use std::{path::Path, process::Stdio};

#[test]
fn wrong_usage_is_2_and_says_so_on_standard_error() {
    let wrong = [
        "",
        "cluster",
        "cluster lst",
        "engine install",
        "engine bundle x",
        "engine bundle x --file x.tar",
        "cluster list --bogus",
        "cluster create abc",
        "cluster create abc --engine x --mode bogus",
        "cluster create abc --engine x --replicas -1",
        "cluster create -rf --engine x",
        "cluster list --output xml",
        "cluster list --wait --no-wait",
        "cluster list --timeout soon",
        "cluster delete abc --keep-backups",
        "cluster delete abc --now --skip-final-backup",
        "cluster backup-policy abc --manual-limit maybe",
        "cluster backup-policy abc --apply --min-keep 3",
        "cluster assertions abc --add rows",
        "cluster assertions abc --add rows --remove rows --query x --expect y",
        "cluster assertions abc --try --list",
        "cluster allow abc --clear --add 10.0.0.0/8",
        "cluster settings abc --set novalue",
        "schedule set abc --days mo",
        "schedule set abc --hours 24",
        "backup create abc --keep --retention-days 3",
        "restore run bk",
        "restore run bk --from-cluster b --to a --server http://127.0.0.1:1 --token t",
        "cluster pitr maybe abc --server http://127.0.0.1:1 --token t",
        "cluster pitr on --server http://127.0.0.1:1 --token t",
        "restore run bk --to a --new b",
        "token create abc --role king",
        "up --listen nonsense",
        "up --acme-directory https://127.0.0.1:1/dir",
        "up --acme --acme-directory https://127.0.0.1:1/dir",
        "up --acme --acme-directory https://127.0.0.1:1/dir --public-url https://db.test --tls-cert a.pem --tls-key b.pem",
        "--server http://127.0.0.1:1 up",
        "server",
    ];
    for line in wrong {
        let args: Vec<&str> = if line.is_empty() { vec![] } else { words(line) };
        let s = run(&args);
        assert!(s.code == 2, "{line}: {} {} {}", s.code, s.out, s.err);
        assert!(s.out.is_empty(), "{line}: {} {} {}", s.code, s.out, s.err);
        assert!(!s.err.is_empty(), "{line}: {} {} {}", s.code, s.out, s.err);
    }
}

#[test]
fn a_restore_without_a_source_names_each_kind_of_source() {
    for verb in ["plan", "run", "extract --table orders"] {
        let s =
            run(&words(&format!("restore {verb} --to a --server http://127.0.0.1:1 --token t")));
        assert!(s.code == 2, "{verb}: {} {}", s.code, s.err);
        assert!(s.err.contains("--until") && s.err.contains("`latest`"), "{verb}: {}", s.err);
    }
}

#[test]
fn what_is_echoed_steers_no_terminal() {
    let s = run(&["cluster", "\x1b[31mevil\u{202e}"]);
    assert!(s.code == 2, "{:?}", s.err);
    assert!(!s.err.contains('\x1b'), "{:?}", s.err);
    assert!(!s.err.contains('\u{202e}'), "{:?}", s.err);
}

#[test]
fn without_a_server_or_a_token_it_says_what_to_give() {
    let s = run(&["cluster", "list"]);
    // As root another Mainstay of this machine may be the default one.
    if !Path::new("/var/lib/mainstay/server.json").exists() {
        assert!(s.code == 7, "{} {}", s.code, s.err);
        assert!(s.err.contains("MAINSTAY_SERVER"), "{} {}", s.code, s.err);
    }
    for bad in ["127.0.0.1:8420", "nonsense", "http://", "ftp://127.0.0.1"] {
        let s = run(&["cluster", "list", "--server", bad, "--token", "t"]);
        assert!(s.code == 2, "{bad}: {} {}", s.code, s.err);
        assert!(s.err.contains("is not an address such as"), "{bad}: {} {}", s.code, s.err);
    }
}

#[test]
fn a_reader_that_went_away_is_no_error() {
    let home = tempfile::tempdir().unwrap();
    let mut child = command(home.path())
        .arg("openapi")
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    drop(child.stdout.take());
    let output = child.wait_with_output().unwrap();
    let s = decode_output(&output);
    assert!(s.code == 0, "{} {}", s.code, s.err);
    assert!(s.err.is_empty(), "{} {}", s.code, s.err);
}

#[test]
fn openapi_prints_the_document() {
    let s = run(&["openapi"]);
    let document: serde_json::Value = serde_json::from_str(&s.out).unwrap();
    assert!(s.code == 0);
    assert!(document["openapi"].as_str().unwrap().starts_with("3.1"));
    assert!(document["paths"].as_object().unwrap().len() > 20);
}
