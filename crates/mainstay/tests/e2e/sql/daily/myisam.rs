//! MySQL with a table that no backup can have.

use super::Shop;

#[test]
fn a_promotion_succeeds_without_its_backup() {
    let Some(shop) = Shop::create("mysql", &["--replicas", "1"]) else { return };
    shop.sql("create table legacy (n int) engine = MyISAM");
    let said = shop.m.say(&["node", "promote", "shop", "shop-2", "--yes"]);
    assert!(said.code == 0, "{said:?}");
    assert!(said.err.contains("the promotion has succeeded"), "{said:?}");
    assert!(said.err.contains("app.legacy"), "{said:?}");
}
