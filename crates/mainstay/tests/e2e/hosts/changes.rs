//! Changes are listed and undone on other hosts than the first, also after the loss of one.

use crate::{
    storage::pitr::{wait_until_restorable, window},
    support::{clients::run_when_unlocked, fleet::Fleet},
};
use mainstay_testkit::until;

#[test]
fn a_change_is_undone_after_its_host_is_lost() {
    let Some(Fleet { m, b, .. }) = &mut Fleet::start(&[]) else { return };
    let create = "cluster create shop --engine postgres --replicas 1 --host b,c --pitr";
    m.cli(&Vec::from_iter(create.split(' ')));
    until("the window opens", || window(m, "shop")["from"].is_string());
    m.psql(
        "shop",
        "create table prices (id int primary key, cents int);
         insert into prices select g, g from generate_series(1, 200) g",
    );
    let mistake = |statement: &str| {
        m.psql("shop", statement);
        wait_until_restorable(m, "shop", jiff::Timestamp::now().as_microsecond());
        m.cli(&["change", "list", "shop"])[0]["id"].as_str().unwrap().to_string()
    };
    let sum = || m.psql("shop", "select sum(cents) from prices");
    let update = mistake("update prices set cents = 0");
    // The rows are saved on the host that is lost.
    m.cli(&["change", "undo", &update, "--dry-run"]);

    b.cut_power();
    until("the host is unreachable", || b.show(m)["status"] == "unreachable");
    if m.nodes("shop")[1]["role"] != "primary" {
        run_when_unlocked(m, &["node", "promote", "shop", "shop-2", "--allow-data-loss", "--yes"]);
    }
    run_when_unlocked(m, &["change", "undo", &update, "--yes"]);
    assert_eq!(sum(), "20100");

    wait_until_restorable(m, "shop", jiff::Timestamp::now().as_microsecond());
    let deletion = mistake("delete from prices where id > 50");
    m.cli(&["change", "undo", &deletion, "--yes"]);
    assert_eq!(sum(), "20100");
}
