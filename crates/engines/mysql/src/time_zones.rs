//! Loads the named time zones from the host's zoneinfo into the server's tables.
//!
//! The ID of a zone is a checksum of its rules. So a zone that exists is not written again, and a
//! name switches to new rules in one statement, after all of them were written.

use crate::connect::{Session, literal};
use jiff::{Timestamp, tz::TimeZone};
use mainstay_drivers::Result;
use mainstay_model::Error;
use std::collections::{BTreeMap, BTreeSet};

const ACTION: &str = "loading the time zones";
/// Transitions are loaded from just before the first time that the servers convert.
const FIRST_SECOND: i64 = -2 * 86_400;
/// Transitions are loaded up to 2038, where the servers' own tools end.
const END_SECOND: i64 = i32::MAX as i64;
const ROWS_PER_STATEMENT: usize = 5000;

/// The offsets of one time zone over time, in the form of the server's tables.
#[derive(Debug, Default, PartialEq)]
struct Rules {
    /// The transition types: seconds east of UTC, whether it is daylight saving time, and the
    /// abbreviation.
    types: Vec<(i32, bool, String)>,
    /// The transitions: the Unix time from which a type applies, and the index of that type.
    transitions: Vec<(i64, usize)>,
}

impl Rules {
    fn read(zone: &TimeZone) -> Rules {
        let begin = Timestamp::constant(FIRST_SECOND, 0);
        let first = zone.to_offset_info(begin);
        let mut rules = Rules::default();
        rules.add(
            FIRST_SECOND,
            (first.offset().seconds(), first.dst().is_dst(), first.abbreviation().into()),
        );
        for transition in zone
            .following(begin)
            .take_while(|transition| transition.timestamp().as_second() < END_SECOND)
        {
            rules.add(
                transition.timestamp().as_second(),
                (
                    transition.offset().seconds(),
                    transition.dst().is_dst(),
                    transition.abbreviation().into(),
                ),
            );
        }
        rules
    }

    /// Appends a transition to the type `kind` at the Unix time `second`, and adds that type if it
    /// is new.
    fn add(&mut self, second: i64, kind: (i32, bool, String)) {
        let number = self.types.iter().position(|known| *known == kind).unwrap_or(self.types.len());
        if number == self.types.len() {
            self.types.push(kind);
        }
        self.transitions.push((second, number));
    }

    fn checksum(&self) -> u32 {
        let transitions = self
            .transitions
            .iter()
            .flat_map(|(second, kind)| [*second, *kind as i64, self.types[*kind].0.into()]);
        crc32c::crc32c(&transitions.flat_map(i64::to_le_bytes).collect::<Vec<u8>>())
    }
}

/// The time zones of this host. They include UTC even if the host has no zoneinfo.
#[derive(Default)]
struct Zones {
    /// The ID of each zone by name. Zones with the same rules share an ID.
    ids: BTreeMap<String, u32>,
    /// The rules by ID.
    rules: BTreeMap<u32, Rules>,
}

impl Zones {
    fn read() -> Zones {
        let is_zone =
            |name: &String| name.starts_with(|c: char| c.is_ascii_uppercase()) && name != "UTC";
        let names = jiff::tz::db().available().map(|name| name.to_string()).filter(is_zone);
        let mut zones = Zones::default();
        zones.add("UTC".into(), &TimeZone::UTC);
        for (zone, name) in names.filter_map(|name| Some((TimeZone::get(&name).ok()?, name))) {
            zones.add(name, &zone);
        }
        zones
    }

    fn add(&mut self, name: String, zone: &TimeZone) {
        let rules = Rules::read(zone);
        // The IDs stay far from the small ones that the servers' own tools assign.
        let mut id = (rules.checksum() >> 2) + (1 << 20);
        // If other rules have the same checksum, the next free ID is taken.
        while self.rules.get(&id).is_some_and(|other| *other != rules) {
            id += 1;
        }
        self.rules.insert(id, rules);
        self.ids.insert(name, id);
    }

    /// Returns the statements that update a server whose zone IDs by name are `known`. The names
    /// are written last.
    fn statements(mut self, known: &BTreeMap<String, String>) -> Vec<String> {
        self.ids.retain(|name, id| known.get(name) != Some(&id.to_string()));
        let mut zones = vec![];
        let mut types = vec![];
        let mut transitions = vec![];
        for id in self.ids.values().collect::<BTreeSet<_>>() {
            let rules = &self.rules[id];
            // `N` says that the zone does not use leap seconds.
            zones.push(format!("({id},'N')"));
            let to_row =
                |(index, (offset, is_dst, abbreviation)): (usize, &(i32, bool, String))| {
                    format!("({id},{index},{offset},{is_dst},{})", literal(abbreviation))
                };
            types.extend(rules.types.iter().enumerate().map(to_row));
            transitions.extend(
                rules.transitions.iter().map(|(second, kind)| format!("({id},{second},{kind})")),
            );
        }
        let names = self.ids.iter().map(|(name, id)| format!("({},{id})", literal(name))).collect();
        let tables = [
            ("time_zone", zones),
            ("time_zone_transition_type", types),
            ("time_zone_transition", transitions),
            ("time_zone_name", names),
        ];
        let replace_statements = |(table, rows): &(&str, Vec<String>)| -> Vec<String> {
            rows.chunks(ROWS_PER_STATEMENT)
                .map(|rows| format!("REPLACE INTO mysql.{table} VALUES {}", rows.join(",")))
                .collect()
        };
        tables.iter().flat_map(replace_statements).collect()
    }
}

/// Writes the zones that are missing or have changed. The session must have binary logging off.
pub(super) async fn load(session: &mut Session) -> Result<()> {
    let known = session.rows(ACTION, "SELECT Name, Time_zone_id FROM mysql.time_zone_name").await?;
    let known = known.into_iter().filter_map(super::config::first_two_values).collect();
    let statements = tokio::task::spawn_blocking(move || Zones::read().statements(&known))
        .await
        .map_err(Error::internal)?;
    session.run_all(ACTION, &statements).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_zones_with_other_rules_are_written() {
        let zones = |rule: &str| {
            let mut zones = Zones::default();
            zones.add("UTC".into(), &TimeZone::UTC);
            zones.add("Here".into(), &TimeZone::posix(rule).unwrap());
            zones
        };
        let known = zones("CET-1CEST,M3.5.0,M10.5.0/3")
            .ids
            .into_iter()
            .map(|(name, id)| (name, id.to_string()))
            .collect();
        assert_eq!(zones("CET-1CEST,M3.5.0,M10.5.0/3").statements(&known), [""; 0]);
        let changed = zones("CET-1").statements(&known);
        assert!(changed[3].contains("time_zone_name VALUES ('Here',"), "{changed:?}");
        assert!(!changed[3].contains("UTC"), "{changed:?}");
    }
}
