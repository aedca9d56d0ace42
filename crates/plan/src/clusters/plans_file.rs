//! Parses the operator's file of size plans. It is TOML, with a table for each plan in the order in
//! which they are shown.

use super::sizes::{WHOLE_MACHINE_PLAN, fixed_size_plan};
use mainstay_model::{
    Name, amount,
    error::{closest_name, sanitize},
    size_plan::SizePlan,
};
use std::ops::{Range, RangeInclusive};
use toml_edit::{Document, Item, Table};

/// The file's name in the data directory.
pub const NAME: &str = "plans.toml";

const FIELDS: [&str; 4] = ["cpus", "memory", "disk", "price_per_month"];
/// Engines do not start with less.
const MIN_BYTES: u64 = 256 << 20;
const CPUS: RangeInclusive<i64> = 1..=1024;
const PRICE: RangeInclusive<f64> = 0.0..=1e6;

/// What is wrong, and where in the text.
struct ParseError {
    span: Option<Range<usize>>,
    message: String,
}

impl ParseError {
    fn at(item: &Item, why: impl Into<String>) -> ParseError {
        ParseError { span: item.span(), message: why.into() }
    }

    fn with_line(self, text: &str) -> String {
        let Some(span) = self.span else { return self.message };
        let before = text.bytes().take(span.start);
        format!("line {}: {}", before.filter(|b| *b == b'\n').count() + 1, self.message)
    }
}

/// The plans, or the first mistake with its line.
pub fn read(text: &str) -> Result<Vec<SizePlan>, String> {
    parse_plans(text).map_err(|error| error.with_line(text))
}

fn parse_plans(text: &str) -> Result<Vec<SizePlan>, ParseError> {
    let file = Document::parse(text)
        .map_err(|e| ParseError { span: e.span(), message: e.message().into() })?;
    file.iter().map(|(name, item)| parse_plan(name, item)).collect()
}

fn parse_plan(name: &str, item: &Item) -> Result<SizePlan, ParseError> {
    let Some(table) = item.as_table() else {
        let why = format!(
            "\"{}\" belongs to no plan; a plan begins with its name in brackets, such as [small]",
            sanitize(name)
        );
        return Err(ParseError::at(item, why));
    };
    Name::parse(name).map_err(|e| ParseError::at(item, e.message))?;
    if name == WHOLE_MACHINE_PLAN {
        return Err(ParseError::at(
            item,
            format!("{WHOLE_MACHINE_PLAN} is always there; choose another name"),
        ));
    }
    if let Some((field, value)) = table.iter().find(|(field, _)| !FIELDS.contains(field)) {
        let suggestion = closest_name(field, FIELDS.into_iter())
            .map(|near| format!("; did you mean {near}?"))
            .unwrap_or_default();
        return Err(ParseError::at(
            value,
            format!("a plan has no \"{}\"{suggestion}", sanitize(field)),
        ));
    }
    let memory = parse_size(table, "memory")?;
    let disk = parse_size(table, "disk")?;
    Ok(fixed_size_plan(name, parse_cpus(table)?, memory, disk, parse_price(table)?))
}

fn required_field<'a>(table: &'a Table, field: &str) -> Result<&'a Item, ParseError> {
    table
        .get(field)
        .ok_or_else(|| ParseError { span: table.span(), message: format!("{field} is missing") })
}

fn parse_cpus(table: &Table) -> Result<u64, ParseError> {
    let value = required_field(table, "cpus")?;
    let number = value.as_integer().filter(|n| CPUS.contains(n));
    let why = || {
        ParseError::at(
            value,
            format!("cpus must be a whole number from {} to {}", CPUS.start(), CPUS.end()),
        )
    };
    number.map(i64::unsigned_abs).ok_or_else(why)
}

fn parse_size(table: &Table, field: &str) -> Result<u64, ParseError> {
    let value = required_field(table, field)?;
    let bytes = value.as_str().and_then(amount::parse_size).filter(|bytes| *bytes >= MIN_BYTES);
    bytes.ok_or_else(|| {
        let least = amount::format_size(MIN_BYTES);
        ParseError::at(value, format!("{field} must be a size in quotes with its unit, such as \"4GB\", and at least {least}"))
    })
}

