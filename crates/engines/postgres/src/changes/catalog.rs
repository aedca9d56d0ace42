//! A copy of one catalogue: the leading columns of its committed rows, by their places. An update or
//! a deletion in the WAL names only the place of its row.
//!
//! The offsets of columns follow from PostgreSQL's `src/include/catalog`.

use super::wal::{
    bytes::{Cursor, u16_at, u32_at},
    heap::{NewTuple, Place},
};
use crate::names::Name;
use base64::{Engine, prelude::BASE64_STANDARD};
use serde::{Deserialize, Deserializer, Serialize, Serializer, ser::Error as _};
use std::{collections::HashMap, io, sync::OnceLock};

/// Objects and files with lower numbers were made by `initdb`.
pub const FIRST_USER_OID: u32 = 16384;

/// No table has more rows. The limit keeps sums from overflowing.
const MAX_TUPLES: f32 = 2e12;

/// A row begins with an OID, which a name follows in all catalogues but `pg_inherits`.
pub const NAME: usize = 4;
const NAME_BYTES: usize = 64;
pub const INHPARENT: usize = 4;
pub const ATTTYPID: usize = 68;
pub const DATCONNLIMIT: usize = 80;
pub const RELNAMESPACE: usize = 68;
pub const RELFILENODE: usize = 88;
pub const RELTABLESPACE: usize = 92;
pub const RELTUPLES: usize = 100;
/// Version 18 has one more column before the following ones, so they are counted from the end.
const RELPERSISTENCE: usize = 18;
const RELKIND: usize = 17;
const RELNATTS: usize = 16;
const RELCHECKS: usize = 14;
const RELISPARTITION: usize = 5;
const RELREWRITE: usize = 4;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Catalog {
    Class,
    Namespace,
    Inherits,
    Attribute,
    Database,
}

impl Catalog {
    pub const LOCAL: [Catalog; 4] =
        [Catalog::Class, Catalog::Namespace, Catalog::Inherits, Catalog::Attribute];

    /// Its OID, which is also its filenode until it is rewritten.
    pub fn oid(self) -> u32 {
        match self {
            Catalog::Class => 1259,
            Catalog::Namespace => 2615,
            Catalog::Inherits => 2611,
            Catalog::Attribute => 1249,
            Catalog::Database => 1262,
        }
    }

    pub fn from_oid(oid: u32) -> Option<Catalog> {
        Catalog::LOCAL.into_iter().chain([Catalog::Database]).find(|catalog| catalog.oid() == oid)
    }

    /// The number of leading bytes that are kept of a row.
    pub fn row_bytes(self, major: u32) -> usize {
        match self {
            Catalog::Class if major >= 18 => 136,
            Catalog::Class => 132,
            Catalog::Namespace | Catalog::Database => NAME + NAME_BYTES,
            Catalog::Inherits => INHPARENT + 4,
            Catalog::Attribute => ATTTYPID + 4,
        }
    }
}

/// Whether a whole row of `pg_attribute` is neither of a catalogue nor of a system column.
pub fn is_user_column(columns: &[u8], major: u32) -> bool {
    let attnum = u16_at(columns, if major >= 16 { 74 } else { 78 });
    u32_at(columns, 0) >= Some(FIRST_USER_OID) && attnum.is_some_and(|n| n.cast_signed() > 0)
}

/// The last columns that are kept of `pg_class`.
#[derive(PartialEq)]
pub struct ClassFlags {
    pub persistence: u8,
    pub kind: u8,
    pub columns: u16,
    pub checks: u16,
    pub is_partition: bool,
    /// The OID of the relation whose new file this one fills, or 0.
    pub rewrite: u32,
}

/// The leading columns of a row, as the server stores them.
#[derive(Debug, Clone, PartialEq)]
pub struct Row(pub Vec<u8>);

impl Row {
    /// Completes a new tuple from the old one. The columns have fixed sizes, so what an update has
    /// left out at the end is in the same position too.
    pub fn from_tuple(new: &NewTuple, old: Option<&Row>, row_bytes: usize) -> Option<Row> {
        let Some(old) = old else {
            return new.bytes.get(..row_bytes).filter(|_| new.offset == 0).map(|b| Row(b.into()));
        };
        let mut row = old.clone();
        row.put(new.offset, &new.bytes);
        Some(row)
    }

    pub fn put(&mut self, offset: usize, bytes: &[u8]) {
        self.0.iter_mut().skip(offset).zip(bytes).for_each(|(old, new)| *old = *new);
    }

    pub fn number(&self, offset: usize) -> u32 {
        u32_at(&self.0, offset).unwrap_or(0)
    }

    /// The row's own OID, or in `pg_inherits` and `pg_attribute` that of its table.
    pub fn oid(&self) -> u32 {
        self.number(0)
    }

    pub fn raw_name(&self) -> &[u8] {
        let padded = self.0.get(NAME..NAME + NAME_BYTES).unwrap_or_default();
        padded.split(|byte| *byte == 0).next().unwrap_or_default()
    }

    pub fn name(&self) -> String {
        Name::new(self.raw_name()).to_string()
    }

    /// The filenode. It is 0 for a relation without a file, and for some catalogues.
    pub fn file(&self) -> u32 {
        self.number(RELFILENODE)
    }

    /// The number of rows at the last `VACUUM` or `ANALYZE`, if there was one.
    pub fn tuples(&self) -> Option<u64> {
        let tuples = f32::from_bits(self.number(RELTUPLES));
        (tuples >= 0.0).then_some(tuples.min(MAX_TUPLES) as u64)
    }

