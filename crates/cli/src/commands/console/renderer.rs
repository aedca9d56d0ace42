//! Renders console output as text: rows as a table, and replies as `redis-cli` shows them. Control
//! characters in values never reach the terminal.

use crate::output::{self, clean_keeping_tabs, escaped, nullable};
use mainstay_api_types::{ConsoleColumn, ConsoleError, ConsoleOutput, ConsoleValue};
use unicode_width::UnicodeWidthStr;

/// A value widens its column up to this width.
const MAX_COLUMN_WIDTH: usize = 60;

/// Keeps the layout of the current table, because its rows arrive in parts.
#[derive(Default)]
pub struct ConsoleRenderer {
    columns: Vec<ConsoleColumn>,
    /// The width of each column. It is empty until the header is printed.
    widths: Vec<usize>,
}

impl ConsoleRenderer {
    /// Returns the text with its line break, or an empty string if there is nothing to show.
    pub fn render(&mut self, event: &ConsoleOutput) -> String {
        match event {
            ConsoleOutput::Columns { columns } => {
                self.columns = columns.clone();
                self.widths = vec![];
                String::new()
            }
            ConsoleOutput::Rows { rows } => self.render_rows(rows),
            ConsoleOutput::Reply { value } => format!("{}\n", format_reply(value, "")),
            ConsoleOutput::Text { text } => format!("{}\n", clean_keeping_tabs(text)),
            ConsoleOutput::Data { bytes } => clean_keeping_tabs(&String::from_utf8_lossy(bytes)),
            ConsoleOutput::Notice { text } => format!("{}\n", output::clean(text)),
            ConsoleOutput::Error(e) => {
                *self = ConsoleRenderer::default();
                format_error(e)
            }
            ConsoleOutput::Done(done) => {
                // A table without rows still gets its header.
                let lacks_header = !self.columns.is_empty() && self.widths.is_empty();
                let header = if lacks_header { self.render_rows(&[]) } else { String::new() };
                let count =
                    done.rows.map(|n| format!("({n} {})", if n == 1 { "row" } else { "rows" }));
                // A table ends with its number of rows, any other statement with its tag.
                let footer = count
                    .filter(|_| !self.columns.is_empty())
                    .or(done.tag.clone())
                    .unwrap_or_default();
                *self = ConsoleRenderer::default();
                let lines = [Some(footer), done.cut.clone()]
                    .into_iter()
                    .flatten()
                    .filter(|line| !line.is_empty());
                header
                    + &lines.map(|line| format!("{}\n", output::clean(&line))).collect::<String>()
            }
            ConsoleOutput::Opened(_) | ConsoleOutput::Prompt(_) | ConsoleOutput::Ended(_) => {
                String::new()
            }
        }
    }

    /// Renders rows. The first rows set the widths of the columns, and follow the header.
    fn render_rows(&mut self, rows: &[Vec<Option<String>>]) -> String {
        let shown: Vec<Vec<String>> = rows
            .iter()
            .map(|row| row.iter().map(|value| escaped(&nullable(value.as_deref()))).collect())
            .collect();
        let mut out = String::new();
        if self.widths.is_empty() {
            let names: Vec<String> =
                self.columns.iter().map(|column| escaped(&column.name)).collect();
            let widest = |index: usize| {
                shown
                    .iter()
                    .filter_map(|row| row.get(index))
                    .map(|value| value.width().min(MAX_COLUMN_WIDTH))
                    .max()
                    .unwrap_or(0)
            };
            self.widths = names
                .iter()
                .enumerate()
                .map(|(index, name)| name.width().max(widest(index)))
                .collect();
            out = format!("{}\n{}\n", self.render_line(&names, false), header_rule(&self.widths));
        }
        shown.iter().fold(out, |out, row| format!("{out}{}\n", self.render_line(row, true)))
    }

