//! Files of a group's offsets, in the CSV of `kafka-consumer-groups.sh --export` and `--from-file`:
//! `topic,partition,offset`, or with the group before them. An empty offset means that there is none.
//!
//! People edit such files in spreadsheets. So quotes, a heading, empty lines, and `;` or tabs are taken, too.

use std::collections::BTreeMap;

use crate::moves::copy_progress::PartitionName;
use crate::text::one_line;

/// `None` for a partition without a committed offset.
pub type Offsets = BTreeMap<PartitionName, Option<u64>>;

/// Without a heading or comments, which Kafka's tool refuses. Names of topics need no quotes.
pub fn to_csv(offsets: &Offsets) -> String {
    let line = |((topic, partition), offset): (&PartitionName, &Option<u64>)| {
        format!("{topic},{partition},{}\n", offset.map(|offset| offset.to_string()).unwrap_or_default())
    };
    offsets.iter().map(line).collect()
}

/// The offsets that a file has for a group.
///
/// # Errors
/// When a line is not understood, or none is for this group.
pub fn parse(text: &str, group: &str) -> Result<Offsets, String> {
    let text = text.replace("\r\n", "\n");
    let mut layout = None;
    let mut offsets = Offsets::new();
    let mut other_group = None;
    for (number, line) in (1..).zip(text.split(['\n', '\r'])) {
        let is_empty = line.chars().all(|c| c.is_whitespace() || ",;\"".contains(c));
        // Excel notes the separator in a first line.
        if is_empty || line.starts_with('#') || number == 1 && line.starts_with("sep=") {
            continue;
        }
        let wrong = |why: String| format!("line {number}: {why}");
        let layout: &Layout = match &layout {
            Some(layout) => layout,
            None => match &*layout.insert(Layout::of(line, &text, group).map_err(wrong)?) {
                Layout { has_heading: true, .. } => continue,
                layout => layout,
            },
        };
        let Line { group: named, partition, offset } = layout.read(line).map_err(wrong)?;
        if named.as_ref().is_some_and(|named| named != group) {
            other_group = other_group.or(named);
        } else if offsets.insert(partition.clone(), offset).is_some_and(|earlier| earlier != offset) {
            let (topic, index) = partition;
            return Err(wrong(format!("{}-{index} has another offset in an earlier line", one_line(&topic))));
        }
    }
    match other_group {
        _ if !offsets.is_empty() => Ok(offsets),
        Some(other) => Err(format!(
            "its lines are group,topic,partition,offset, and none is for group '{}': the first is for '{}'",
            one_line(group),
            one_line(&other)
        )),
        None => Err("it has no offsets: write lines such as orders,0,1500".to_owned()),
    }
}

struct Line {
    group: Option<String>,
    partition: PartitionName,
    offset: Option<u64>,
}

/// The separator and the columns, as the first line has them.
struct Layout {
    separator: char,
    has_heading: bool,
    columns: usize,
    group: Option<usize>,
    topic: usize,
    partition: usize,
    offset: usize,
}

impl Layout {
    fn of(line: &str, text: &str, group: &str) -> Result<Self, String> {
        let separators = [',', ';', '\t'];
        let separator = separators.into_iter().find(|it| fields(line, *it).len() >= 3).unwrap_or(',');
        let fields = fields(line, separator);
        let find = |name: &str| fields.iter().position(|field| field.eq_ignore_ascii_case(name));
        if let [Some(topic), Some(partition), Some(offset)] = ["topic", "partition", "offset"].map(find) {
            let group = find("group");
            let columns = fields.len();
            return Ok(Self { separator, has_heading: true, columns, group, topic, partition, offset });
        }
        let names_group = || text.split(['\n', '\r']).any(|line| self::fields(line, separator)[0] == group);
        let columns = match fields.iter().rposition(|field| !field.is_empty()) {
            Some(last @ 3..) => last + 1,
            // `orders,0,3,` ends in an empty column, but `billing,orders,0,` and `billing,2026,0,` in an empty offset.
            _ if fields.len() > 3 && fields[1].parse::<u32>().is_ok() && !names_group() => 3,
            _ => fields.len().min(4),
        };
        if !matches!(columns, 3 | 4) {
            return Err(format!("`{}` is not of the form topic,partition,offset", excerpt(line)));
        }
        let group = (columns == 4).then_some(0);
        let [topic, partition, offset] = [columns - 3, columns - 2, columns - 1];
        Ok(Self { separator, has_heading: false, columns, group, topic, partition, offset })
    }

