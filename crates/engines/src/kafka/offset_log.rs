//! Replays the newest records of `__consumer_offsets`. Kafka reports only a group's current
//! offsets, but the offsets that a transaction commits have to match the messages in the backup.

use super::manifest::CommittedOffset;
use bytes::{Buf, Bytes};
use kafka_protocol::records::{Record, RecordBatchDecoder};
use mainstay_drivers::Result;
use mainstay_model::{Error, ErrorCode};
use std::{collections::BTreeMap, ops::Range};

fn unreadable(reason: impl std::fmt::Display) -> Error {
    let message = format!(
        "a record of __consumer_offsets is not readable ({reason}); this version of Kafka may need a \
         newer Mainstay"
    );
    Error::failed(ErrorCode::EngineRefused, message)
}

pub(super) fn decode(batches: Vec<(Range<i64>, Vec<u8>)>) -> Result<Vec<Record>> {
    let mut records = vec![];
    for (_, batch) in batches {
        let decoded = RecordBatchDecoder::decode(&mut Bytes::from(batch)).map_err(unreadable)?;
        records.extend(decoded.records);
    }
    Ok(records)
}

/// Applies the records of committed transactions, and non-transactional records before `floor`: a
/// later one may point past the end of the backup. `floor` is the end offset that this partition
/// had when the search for the backup's end began. As in Kafka, the order of the records decides,
/// and not that of the markers, which are the control records that end transactions.
pub(super) fn replay(
    records: &[Record],
    floor: i64,
    groups: &mut BTreeMap<String, Vec<CommittedOffset>>,
) -> Result<()> {
    // The key of a marker ends with its type: 0 for an abort, and 1 for a commit.
    const COMMIT: [u8; 2] = [0, 1];
    let mut open = BTreeMap::<i64, Vec<&Record>>::new();
    let mut valid = vec![];
    for record in records {
        if record.control {
            let ended = open.remove(&record.producer_id).unwrap_or_default();
            if record.key.as_ref().is_some_and(|key| key.ends_with(&COMMIT)) {
                valid.extend(ended);
            }
        } else if record.transactional {
            open.entry(record.producer_id).or_default().push(record);
        } else if record.offset < floor {
            valid.push(record);
        }
    }
    valid.sort_by_key(|record| record.offset);
    for record in valid {
        apply(record, groups).ok_or_else(|| unreadable("it has an unknown format"))?;
    }
    Ok(())
}

/// Applies one record to the groups' offsets. Its key names a group, a topic and a partition. Its
/// value has the new offset, and a record without a value deletes the offset. Returns `None` if the
/// record is not readable.
fn apply(record: &Record, groups: &mut BTreeMap<String, Vec<CommittedOffset>>) -> Option<()> {
    let mut key = record.key.as_deref()?;
    // The key types 0 and 1 are offsets. The other types are about the members of groups.
    if key.try_get_i16().ok()? > 1 {
        return Some(());
    }
    let offsets = groups.entry(read_string(&mut key)?).or_default();
    let topic = read_string(&mut key)?;
    let partition = key.try_get_i32().ok()?;
    offsets.retain(|committed| committed.topic != topic || committed.partition != partition);
    let Some(mut value) = record.value.as_deref() else { return Some(()) };
    let version = value.try_get_i16().ok().filter(|version| (0..=4).contains(version))?;
    let offset = value.try_get_i64().ok()?;
    if version >= 3 {
        let _leader_epoch = value.try_get_i32().ok()?;
    }
    let metadata =
        if version >= 4 { read_compact_string(&mut value)? } else { read_string(&mut value)? };
    offsets.push(CommittedOffset { topic, partition, offset, metadata: Some(metadata) });
    Some(())
}

fn read_string(bytes: &mut &[u8]) -> Option<String> {
    let length = bytes.try_get_u16().ok()?;
    split_text(bytes, length.into())
}

