//! MySQL with a table that no backup can have.

use super::Shop;

#[test]
fn a_promotion_succeeds_without_its_backup() {
    let Some(shop) = Shop::create("mysql", &["--replicas", "1"]) else { return };
    shop.sql("create table legacy (n int) engine = MyISAM");
    let output = shop.m.try_cli(&["node", "promote", "shop", "shop-2", "--yes"]);
    assert!(output.code == 0, "{output:?}");
    assert!(output.err.contains("the promotion has succeeded"), "{output:?}");
    assert!(output.err.contains("app.legacy"), "{output:?}");
}
