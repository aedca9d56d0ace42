//! A trial recovery that was started, and that production never took over from.

use crate::site::FakeSite;
use mainstay_testkit::{
    machine_loss::{Attempt, Change, Installation, Target},
    now,
};

#[test]
fn the_user_chooses_between_a_trial_and_the_data_that_it_left_out() {
    for has_pitr in [false, true] {
        let mut site = FakeSite::new("ledger");
        let shop = &Target { project: "default", name: "shop".into() };
        let save = |site: &mut FakeSite, row| {
            site.write(shop, row);
            site.change(shop, &Change::BackUp).unwrap();
            site.wait();
            site.wait();
            now()
        };
        site.save_kit();
        site.change(shop, &Change::Create { has_pitr }).unwrap();
        let early = save(&mut site, 1);
        let before_trial = save(&mut site, 2);
        site.destroy_machine();
        assert!(site.recover(&Attempt { until: Some(early), ..Attempt::default() }).is_success);
        site.start();
        save(&mut site, 3);
        site.destroy_machine();

        for report in [site.rehearse(&Attempt::default()), site.recover(&Attempt::default())] {
            assert!(report.failed["shop"].contains("two histories compete"), "{report:?}");
        }
        let production = Attempt { until: Some(before_trial), ..Attempt::default() };
        let trial = Attempt { allow_data_loss: vec!["shop".into()], ..Attempt::default() };
        for (choice, rows) in [(production, [1, 2]), (trial, [1, 3])] {
            site.destroy_machine();
            let report = site.recover(&choice);
            assert!(report.is_success, "{report:?}");
            assert_eq!(site.rows_on_disk(shop), rows, "{choice:?}");
        }
    }
}
