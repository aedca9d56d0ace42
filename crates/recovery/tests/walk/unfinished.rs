//! Mainstay's own backup was made in the middle of an operation.

use crate::site::FakeSite;
use mainstay_testkit::machine_loss::{Attempt, Change, Installation, Target};

#[test]
fn a_cluster_that_had_no_address_yet_comes_back() {
    let mut site = FakeSite::new("ledger");
    let shop = &Target { project: "default", name: "shop".into() };
    site.save_kit();
    site.change(shop, &Change::Create { has_pitr: false }).unwrap();
    site.write(shop, 1);
    site.change(shop, &Change::BackUp).unwrap();
    site.back_itself_up_as_creating(shop);
    site.destroy_machine();

    let report = site.recover(&Attempt::default());
    assert!(report.is_success, "{report:?}");
    site.start();
    site.write(shop, 2);
    assert_eq!(site.content(shop).rows, [1, 2]);
}
