//! Computes the hash slot of a key or a command.

use crate::connect::Session;
use mainstay_drivers::Result;
use mainstay_model::{Error, shard::SLOT_COUNT};
use redis::{Value, cmd};
use std::sync::LazyLock;

/// Returns the slot of a key: the CRC-16/XMODEM of the key, or of its hash tag. That is the text
/// between the first `{` and the next `}`, if it is not empty.
pub(crate) fn of_key(key: &[u8]) -> u16 {
    let after_brace = key.iter().position(|byte| *byte == b'{').map(|open| &key[open + 1..]);
    let tag = after_brace
        .and_then(|rest| Some(&rest[..rest.iter().position(|byte| *byte == b'}')?]))
        .filter(|tag| !tag.is_empty());
    let step = |crc: u16, _| if crc & 0x8000 == 0 { crc << 1 } else { (crc << 1) ^ 0x1021 };
    tag.unwrap_or(key).iter().fold(0, |crc, byte| (0..8).fold(crc ^ (u16::from(*byte) << 8), step))
        % SLOT_COUNT
}

/// Returns a hash tag of this slot, with its braces. All have the same length.
pub(crate) fn tag(slot: u16) -> String {
    static NUMBERS: LazyLock<Vec<Option<u32>>> = LazyLock::new(|| {
        let mut numbers = vec![None; usize::from(SLOT_COUNT)];
        let mut missing = numbers.len();
        let mut number = 0;
        while missing > 0 {
            let slot = usize::from(of_key(format!("{number:06}").as_bytes()));
            missing -= usize::from(numbers[slot].replace(number).is_none());
            number += 1;
        }
        numbers
    });
    format!("{{{:06}}}", NUMBERS[usize::from(slot)].unwrap_or_default())
}

/// Returns the slot of a command's keys, or `None` if it has no key.
pub(crate) async fn of_command(session: &mut Session, words: &[String]) -> Result<Option<u16>> {
    let get_keys = cmd("COMMAND").arg("GETKEYS").arg(words).to_owned();
    let Some(Value::Array(keys)) =
        session.query_each("finding the keys of a command", vec![get_keys], &["ERR"]).await?.pop()
    else {
        return Ok(None);
    };
    let slots: Vec<u16> = keys
        .iter()
        .filter_map(|key| if let Value::BulkString(key) = key { Some(of_key(key)) } else { None })
        .collect();
    match slots.iter().all(|slot| *slot == slots[0]) {
        true => Ok(slots.first().copied()),
        false => Err(Error::invalid(
            "query",
            "its keys are in different slots; use one assertion for each key",
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::{SLOT_COUNT, of_key, tag};

    #[test]
    fn every_slot_has_a_tag() {
        for slot in 0..SLOT_COUNT {
            assert_eq!(
                (of_key(format!("a{}:{{b}}", tag(slot)).as_bytes()), tag(slot).len()),
                (slot, 8)
            );
        }
    }

    /// The numbers are those of the cluster specification and of `CLUSTER KEYSLOT`.
    #[test]
    fn keys_have_the_slots_that_the_server_gives_them() {
        assert_eq!(
            [
                of_key(b"123456789"),
                of_key(b"foo"),
                of_key(b"somekey"),
                of_key(b"foo{hash_tag}"),
                of_key(b"")
            ],
            [0x31c3, 12182, 11058, 2515, 0]
        );
        assert_eq!(
            [of_key(b"foo{{bar}}zap"), of_key(b"foo{bar}{zap}")],
            [of_key(b"{bar"), of_key(b"bar")]
        );
        assert_ne!(of_key(b"foo{}{bar}"), of_key(b"bar"));
    }
}