    /// Pads the cells to their columns. Numbers are aligned right, except in the header.
    fn render_line(&self, cells: &[String], is_data: bool) -> String {
        let pad = |(index, text): (usize, &String)| {
            let padding = " "
                .repeat(self.widths.get(index).copied().unwrap_or(0).saturating_sub(text.width()));
            let aligns_right =
                is_data && self.columns.get(index).is_some_and(|column| column.numeric);
            if aligns_right { format!(" {padding}{text} ") } else { format!(" {text}{padding} ") }
        };
        cells.iter().enumerate().map(pad).collect::<Vec<_>>().join("|").trim_end().to_string()
    }
}

fn header_rule(widths: &[usize]) -> String {
    widths.iter().map(|width| "-".repeat(width + 2)).collect::<Vec<_>>().join("+")
}

/// Formats an error with its code, a `^` below its position in the statement, and its hints.
fn format_error(e: &ConsoleError) -> String {
    let code = e
        .code
        .as_deref()
        .filter(|code| !e.message.starts_with(code))
        .map(|code| format!(" ({code})"))
        .unwrap_or_default();
    let mut out = format!("error: {}{code}\n", e.message);
    if let Some(place) = &e.place {
        let head = format!("line {}: ", place.line);
        let before: String =
            place.text.chars().take(place.column.saturating_sub(1) as usize).collect();
        let padding = " ".repeat(head.width() + escaped(&before).width());
        out.push_str(&format!("{head}{}\n{padding}^\n", escaped(&place.text)));
    }
    out.extend(e.detail.iter().map(|detail| format!("detail: {detail}\n")));
    out.extend(e.hint.iter().map(|hint| format!("hint: {hint}\n")));
    output::clean(&out)
}

/// Formats a reply as `redis-cli` does. `indent` precedes every line but the first.
fn format_reply(value: &ConsoleValue, indent: &str) -> String {
    match value {
        ConsoleValue::Nil => "(nil)".into(),
        ConsoleValue::Status(text) => output::clean(text),
        ConsoleValue::Integer(n) => format!("(integer) {n}"),
        ConsoleValue::Text(text) => format!("\"{}\"", escape_text(text)),
        ConsoleValue::Bytes(text) => format!("\"{}\"", output::clean(text)),
        ConsoleValue::Error(text) => format!("(error) {}", output::clean(text)),
        ConsoleValue::List(items) if items.is_empty() => "(empty array)".into(),
        ConsoleValue::List(items) => {
            let width = items.len().to_string().len();
            let line = |(index, item): (usize, &ConsoleValue)| {
                let number = format!("{:>width$}) ", index + 1);
                let inner = format!("{indent}{}", " ".repeat(number.len()));
                format!(
                    "{}{number}{}",
                    if index == 0 { "" } else { indent },
                    format_reply(item, &inner)
                )
            };
            items.iter().enumerate().map(line).collect::<Vec<_>>().join("\n")
        }
    }
}

fn escape_text(text: &str) -> String {
    let escape = |c: char| match c {
        '\\' | '"' => format!("\\{c}"),
        '\n' => "\\n".into(),
        '\r' => "\\r".into(),
        '\t' => "\\t".into(),
        c if c.is_control() => format!("\\x{:02x}", c as u32),
        c => c.into(),
    };
    output::clean(&text.chars().map(escape).collect::<String>())
}

#[cfg(test)]
mod tests {
    use super::*;
    use mainstay_api_types::{ConsoleDone, ErrorPosition};

