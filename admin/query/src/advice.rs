//! Adds a remedy to SQLite's errors about names.

use std::sync::Arc;

use vltava_model::configs::nearest;

use crate::columns::{OWN_COLUMNS, Topic};
use crate::sample::SAMPLE_RECORDS;
use crate::text;

pub fn check_name(name: &str, names: &[String], known: &[Arc<Topic>], sql: &str) -> Result<(), String> {
    if known.iter().any(|topic| topic.sample.topic == name) {
        return Err(format!("the name of this topic needs quotes: \"{name}\""));
    }
    let mut alike = names.iter().filter(|other| other.eq_ignore_ascii_case(name) && *other != name);
    if !names.iter().any(|other| other == name) {
        let near =
            alike.next().map(String::as_str).or_else(|| nearest(name, names.iter().map(String::as_str)));
        let advice = near.map_or_else(
            || "`vltava topics list` shows those that you may see".to_owned(),
            |near| format!("did you mean {near}?"),
        );
        return Err(format!("there is no topic {name}: {advice}"));
    }
    match alike.find(|other| text::has_name(sql, other)) {
        Some(other) => Err(format!(
            "SQL can't tell the topics {name} and {other} apart: a statement names only one of them"
        )),
        None => Ok(()),
    }
}

pub fn explain(why: String, topics: &[Arc<Topic>]) -> String {
    if why.starts_with("near \"-\"") {
        return format!("{why}; a name with a dash needs quotes, as in \"my-topic\"");
    }
    if let Some((name, topic)) = why.strip_prefix("ambiguous column name: ").zip(topics.first()) {
        return format!(
            "{why}; write the table's name or alias before it, as in {}.{name}",
            topic.sample.topic
        );
    }
    let Some(missing) = why.strip_prefix("no such column: ") else { return why };
    let (name, is_quoted) = missing
        .strip_prefix('"')
        .and_then(|rest| rest.split_once('"'))
        .map_or((missing, false), |(name, _)| (name, true));
    if let Some(advice) = topics.iter().find_map(|topic| about_encoding(topic)) {
        return format!("there is no column {name}: {advice}");
    }
    if name
        .split_once('.')
        .is_some_and(|(first, _)| topics.iter().any(|it| it.sample.names.iter().any(|name| name == first)))
    {
        return format!("there is no column {name}: for a nested field, write value->>'{name}'");
    }
    let column = if is_quoted { name } else { name.rsplit('.').next().unwrap_or(name) };
    let columns = OWN_COLUMNS
        .into_iter()
        .chain(topics.iter().flat_map(|topic| topic.sample.fields()).map(String::as_str));
    let advice = match nearest(column, columns).filter(|near| *near != column) {
        Some(near) => format!("did you mean {near}?"),
        None if is_quoted => format!("string literals use single quotes, as in '{name}'"),
        None => format!(
            "for a field that the newest {SAMPLE_RECORDS} records lack, write value->>'{column}', and for a nested field, value->>'$.a.b'"
        ),
    };
    match topics.iter().find_map(|topic| about_missing_fields(topic)) {
        Some(cause) => format!("there is no column {name}: {cause}; otherwise, {advice}"),
        None => format!("there is no column {name}: {advice}"),
    }
}

fn about_missing_fields(Topic { sample, .. }: &Topic) -> Option<String> {
    let topic = &sample.topic;
    if sample.rows.is_empty() {
        return Some(format!(
            "{topic} has no readable records to take fields from (read_committed stops at an open transaction)"
        ));
    }
    sample.decoding_failure().map(|reason| {
        format!("values of {topic} are not decoded ({reason}), so check --schema-registry and --value-format")
    })
}

pub fn about_encoding(topic: &Topic) -> Option<String> {
    topic.sample.has_encoded_values().then(|| {
        format!(
            "the values of {} are binary: decode them with --schema-registry or --value-format",
            topic.sample.topic
        )
    })
}