    fn before_end(&self, distance: usize) -> usize {
        self.0.len().saturating_sub(distance)
    }

    pub fn flags(&self) -> ClassFlags {
        let byte = |distance| self.0.get(self.before_end(distance)).copied().unwrap_or(0);
        let short = |distance| u16_at(&self.0, self.before_end(distance)).unwrap_or(0);
        ClassFlags {
            persistence: byte(RELPERSISTENCE),
            kind: byte(RELKIND),
            columns: short(RELNATTS),
            checks: short(RELCHECKS),
            is_partition: byte(RELISPARTITION) != 0,
            rewrite: self.number(self.before_end(RELREWRITE)),
        }
    }

    pub fn put_flags(&mut self, flags: &ClassFlags) {
        self.put(self.before_end(RELPERSISTENCE), &[flags.persistence]);
        self.put(self.before_end(RELKIND), &[flags.kind]);
        self.put(self.before_end(RELNATTS), &flags.columns.to_ne_bytes());
        self.put(self.before_end(RELCHECKS), &flags.checks.to_ne_bytes());
        self.put(self.before_end(RELISPARTITION), &[flags.is_partition.into()]);
        self.put(self.before_end(RELREWRITE), &flags.rewrite.to_ne_bytes());
    }

    /// Whether this row of `pg_class` is of a lasting table that `initdb` has not made.
    pub fn is_table(&self) -> bool {
        let flags = self.flags();
        matches!(flags.kind, b'r' | b'p')
            && flags.persistence != b't'
            && flags.rewrite == 0
            && self.oid() >= FIRST_USER_OID
    }
}

#[derive(Clone, Default)]
struct Index {
    rows: HashMap<Place, Row>,
    by_oid: HashMap<u32, Place>,
    by_file: HashMap<u32, Place>,
}

impl Index {
    fn insert(&mut self, place: Place, row: Row) {
        self.remove(place);
        self.by_oid.insert(row.oid(), place);
        if row.file() != 0 {
            self.by_file.insert(row.file(), place);
        }
        self.rows.insert(place, row);
    }

    fn remove(&mut self, place: Place) {
        let Some(row) = self.rows.remove(&place) else { return };
        for (places, key) in [(&mut self.by_oid, row.oid()), (&mut self.by_file, row.file())] {
            if places.get(&key) == Some(&place) {
                places.remove(&key);
            }
        }
    }

    fn pack(&self) -> io::Result<String> {
        // Neighbours are alike, so they compress better in order.
        let mut rows = Vec::from_iter(&self.rows);
        rows.sort_unstable_by_key(|(Place(file, page, number), _)| (*file, *page, *number));
        let mut bytes = vec![];
        for (Place(file, page, number), row) in rows {
            bytes.extend_from_slice(&file.to_ne_bytes());
            bytes.extend_from_slice(&page.to_ne_bytes());
            bytes.extend_from_slice(&number.to_ne_bytes());
            bytes.push(row.0.len() as u8);
            bytes.extend_from_slice(&row.0);
        }
        Ok(BASE64_STANDARD.encode(zstd::bulk::compress(&bytes, 1)?))
    }

    fn unpack(packed: &str) -> Option<Index> {
        let bytes = zstd::decode_all(&BASE64_STANDARD.decode(packed).ok()?[..]).ok()?;
        let mut input = Cursor(&bytes);
        let mut index = Index::default();
        while !input.0.is_empty() {
            let place = Place(input.u32()?, input.u32()?, input.u16()?);
            let length = input.u8()?;
            index.insert(place, Row(input.take(length.into())?.into()));
        }
        Some(index)
    }
}

/// The rows of a catalogue. They are unpacked when they are first needed, and are packed again only
/// if they have changed, so that a round costs little however many tables there are.
#[derive(Clone, Default)]
pub struct Rows {
    packed: Option<String>,
    index: OnceLock<Index>,
}

impl Rows {
    fn index(&self) -> &Index {
        self.index
            .get_or_init(|| self.packed.as_deref().and_then(Index::unpack).unwrap_or_default())
    }

    fn change(&mut self, change: impl FnOnce(&mut Index)) {
        self.index();
        self.packed = None;
        if let Some(index) = self.index.get_mut() {
            change(index);
        }
    }

    pub fn at(&self, place: Place) -> Option<&Row> {
        self.index().rows.get(&place)
    }

    pub fn by_oid(&self, oid: u32) -> Option<&Row> {
        self.at(*self.index().by_oid.get(&oid)?)
    }

    pub fn by_file(&self, file: u32) -> Option<&Row> {
        self.at(*self.index().by_file.get(&file)?)
    }

    pub fn all(&self) -> impl Iterator<Item = &Row> {
        self.index().rows.values()
    }

    pub fn insert(&mut self, place: Place, row: Row) {
        self.change(|index| index.insert(place, row));
    }

    pub fn remove(&mut self, place: Place) {
        self.change(|index| index.remove(place));
    }

    pub fn remove_file(&mut self, file: u32) {
        self.change(|index| {
            let places = Vec::from_iter(index.rows.keys().copied().filter(|p| p.file() == file));
            places.into_iter().for_each(|place| index.remove(place));
        });
    }
}

impl Serialize for Rows {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match &self.packed {
            Some(packed) => serializer.serialize_str(packed),
            None => serializer.serialize_str(&self.index().pack().map_err(S::Error::custom)?),
        }
    }
}

impl<'de> Deserialize<'de> for Rows {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Rows, D::Error> {
        Ok(Rows { packed: Some(String::deserialize(deserializer)?), index: OnceLock::new() })
    }
}