/// Reads a compact string, which starts with its length plus one as an unsigned varint.
fn read_compact_string(bytes: &mut &[u8]) -> Option<String> {
    let mut length = 0_usize;
    for shift in [0, 7, 14] {
        let byte = bytes.try_get_u8().ok()?;
        length |= usize::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return split_text(bytes, length.saturating_sub(1));
        }
    }
    None
}

fn split_text(bytes: &mut &[u8], length: usize) -> Option<String> {
    let (text, rest) = bytes.split_at_checked(length)?;
    *bytes = rest;
    Some(String::from_utf8_lossy(text).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use kafka_protocol::records::TimestampType;

    const KEY: &[u8] = b"\0\x01\0\x01g\0\x01t\0\0\0\x02";

    fn record(producer_id: i64, key: &[u8], value: Option<Vec<u8>>) -> Record {
        Record {
            transactional: producer_id >= 0,
            control: false,
            delete_horizon: false,
            partition_leader_epoch: 0,
            producer_id,
            producer_epoch: 0,
            timestamp_type: TimestampType::Creation,
            offset: 0,
            sequence: 0,
            timestamp: 0,
            key: Some(Bytes::copy_from_slice(key)),
            value: value.map(Bytes::from),
            headers: Default::default(),
        }
    }

    /// Returns an offset commit, which is not transactional if `producer` is negative.
    fn commit(producer: i64, offset: i64) -> Record {
        let value = [&[0_u8, 4][..], &offset.to_be_bytes(), &[0; 4], b"\x03hi", &[0; 9]].concat();
        record(producer, KEY, Some(value))
    }

    fn marker(producer: i64, commits: bool) -> Record {
        Record { control: true, ..record(producer, &[0, 0, 0, u8::from(commits)], None) }
    }

    /// Replays the records on a group that had the offset 1, and returns its offsets.
    fn offsets_after(floor: i64, mut records: Vec<Record>) -> Result<Vec<i64>> {
        for (offset, record) in (0..).zip(&mut records) {
            record.offset = offset;
        }
        let metadata = Some("hi".to_string());
        let known = CommittedOffset { topic: "t".into(), partition: 2, offset: 1, metadata };
        let mut groups = BTreeMap::from([("g".to_string(), vec![known])]);
        replay(&records, floor, &mut groups)?;
        assert!(groups["g"].iter().all(|committed| committed.metadata.as_deref() == Some("hi")));
        Ok(groups["g"].iter().map(|committed| committed.offset).collect())
    }

    #[test]
    fn a_group_has_the_offset_of_its_last_committed_transaction() {
        let back_to_back =
            vec![commit(7, 2), marker(7, true), commit(7, 3), marker(7, false), commit(7, 4)];
        assert_eq!(offsets_after(0, back_to_back), Ok(vec![2]));
        let overlapping = vec![commit(7, 2), commit(8, 3), marker(8, true), marker(7, true)];
        assert_eq!(offsets_after(0, overlapping), Ok(vec![3]));
        assert_eq!(offsets_after(9, vec![commit(7, 2), marker(8, true)]), Ok(vec![1]));
    }

    #[test]
    fn records_without_a_transaction_count_up_to_the_floor() {
        let records = vec![commit(7, 2), commit(-1, 3), marker(7, true), commit(-1, 4)];
        assert_eq!(offsets_after(3, records), Ok(vec![3]));
        assert_eq!(offsets_after(1, vec![record(-1, KEY, None)]), Ok(vec![]));
        assert_eq!(offsets_after(1, vec![record(-1, b"\0\x02\0\x01g", None)]), Ok(vec![1]));
    }

    #[test]
    fn values_of_version_3_are_read_and_cut_off_ones_are_refused() {
        let value = [&[0_u8, 3][..], &5_i64.to_be_bytes(), &[0; 4], b"\0\x02hi"].concat();
        for length in 0..value.len() {
            assert!(
                offsets_after(1, vec![record(-1, KEY, Some(value[..length].to_vec()))]).is_err()
            );
        }
        assert_eq!(offsets_after(1, vec![record(-1, KEY, Some(value))]), Ok(vec![5]));
    }
}