    fn read(&self, line: &str) -> Result<Line, String> {
        let fields = fields(line, self.separator);
        if fields.get(self.columns..).is_none_or(|extra| extra.iter().any(|field| !field.is_empty())) {
            let (found, columns) = (fields.len(), self.columns);
            return Err(format!("`{}` has {found} fields, and the first line has {columns}", excerpt(line)));
        }
        let wrong = |at: usize, what: &str| {
            let form = match self.group {
                Some(_) if !self.has_heading => "; four fields are group,topic,partition,offset",
                _ => "",
            };
            format!("field {}, `{}`, is not a valid {what}{form}", at + 1, excerpt(&fields[at]))
        };
        if fields[self.topic].is_empty() {
            return Err(wrong(self.topic, "topic"));
        }
        let partition =
            fields[self.partition].parse().map_err(|_| wrong(self.partition, "partition number"))?;
        let offset = match fields[self.offset].as_str() {
            "" | "-" => None,
            text => Some(
                text.parse()
                    .map_err(|_| wrong(self.offset, "offset: write digits only, or nothing for none"))?,
            ),
        };
        let group = self.group.map(|at| fields[at].clone());
        Ok(Line { group, partition: (fields[self.topic].clone(), partition), offset })
    }
}

/// Splits a line at the separators that are not within quotes, where `""` is one quote.
fn fields(line: &str, separator: char) -> Vec<String> {
    let mut fields = Vec::new();
    let mut field = String::new();
    let mut is_quoted = false;
    let mut chars = line.chars().peekable();
    while let Some(c) = chars.next() {
        match c {
            '"' if is_quoted && chars.next_if_eq(&'"').is_some() => field.push('"'),
            '"' => is_quoted = !is_quoted,
            c if c == separator && !is_quoted => fields.push(std::mem::take(&mut field)),
            c => field.push(c),
        }
    }
    fields.push(field);
    fields.iter().map(|field| field.trim().to_owned()).collect()
}

/// The file may be any file, with lines of any length.
fn excerpt(text: &str) -> String {
    vltava_model::text::excerpt(text, 80)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn offsets() -> Offsets {
        [(("orders".to_owned(), 0), Some(1500)), (("orders".to_owned(), 1), None)].into()
    }

    #[test]
    fn the_form_is_that_of_kafka() {
        assert_eq!(to_csv(&offsets()), "orders,0,1500\norders,1,\n");
    }

    #[test]
    fn files_are_read_as_tools_and_spreadsheets_write_them() {
        for text in [
            "orders,0,1500\norders,1,\n",
            "\"orders\",0,1500\r\n\r\n,,\r\n\"orders\",\"1\",\"\"",
            "# before the reset\rorders, 0, 1500 \rorders, 1, -\rorders,0,1500",
            "sep=;\nTopic;Partition;Offset\norders;0;1500\norders;1;\n",
            "orders,0,1500,\norders,1,,\n",
            "orders,1,,,\norders,0,1500\n",
            "\"a,\"\"b\",orders,1,,\n\"a,\"\"b\",orders,0,1500,\n",
            "orders\t0\t1500\norders\t1\t\n",
            "offset,note,partition,topic\n1500,x,0,orders\n,,1,orders\n",
            "\"a,\"\"b\",orders,0,1500\nother,orders,0,7\n\"a,\"\"b\",orders,1,\n",
        ] {
            assert_eq!(parse(text, "a,\"b"), Ok(offsets()), "{text}");
        }
    }

    #[test]
    fn what_could_be_misread_is_refused_with_its_line() {
        for (text, why) in [
            ("", "it has no offsets"),
            ("topic,partition,offset\n", "it has no offsets"),
            ("Offsets\norders,0,1", "line 1: `Offsets` is not of the form"),
            ("orders,0,1\r\norders,1,1,500", "line 2: `orders,1,1,500` has 4 fields"),
            ("orders,0,1\norders,1", "line 2: `orders,1` has 2 fields"),
            ("orders,0,1,500", "none is for group 'g': the first is for 'orders'"),
            ("orders;0;1.500", "line 1: field 3, `1.500`, is not a valid offset"),
            ("orders,0,1.23457E+11", "is not a valid offset"),
            ("orders,0,-1", "`-1`, is not a valid offset"),
            ("orders,,1", "is not a valid partition number"),
            (",0,1", "is not a valid topic"),
            ("g,orders,,", "four fields are group,topic,partition,offset"),
            ("orders,0,1\n\norders,0,2", "line 3: orders-0 has another offset"),
        ] {
            let error = parse(text, "g").unwrap_err();
            assert!(error.contains(why), "{text}: {error}");
        }
    }

    #[test]
    fn a_numeric_topic_name_is_not_taken_for_a_partition() {
        for text in ["g,2026,0,", "other,2026,0,\ng,2026,0,"] {
            assert_eq!(parse(text, "g"), Ok([(("2026".to_owned(), 0), None)].into()), "{text}");
        }
    }
}
