//! A masked database for each pull request, made with a limited token.

use crate::support::{CommandOutput, Credentials, Mainstay, decode_output};
use mainstay_testkit::until;

const COPY: &str = "cluster copy shop --new shop-pr-1 --expires 2d --plan small";
const EMAILS: &str = "select string_agg(email, ',' order by email) from people";

fn create_token(m: &Mainstay, name: &str, sql: &str) -> String {
    let script = m.dir.join("mask.sql");
    std::fs::write(&script, sql).unwrap();
    let created = m.cli(&[
        "token",
        "create",
        name,
        "--copies-of",
        "shop",
        "--run",
        script.to_str().unwrap(),
        "--expires",
        "90d",
    ]);
    created["token"].as_str().unwrap().into()
}

fn run(m: &Mainstay, token: &str, line: &str, code: i32) -> CommandOutput {
    let words: Vec<&str> = line.split(' ').chain(["--output", "json"]).collect();
    let answer = decode_output(m.command(&words).env("MAINSTAY_TOKEN", token).output().unwrap());
    assert_eq!(answer.code, code, "{line}: {answer:?}");
    assert!(!format!("{answer:?}").contains("ada@"), "{line}: {answer:?}");
    assert!(!format!("{answer:?}").contains("payroll"), "{line}: {answer:?}");
    answer
}

fn assert_isolated(m: &Mainstay) {
    let copy = m.credentials("shop-pr-1");
    let source = m.credentials("shop");
    for user in [&copy.user, &source.user] {
        let at_source = Credentials {
            user: user.clone(),
            password: copy.password.clone(),
            ..m.credentials("shop")
        };
        let at_copy = Credentials {
            user: user.clone(),
            password: source.password.clone(),
            ..m.credentials("shop-pr-1")
        };
        assert!(at_source.psql("select 1").code != 0, "{user}");
        assert!(at_copy.psql("select 1").code != 0, "{user}");
    }
    assert_eq!(
        m.psql("shop-pr-1", "select count(*) from pg_database where datname = 'payroll'"),
        "0"
    );
    assert_ne!(
        copy.psql("select pg_read_binary_file(pg_relation_filepath('people'))").code,
        0,
        "old row versions stay out of reach"
    );
}

#[test]
fn a_limited_token_gets_a_masked_copy_that_expires() {
    let mut m = Mainstay::start_with(&["--task-period", "expire_copies=1s"]);
    m.cli(&[
        "cluster",
        "create",
        "shop",
        "--engine",
        "postgres",
        "--version",
        "15",
        "--set",
        "max_connections=150",
    ]);
    m.psql("shop", "create table people as select 'ada@example.com' email");
    m.psql("shop", "create database payroll");
    m.cli(&["backup", "create", "shop"]);
    // PostgreSQL quotes the value that it cannot convert.
    let broken = create_token(&m, "broken", "select email::int from people");
    assert!(run(&m, &broken, COPY, 1).err.contains("masking script failed"));

    let ci = create_token(&m, "ci", "select pg_sleep(2); update people set email = 'masked'");
    run(&m, &ci, &format!("{COPY} --no-wait"), 0);
    run(&m, &ci, "cluster credentials shop-pr-1", 4);
    until("the copy lets a client in", || {
        let login = m.credentials("shop-pr-1");
        if login.host.is_empty() {
            return false;
        }
        let first = login.psql(EMAILS);
        assert!(first.code != 0 || first.out.trim() == "masked", "{first:?}");
        first.code == 0
    });
    m.psql("shop-pr-1", "insert into people values ('test')");
    assert_eq!(run(&m, &ci, COPY, 0).json()["plan"], "small");
    assert_eq!(m.psql("shop-pr-1", EMAILS), "masked,test");
    assert_ne!(m.psql("shop-pr-1", "show max_connections"), "150");
    assert_eq!(
        run(&m, &ci, "cluster credentials shop-pr-1", 0).json()["password"],
        m.credentials("shop-pr-1").password
    );
    assert_isolated(&m);
    for (line, code) in [
        ("cluster show shop-pr-1", 0),
        ("cluster credentials shop", 3),
        ("cluster expire shop-pr-1 never", 5),
    ] {
        run(&m, &ci, line, code);
    }
    assert_eq!(
        m.try_cli(&["cluster", "refresh", "shop"]).code,
        4,
        "the refusal comes before the confirmation"
    );
    run(&m, &ci, "cluster delete shop-pr-1 --yes", 0);

    run(&m, &ci, COPY, 0);
    m.cli(&["cluster", "expire", "shop-pr-1", "3s"]);
    m.kill();
    m.up();
    until("the copy has expired", || m.try_cli(&["cluster", "show", "shop-pr-1"]).code == 3);
    assert_eq!(std::fs::read_dir(m.data().join("nodes")).unwrap().count(), 1);
    assert_eq!(m.psql("shop", EMAILS), "ada@example.com");
}

#[test]
fn a_script_masks_the_database_that_it_selects() {
    let m = Mainstay::start();
    let in_orders = |cluster: &str, sql: &str| {
        let answer = Credentials { database: "orders".into(), ..m.credentials(cluster) }.psql(sql);
        assert_eq!(answer.code, 0, "{answer:?}");
        answer.out.trim().to_string()
    };
    let fill = "create table people as select 'ada@example.com' email";
    m.cli(&["cluster", "create", "shop", "--engine", "postgres", "--version", "15"]);
    m.cli(&["database", "create", "shop", "orders"]);
    m.psql("shop", fill);
    in_orders("shop", fill);
    m.cli(&["backup", "create", "shop"]);

    let ci = create_token(&m, "ci", "\\c orders\nupdate people set email = 'masked'");
    run(&m, &ci, COPY, 0);
    assert_eq!(in_orders("shop-pr-1", EMAILS), "masked");
    assert_eq!(
        m.psql("shop-pr-1", "select to_regclass('people') is null"),
        "t",
        "the script did not run in the default database"
    );
    assert_eq!(in_orders("shop", EMAILS), "ada@example.com");
    assert_eq!(m.psql("shop", EMAILS), "ada@example.com");
}