fn parse_price(table: &Table) -> Result<Option<f64>, ParseError> {
    let Some(value) = table.get("price_per_month") else { return Ok(None) };
    let number = value.as_float().or_else(|| value.as_integer().map(|n| n as f64));
    match number.filter(|n| PRICE.contains(n)) {
        Some(price) => Ok(Some(price)),
        None => Err(ParseError::at(
            value,
            format!("price_per_month must be a number from {} to {}", PRICE.start(), PRICE.end()),
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plans_are_read_in_their_order() {
        let text = "# Prices in euros\n[tiny]\ncpus = 1\nmemory = \"512MB\"\ndisk = \"5 GiB\"\nprice_per_month = 2.5\n\n\
                    [big-one]\ndisk = \"1TB\"\nmemory = \"64G\"\ncpus = 16\n";
        let found: Vec<_> = read(text)
            .unwrap()
            .into_iter()
            .map(|p| (p.title, p.cpus, p.memory_bytes, p.storage_bytes, p.price_per_month))
            .collect();
        let expected = [
            ("Tiny".to_string(), 1, 512 << 20, 5 << 30, Some(2.5)),
            ("Big-one".to_string(), 16, 64 << 30, 1 << 40, None),
        ];
        assert_eq!(found, expected);
        assert!(read("").unwrap().is_empty());
        assert_eq!(
            read("[a1]\ncpus=1\nmemory='1GB'\ndisk='1GB'\nprice_per_month=0").unwrap()[0]
                .price_per_month,
            Some(0.0)
        );
    }

    /// Each text follows a good plan of four lines.
    #[test]
    fn the_first_mistake_is_told_with_its_line() {
        for (text, line, why) in [
            ("[large]\ncpus = 4\nmemory = 8GB\n", 7, ""),
            ("[large\n", 5, ""),
            ("[small]\n", 5, "duplicate key"),
            ("[large]\nmemory = \"8GB\"\ndisk = \"80GB\"\n", 5, "cpus is missing"),
            ("[large]\ncpus = 4\ndisk = \"80GB\"\n", 5, "memory is missing"),
            ("[large]\ncpus = 4\nmemory = \"8GB\"\n", 5, "disk is missing"),
            (
                "[large]\ncpus = 0\nmemory = \"8GB\"\ndisk = \"80GB\"\n",
                6,
                "a whole number from 1 to 1024",
            ),
            ("[large]\ncpus = 1.5\nmemory = \"8GB\"\ndisk = \"80GB\"\n", 6, "a whole number"),
            (
                "[large]\ncpus = 4\nmemory = 8\ndisk = \"80GB\"\n",
                7,
                "memory must be a size in quotes",
            ),
            ("[large]\ncpus = 4\nmemory = \"8\"\ndisk = \"80GB\"\n", 7, "at least 256MB"),
            ("[large]\ncpus = 4\nmemory = \"8GB\"\ndisk = \"much\"\n", 8, "disk must be a size"),
            ("[large]\nram = \"8GB\"\n", 6, "a plan has no \"ram\""),
            ("[large]\ncpu = 4\n", 6, "did you mean cpus?"),
            (
                "[large]\ncpus = 4\nmemory = \"8GB\"\ndisk = \"80GB\"\nprice_per_month = -1\n",
                9,
                "a number from 0 to 1000000",
            ),
            (
                "[large]\ncpus = 4\nmemory = \"8GB\"\ndisk = \"80GB\"\nprice_per_month = nan\n",
                9,
                "price_per_month",
            ),
            (
                "[large]\ncpus = 4\nmemory = \"8GB\"\ndisk = \"80GB\"\nprice_per_month = \"5\"\n",
                9,
                "price_per_month",
            ),
            ("[Large]\n", 5, "not a valid name"),
            ("[this-machine]\n", 5, "choose another name"),
            ("[large.disks]\n", 5, ""),
            ("[[large]]\n", 5, "belongs to no plan"),
        ] {
            let good = "[small]\ncpus = 1\nmemory = \"2GB\"\ndisk = \"20GB\"\n";
            let said = read(&format!("{good}{text}")).unwrap_err();
            assert!(said.starts_with(&format!("line {line}: ")), "{text}: {said}");
            assert!(said.contains(why), "{text}: {said}");
        }
        assert!(read("cpus = 1\n").unwrap_err().starts_with("line 1: \"cpus\" belongs to no plan"));
    }
}