    fn column(name: &str, numeric: bool) -> ConsoleColumn {
        ConsoleColumn { name: name.into(), r#type: None, numeric }
    }

    fn done(rows: Option<u64>, cut: Option<&str>) -> ConsoleOutput {
        ConsoleOutput::Done(ConsoleDone {
            tag: Some("SELECT".into()),
            rows,
            cut: cut.map(Into::into),
            seconds: 0.0,
        })
    }

    #[test]
    fn rows_stand_in_columns_also_when_they_come_in_parts() {
        let mut renderer = ConsoleRenderer::default();
        let row = |a: &str, b: Option<&str>| vec![Some(a.to_string()), b.map(String::from)];
        let mut text = renderer.render(&ConsoleOutput::Columns {
            columns: vec![column("id", true), column("näme", false)],
        });
        text += &renderer
            .render(&ConsoleOutput::Rows { rows: vec![row("7", Some("ada")), row("123", None)] });
        text += &renderer.render(&ConsoleOutput::Rows {
            rows: vec![row("8", Some("a longer one\nthan before"))],
        });
        text += &renderer.render(&done(Some(3), Some("cut off: x")));
        let expected = " id  | näme\n-----+------\n   7 | ada\n 123 | NULL\n   8 | a longer one\\nthan before\n(3 rows)\ncut off: x\n";
        assert_eq!(text, expected);
        renderer.render(&ConsoleOutput::Columns { columns: vec![column("a", false)] });
        assert_eq!(renderer.render(&done(Some(0), None)), " a\n---\n(0 rows)\n");
        assert_eq!(renderer.render(&done(None, None)), "SELECT\n");
    }

    #[test]
    fn a_missing_value_is_told_from_a_text() {
        let mut renderer = ConsoleRenderer::default();
        renderer.render(&ConsoleOutput::Columns { columns: vec![column("a", false)] });
        let rows = [None, Some("NULL"), Some("'NULL'")]
            .map(|value| vec![value.map(String::from)])
            .to_vec();
        assert_eq!(
            renderer.render(&ConsoleOutput::Rows { rows }),
            " a\n----------\n NULL\n 'NULL'\n ''NULL''\n"
        );
    }

    #[test]
    fn replies_look_as_people_know_them() {
        use ConsoleValue::*;
        let list = List(vec![
            Text("a\n\"".into()),
            List(vec![Integer(1), Nil]),
            Status("OK".into()),
            List(vec![]),
            Error("E".into()),
        ]);
        let expected = "1) \"a\\n\\\"\"\n2) 1) (integer) 1\n   2) (nil)\n3) OK\n4) (empty array)\n5) (error) E";
        assert_eq!(format_reply(&list, ""), expected);
        let ten = List((0..10).map(Integer).collect());
        assert!(
            format_reply(&ten, "").starts_with(" 1) (integer) 0\n 2) "),
            "{}",
            format_reply(&ten, "")
        );
    }

    #[test]
    fn an_error_points_at_its_place() {
        let place = Some(ErrorPosition { line: 2, column: 3, text: "  FORM x".into() });
        let e = ConsoleError {
            message: "syntax error".into(),
            code: Some("42601".into()),
            hint: Some("try".into()),
            place,
            ..ConsoleError::default()
        };
        assert_eq!(
            ConsoleRenderer::default().render(&ConsoleOutput::Error(e)),
            "error: syntax error (42601)\nline 2:   FORM x\n          ^\nhint: try\n"
        );
    }

    #[test]
    fn nothing_steers_the_terminal() {
        let hostile = "\x1b]52;c;aGk=\x07\u{9b}2J\u{202e}x";
        let mut renderer = ConsoleRenderer::default();
        renderer.render(&ConsoleOutput::Columns { columns: vec![column(hostile, false)] });
        for event in [
            ConsoleOutput::Rows { rows: vec![vec![Some(hostile.into())]] },
            ConsoleOutput::Reply {
                value: ConsoleValue::List(vec![
                    ConsoleValue::Text(hostile.into()),
                    ConsoleValue::Status(hostile.into()),
                ]),
            },
            ConsoleOutput::Text { text: hostile.into() },
            ConsoleOutput::notice(hostile),
            ConsoleOutput::refused(hostile),
        ] {
            let text = renderer.render(&event);
            assert!(!text.chars().any(|c| c != '\n' && c.is_control()), "{text:?}");
            assert!(!text.contains('\u{202e}'), "{text:?}");
        }
        assert_eq!(
            renderer.render(&ConsoleOutput::Text { text: "1\t\x1bada".into() }),
            "1\t\u{fffd}ada\n"
        );
    }
}
