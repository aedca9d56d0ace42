//! Tests the tracker with records that a real server seldom or never writes.

use super::{
    super::wal::synthetic::{record, with_header},
    *,
};
use rand::{RngExt, SeedableRng, rngs::StdRng};

const TABLE: u32 = 20_000;

fn named(catalog: Catalog, oid: u32, name: &str) -> Row {
    let mut row = Row(vec![0; catalog.row_bytes(17)]);
    row.put(0, &oid.to_ne_bytes());
    row.put(4, name.as_bytes());
    row
}

/// Knows the table `public.orders` of the database `shop`.
fn tracker() -> Tracker {
    let mut shared = Database::default();
    let shop = named(Catalog::Database, 5, "shop");
    shared.rows_mut(Catalog::Database).insert(Place(1262, 0, 1), shop);
    let mut database = Database::new();
    let public = named(Catalog::Namespace, 0, "public");
    database.rows_mut(Catalog::Namespace).insert(Place(2615, 0, 1), public);
    let mut orders = named(Catalog::Class, TABLE, "orders");
    orders.put(88, &TABLE.to_ne_bytes());
    orders.put(114, b"pr");
    database.rows_mut(Catalog::Class).insert(Place(1259, 0, 1), orders);
    Tracker { databases: [(SHARED, shared), (5, database)].into(), ..Tracker::new(17) }
}

fn read(tracker: &mut Tracker, bytes: &[u8]) -> Option<Change> {
    tracker.read(&Record::parse(bytes, 8, 16).unwrap()).unwrap()
}

fn insert(xid: u32, file: u32) -> Vec<u8> {
    record(xid, (10, 0), Some((file, &[])), &[1, 0, 0])
}

fn commit(tracker: &mut Tracker, xid: u32, micros: i64) -> Option<Change> {
    read(tracker, &record(xid, (1, 0), None, &micros.to_ne_bytes()))
}

#[test]
fn an_upsert_that_takes_back_its_row_has_inserted_none() {
    let mut tracker = tracker();
    read(&mut tracker, &insert(7, TABLE));
    read(&mut tracker, &record(7, (10, 0x10), Some((TABLE, &[])), &[0, 0, 0, 0, 1, 0, 0, 8]));
    read(&mut tracker, &record(7, (10, 0x40), Some((TABLE, &[])), &[0; 14]));
    let change = commit(&mut tracker, 7, 0).unwrap();
    assert_eq!(change.describe(Some("shop")), "updated 1 row of orders");
}

#[test]
fn an_unknown_file_makes_the_change_incomplete_and_the_copies_stale() {
    let mut tracker = tracker();
    read(&mut tracker, &insert(7, TABLE + 1));
    assert!(commit(&mut tracker, 7, 0).unwrap().is_incomplete);
    assert!(tracker.databases[&5].is_stale);
}

#[test]
fn transactions_that_a_crash_has_ended_are_forgotten_across_the_wraparound() {
    let mut tracker = tracker();
    read(&mut tracker, &insert(u32::MAX, TABLE));
    read(&mut tracker, &insert(4, TABLE));
    let running = [0, 0, 0, 9, 4, 0].map(u32::to_ne_bytes).concat();
    read(&mut tracker, &record(0, (8, 0x10), None, &running));
    assert_eq!(Vec::from_iter(tracker.counts.0.keys()), [&(4, 5, TABLE)]);
}

#[test]
fn no_two_changes_have_the_same_time() {
    let mut tracker = tracker();
    let times = [5_000_000, 5_000_000, 4_999_990, 5_000_010, 1_000_000].map(|micros| {
        read(&mut tracker, &insert(7, TABLE));
        commit(&mut tracker, 7, micros).unwrap().at.micros() % 10_000_000
    });
    assert_eq!(times, [5_000_000, 5_000_001, 5_000_002, 5_000_010, 1_000_000]);
}

#[test]
fn random_records_cause_no_panic() {
    const KINDS: [(u8, u8); 14] = [
        (0, 0xb0),
        (1, 0),
        (1, 0x80),
        (1, 0xa0),
        (2, 0x20),
        (4, 0),
        (4, 0x10),
        (8, 0x10),
        (9, 0x50),
        (9, 0xd0),
        (10, 0),
        (10, 0x10),
        (10, 0x20),
        (10, 0x70),
    ];
    let mut changes = 0;
    for seed in 0..40 {
        let mut random = StdRng::seed_from_u64(seed);
        let mut tracker = tracker();
        for _ in 0..1000 {
            let mut noise = |most: usize| {
                let length = random.random_range(0..most);
                let byte = |_| [0, 0, 0, 1, 24, b'r', random.random()][random.random_range(0..7)];
                Vec::from_iter((0..length).map(byte))
            };
            let block = noise(300);
            let data = noise(40);
            let xid = random.random_range(3..6);
            let kind = KINDS[random.random_range(0..KINDS.len())];
            let file = [1259, 1249, 2611, 2615, TABLE][random.random_range(0..5)];
            let mut body = record(xid, kind, Some((file, &block)), &data).split_off(24);
            if random.random_bool(0.3) {
                // The block's data becomes its image, with any compression.
                let length = (block.len() as u16).to_ne_bytes();
                let flags = [0, 4, 8, 16][random.random_range(0..4)];
                body.splice(1..4, [0x10, 0, 0, length[0], length[1], 0, 0, flags]);
            }
            if random.random_bool(0.2) {
                body[random.random_range(0..25)] = random.random();
            }
            let bytes = with_header(xid, kind, &body);
            let change = Record::parse(&bytes, 8, 16).and_then(|record| tracker.read(&record).ok());
            changes += change.flatten().iter().count();
        }
        serde_json::from_slice::<Tracker>(&serde_json::to_vec(&tracker).unwrap()).unwrap();
    }
    assert!(changes > 100, "{changes}");
}
