//! `mainstay cluster browse`

use crate::{
    args::inspect::Browse,
    exit::Outcome,
    output::{Show, bytes, clean, escaped, note, nullable, or_dash, verbatim_grid},
    session::Session,
};
use mainstay_api_types::{DataItem, DataItems, DataRows, routes};
use mainstay_model::browse::truncate_chars;

pub(crate) async fn run(session: &Session, args: Browse) -> Outcome<()> {
    let filter = (!args.filter.is_empty()).then(|| args.filter.join(" and "));
    let query = [
        ("name", args.name.clone()),
        ("database", args.database),
        ("pattern", args.pattern),
        ("filter", filter),
        ("sort", args.sort),
        ("cursor", args.cursor),
    ];
    let next_cursor = match args.name {
        Some(_) => {
            let page =
                session.get(routes::browse_rows(&args.cluster).with_optional_query(&query)).await?;
            session.show(&page).map(|()| page.next_cursor)?
        }
        None => {
            let page =
                session.get(routes::browse_data(&args.cluster).with_optional_query(&query)).await?;
            session.show(&page).map(|()| page.next_cursor)?
        }
    };
    if let Some(cursor) = next_cursor {
        note(format!("there is more; for the next page, add --cursor {cursor}"));
    }
    Ok(())
}

impl Show for DataItems {
    fn to_text(&self) -> String {
        if self.items.is_empty() {
            let others = Vec::from_iter(
                self.databases.iter().filter(|name| **name != self.database).cloned(),
            )
            .join(", ");
            let others = if others.is_empty() {
                others
            } else {
                format!("; with --database, search {others}")
            };
            note(clean(&format!("nothing found in database {}{others}", self.database)));
            return String::new();
        }
        let cells = |item: &DataItem| {
            let rows = or_dash(item.rows, |rows| rows.to_string());
            let ttl = or_dash(item.ttl_seconds, |seconds| format!("{seconds} s"));
            vec![item.name.clone(), item.kind.clone(), rows, or_dash(item.size_bytes, bytes), ttl]
        };
        verbatim_grid(&["name", "type", "rows", "size", "ttl"], self.items.iter().map(cells))
    }
}

impl Show for DataRows {
    fn to_text(&self) -> String {
        // A single value, such as that of a key, is printed without a table and is not shortened.
        if let ([_], [row]) = (&self.columns[..], &self.rows[..]) {
            return clean(&nullable(row[0].as_deref()).replace('\t', "    "));
        }
        let header: Vec<String> = self.columns.iter().map(|name| escaped(name)).collect();
        let cells = |row: &Vec<Option<String>>| {
            row.iter()
                .map(|value| escaped(&truncate_chars(&nullable(value.as_deref()), 60)))
                .collect()
        };
        verbatim_grid(
            &header.iter().map(String::as_str).collect::<Vec<_>>(),
            self.rows.iter().map(cells),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tabs_and_line_ends_are_told_from_spaces() {
        let rows = ["a b", "a\tb", "a\r\nb"].map(|text| vec![Some(text.to_string())]).to_vec();
        let page = DataRows { columns: vec!["note".into()], rows, ..DataRows::default() };
        assert_eq!(page.to_text(), "NOTE\na b\na\\tb\na\\r\\nb");
    }
}
