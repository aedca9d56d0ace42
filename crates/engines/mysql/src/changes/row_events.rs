//! Counts the rows of row events. An event has no such number, so each value is stepped over, by
//! the column types in the table map event that precedes it.

use mainstay_model::change::EffectKind;

/// MariaDB writes the first version of row events, and MySQL the second.
pub(super) const ROW_EVENTS: [u8; 6] = [23, 24, 25, 30, 31, 32];
const FIRST_OF_VERSION_2: u8 = 30;
const TABLE_ID_BYTES: usize = 6;
const FLAGS_BYTES: usize = 2;

/// The unread part of an event.
struct Cursor<'a>(&'a [u8]);

impl<'a> Cursor<'a> {
    fn take(&mut self, length: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.0.split_at_checked(length)?;
        self.0 = rest;
        Some(taken)
    }

    /// Reads a little-endian number.
    fn number(&mut self, length: usize) -> Option<usize> {
        Some(self.take(length)?.iter().rfold(0, |high, byte| (high << 8) | usize::from(*byte)))
    }

    /// Reads a number whose first byte says how long it is.
    fn packed(&mut self) -> Option<usize> {
        match self.number(1)? {
            252 => self.number(2),
            253 => self.number(3),
            254 => self.number(8),
            small => Some(small),
        }
    }

    /// Reads a name, which has its length before it and a NUL after it.
    fn name(&mut self) -> Option<String> {
        let length = self.number(1)?;
        let name = String::from_utf8_lossy(self.take(length)?).into_owned();
        self.take(1).map(|_| name)
    }

    /// Steps over one image of a row: a bit for each column that is NULL, and the other values.
    fn skip_image(&mut self, columns: &[Width]) -> Option<()> {
        let nulls = self.take(columns.len().div_ceil(8))?;
        for (_, width) in columns.iter().enumerate().filter(|(index, _)| !is_set(nulls, *index)) {
            let length = match *width {
                Width::Fixed(length) => length,
                Width::Prefixed(bytes) => self.number(bytes)?,
            };
            self.take(length)?;
        }
        Some(())
    }
}

fn is_set(bitmap: &[u8], index: usize) -> bool {
    bitmap.get(index / 8).is_some_and(|byte| (byte >> (index % 8)) & 1 == 1)
}

/// The size of a column's values.
#[derive(Clone, Copy)]
enum Width {
    Fixed(usize),
    /// The value follows its length, which has this many bytes.
    Prefixed(usize),
}

/// Returns the width of a column of this type, and consumes its metadata. The temporal types from
/// before MySQL 5.6 are unknown here, as MariaDB does not log the size of their fractions.
fn read_width(kind: u8, metadata: &mut Cursor<'_>) -> Option<Width> {
    const ENUM: usize = 247;
    const SET: usize = 248;
    let string = |max_bytes: usize| Width::Prefixed(if max_bytes > 255 { 2 } else { 1 });
    // Nine digits take four bytes.
    let digits = |count: usize| count / 9 * 4 + (count % 9).div_ceil(2);
    Some(match kind {
        // TINYINT and YEAR, SMALLINT, MEDIUMINT and DATE, INT, and BIGINT.
        1 | 13 => Width::Fixed(1),
        2 => Width::Fixed(2),
        9 | 10 | 14 => Width::Fixed(3),
        3 => Width::Fixed(4),
        8 => Width::Fixed(8),
        // FLOAT and DOUBLE.
        4 | 5 => Width::Fixed(metadata.number(1)?),
        // BIT has the number of further bits, and that of whole bytes.
        16 => Width::Fixed(metadata.number(1)?.div_ceil(8) + metadata.number(1)?),
        // TIMESTAMP, DATETIME and TIME have the digits of their fraction.
        17 => Width::Fixed(4 + metadata.number(1)?.div_ceil(2)),
        18 => Width::Fixed(5 + metadata.number(1)?.div_ceil(2)),
        19 => Width::Fixed(3 + metadata.number(1)?.div_ceil(2)),
        // DECIMAL.
        246 => {
            let precision = metadata.number(1)?;
            let scale = metadata.number(1)?;
            Width::Fixed(digits(precision.checked_sub(scale)?) + digits(scale))
        }
        // VARCHAR, also compressed.
        15 | 141 => string(metadata.number(2)?),
        // A compressed BLOB, VECTOR, JSON, BLOB and GEOMETRY.
        140 | 242 | 245 | 252 | 255 => Width::Prefixed(metadata.number(1)?),
        // The hidden column of a multi-valued index has the type of its elements, and is JSON.
        20 => {
            let further_bytes = match metadata.number(1)? {
                15 => 3,
                246 => 2,
                17..=19 => 1,
                _ => 0,
            };
            metadata.take(further_bytes).map(|_| Width::Prefixed(4))?
        }
        // CHAR has the two high bits of its size, inverted, in the byte of the real type.
        254 => match (metadata.number(1)?, metadata.number(1)?) {
            (ENUM | SET, length) => Width::Fixed(length),
            (real_type, length) => string(((!real_type & 0x30) << 4) + length),
        },
        _ => return None,
    })
}

