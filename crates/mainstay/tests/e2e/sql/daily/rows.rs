//! Sorting and filtering rows. The engine's own client says what is right.

use super::{Shop, assert_refused, for_sql_engines};
use crate::support::decode_output;

for_sql_engines!(rows_are_sorted_and_filtered);

fn rows_are_sorted_and_filtered(engine: &'static str) {
    let Some(shop) = Shop::create(engine, &[]) else { return };
    let values = Vec::from_iter(
        (1..=130).map(|n| format!("({n}, {}, 'Note {n}', '2026-01-{:02}')", n % 3 * 5, n % 28 + 1)),
    )
    .join(", ");
    shop.sql(&format!("create table orders (n int primary key, total int, note text, due date); insert into orders values {values}"));
    shop.sql("update orders set note = case n when 1 then null when 2 then 'NULL' else 'it''s 5%' end where n < 4");
    shop.sql("create view keyless as select * from orders");
    filters_agree_with_the_engine(&shop);
    ties_do_not_disturb_pages(&shop);
    values_are_found_as_they_are_shown(&shop);
    mistakes_are_refused(&shop);
    let shown = |filter: &str| {
        decode_output(
            shop.m
                .command(&["cluster", "browse", "shop", "orders", "--filter", filter])
                .output()
                .unwrap(),
        )
        .out
    };
    assert!(shown("n = 1").contains(" NULL "));
    assert!(shown("n = 2").contains(" 'NULL' "));
    shop.sql("create view endless as select a.n + b.n + c.n + d.n + e.n as n from orders a, orders b, orders c, orders d, orders e");
    assert_refused(
        &shop.m,
        &["cluster", "browse", "shop", "endless", "--filter", "n < 0"],
        "took too long",
    );
}

/// Returns the first column of all pages.
fn browse(shop: &Shop, args: &[&str]) -> Vec<String> {
    let mut found = vec![];
    let mut cursor = "0".to_string();
    loop {
        let page = shop
            .m
            .cli(&[&["cluster", "browse", "shop", "--cursor", cursor.as_str()][..], args].concat());
        found.extend(
            page["rows"].as_array().unwrap().iter().map(|row| row[0].as_str().unwrap().to_string()),
        );
        let Some(next) = page["next_cursor"].as_str() else { return found };
        cursor = next.to_string();
    }
}

fn filters_agree_with_the_engine(shop: &Shop) {
    for filter in [
        "total >= 5 and N != 7",
        "note is null",
        "note is not null",
        "note = 'NULL'",
        "note = 'it''s 5%'",
        "due < '2026-01-03'",
    ] {
        let expected = shop.sql(&format!("select n from orders where {filter} order by n"));
        assert_eq!(browse(shop, &["orders", "--filter", filter]).join("\n"), expected, "{filter}");
    }
    assert_eq!(browse(shop, &["orders", "--filter", "note contains %"]), ["3"]);
    assert_eq!(
        browse(shop, &["orders", "--filter", "note contains 'NOTE 13'", "--filter", "n>13"]),
        ["130"]
    );
    assert!(browse(shop, &["orders", "--filter", r"note = '\'' or 1 = 1 -- '"]).is_empty());
}

fn ties_do_not_disturb_pages(shop: &Shop) {
    let expected = shop.sql("select n from orders order by total desc, n desc");
    assert_eq!(browse(shop, &["orders", "--sort", "total desc"]).join("\n"), expected);
    let mut numbers: Vec<u32> =
        browse(shop, &["keyless", "--sort", "total"]).iter().map(|n| n.parse().unwrap()).collect();
    assert!(numbers.is_sorted_by_key(|n| n % 3));
    numbers.sort_unstable();
    assert_eq!(numbers, Vec::from_iter(1..=130));
}

fn values_are_found_as_they_are_shown(shop: &Shop) {
    let own = if shop.is_postgres() {
        r#""a ""b" float4, raw bytea, doc jsonb"#
    } else {
        r#"`a "b` float, raw blob, doc json"#
    };
    shop.sql(&format!("create table kinds (n bigint, paid boolean, {own})"));
    shop.sql("insert into kinds values (9007199254740993, true, 1.1, 'a', '[1]'), (9007199254740992, false, 2.2, 'b', '[2]')");
    let page = shop.m.cli(&["cluster", "browse", "shop", "kinds", "--sort", r#""a ""b""#]);
    for (at, column) in page["columns"].as_array().unwrap().iter().enumerate() {
        for operator in ["=", "contains"] {
            let filter = format!(
                "`{}` {operator} '{}'",
                column.as_str().unwrap(),
                page["rows"][0][at].as_str().unwrap()
            );
            assert_eq!(
                browse(shop, &["kinds", "--filter", &filter]),
                ["9007199254740993"],
                "{filter}"
            );
        }
    }
}

fn mistakes_are_refused(shop: &Shop) {
    for (flag, text, why) in [
        ("--sort", "totl", "did you mean total?"),
        ("--filter", "total = many", "many"),
        ("--filter", "total = ''", "the filter on column total needs a value"),
        ("--filter", "due > soon", "soon"),
        ("--filter", "n = 1 or n = 2", "is not a condition"),
    ] {
        assert_refused(&shop.m, &["cluster", "browse", "shop", "orders", flag, text], why);
    }
}