/// The content of a table map event.
pub(super) struct TableMap {
    pub database: String,
    pub table: String,
    /// `None` if a column has an unknown type.
    columns: Option<Vec<Width>>,
}

/// Returns the ID with which a table map event or a row event begins.
pub(super) fn table_id(body: &[u8]) -> Option<usize> {
    Cursor(body).number(TABLE_ID_BYTES)
}

/// Returns what a row event of this type does.
pub(super) fn effect_kind(event: u8) -> EffectKind {
    match event {
        23 | 30 => EffectKind::Inserted,
        24 | 31 => EffectKind::Updated,
        _ => EffectKind::Deleted,
    }
}

impl TableMap {
    /// Here and below, `body` is without its checksum.
    pub fn parse(body: &[u8]) -> Option<TableMap> {
        let mut cursor = Cursor(body.get(TABLE_ID_BYTES + FLAGS_BYTES..)?);
        let database = cursor.name()?;
        let table = cursor.name()?;
        let count = cursor.packed()?;
        let kinds = cursor.take(count)?;
        let length = cursor.packed()?;
        let mut metadata = Cursor(cursor.take(length)?);
        let columns: Option<_> =
            kinds.iter().map(|kind| read_width(*kind, &mut metadata)).collect();
        Some(TableMap { database, table, columns: columns.filter(|_| metadata.0.is_empty()) })
    }

    /// Returns `None` unless the last row ends exactly where the event does.
    pub fn count_rows(&self, event: u8, body: &[u8]) -> Option<u64> {
        let mut cursor = Cursor(body.get(TABLE_ID_BYTES + FLAGS_BYTES..)?);
        if event >= FIRST_OF_VERSION_2 {
            // The length of the extra data includes its own two bytes.
            let length = cursor.number(2)?;
            cursor.take(length.checked_sub(2)?)?;
        }
        let count = cursor.packed()?;
        let columns = self.columns.as_ref()?.get(..count)?;
        // A bitmap says which columns an image has. An update has two images of each row.
        let mut images = vec![];
        for _ in 0..if effect_kind(event) == EffectKind::Updated { 2 } else { 1 } {
            let bitmap = cursor.take(count.div_ceil(8))?;
            let present = (0..count).filter(|index| is_set(bitmap, *index));
            images.push(Vec::from_iter(present.map(|index| columns[index])));
        }
        // Rows without any column take no bytes.
        images.iter().find(|image| !image.is_empty())?;
        let mut rows = 0;
        while !cursor.0.is_empty() {
            images.iter().try_for_each(|image| cursor.skip_image(image))?;
            rows += 1;
        }
        Some(rows)
    }
}

/// Builds the bodies of events for tests. The table has an `INT` and a `VARCHAR(300)`.
#[cfg(test)]
pub(super) mod written {
    pub fn table_map(table: &str) -> Vec<u8> {
        let names = [&[3][..], b"app\0", &[table.len() as u8], table.as_bytes(), &[0]].concat();
        [&[7, 0, 0, 0, 0, 0, 0, 0][..], &names, &[2, 3, 15, 2, 44, 1, 2]].concat()
    }

    /// The body of an insert or a deletion in the first version. Every second text is NULL.
    pub fn rows(count: usize) -> Vec<u8> {
        let rows = [&[0, 1, 0, 0, 0, 2, 0, b'a', b'b'][..], &[2, 1, 0, 0, 0]];
        let rows = Vec::from_iter(rows.into_iter().cycle().take(count)).concat();
        [&[7, 0, 0, 0, 0, 0, 0, 0, 2, 3][..], &rows].concat()
    }
}

#[cfg(test)]
mod tests {
    use super::{written::*, *};
    use rand::{RngExt, SeedableRng, rngs::StdRng};

    #[test]
    fn rows_are_counted_only_if_they_fill_the_event() {
        let map = TableMap::parse(&table_map("orders")).unwrap();
        assert_eq!((map.database.as_str(), map.table.as_str()), ("app", "orders"));
        let body = rows(5);
        assert_eq!(map.count_rows(23, &body), Some(5));
        assert_eq!(map.count_rows(23, &body[..body.len() - 1]), None);
        let mut update = rows(4);
        update.insert(9, 3);
        assert_eq!(map.count_rows(24, &update), Some(2));
        update.splice(8..8, [3, 0, 9]);
        assert_eq!(map.count_rows(31, &update), Some(2));
    }

    #[test]
    fn damaged_events_never_panic() {
        let mut random = StdRng::seed_from_u64(mainstay_testkit::next_seed());
        for _ in 0..50_000 {
            let mut bodies = [table_map("t"), rows(3)];
            for _ in 0..random.random_range(1..4) {
                let body = &mut bodies[random.random_range(0..2)];
                let index = random.random_range(0..body.len());
                body[index] = random.random();
            }
            let event = ROW_EVENTS[random.random_range(0..ROW_EVENTS.len())];
            let rows =
                TableMap::parse(&bodies[0]).and_then(|map| map.count_rows(event, &bodies[1]));
            assert!(rows.is_none_or(|rows| rows < bodies[1].len() as u64));
        }
    }
}
