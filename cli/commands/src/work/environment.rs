//! The variables that tell a program of its record.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use vltava_proto::v1::Job;

pub const PREFIX: &str = "VLTAVA_RECORD_";

/// Linux starts no program with a variable of 128 KiB, and a record must not stop the worker.
const BYTES_MAX: usize = 100_000;
/// What a variable takes beside its name and value.
const OVERHEAD_BYTES: usize = 32;

/// By their names without [`PREFIX`]. Of several headers with one name the last counts.
pub fn of(job: &Job) -> BTreeMap<String, OsString> {
    let mut variables = BTreeMap::new();
    let Some(record) = &job.record else { return variables };
    let mut bytes = 0;
    let headers =
        record.headers.iter().map(|it| (header_name(&it.key), it.value.as_deref().unwrap_or_default()));
    for (name, value) in record.key.as_deref().map(|key| ("KEY".to_owned(), key)).into_iter().chain(headers) {
        // A variable can't have that byte.
        let (name, value) = match value.contains(&0) {
            true => (format!("{name}_BASE64"), STANDARD.encode(value).into_bytes()),
            false => (name, value.to_vec()),
        };
        let size = name.len() + value.len() + OVERHEAD_BYTES;
        if bytes + size <= BYTES_MAX {
            bytes += size;
            variables.insert(name, OsString::from_vec(value));
        } else {
            variables.insert("IS_INCOMPLETE".to_owned(), "true".into());
        }
    }
    let facts = [
        ("TOPIC", job.topic.clone()),
        ("PARTITION", job.partition.to_string()),
        ("OFFSET", record.offset.to_string()),
        ("TIMESTAMP", record.timestamp_ms.unwrap_or(-1).to_string()),
        ("ATTEMPT", job.attempt.to_string()),
    ];
    variables.extend(facts.map(|(name, value)| (name.to_owned(), value.into())));
    variables
}

fn header_name(key: &str) -> String {
    let plain = key.chars().map(|it| if it.is_ascii_alphanumeric() { it.to_ascii_uppercase() } else { '_' });
    "HEADER_".chars().chain(plain).collect()
}

#[cfg(test)]
mod tests {
    use vltava_proto::v1::{Header, Record};

    use super::*;

    #[test]
    fn any_record_gives_variables_that_a_program_can_be_started_with() {
        let header = |key: &str, value: Vec<u8>| Header { key: key.to_owned(), value: Some(value.into()) };
        let headers = vec![
            header("trace-id", b"a".to_vec()),
            header("trace-id", b"$(b)".to_vec()),
            header("a=b\0", b"c".to_vec()),
            header("large", vec![b'x'; 200_000]),
        ];
        let record = Record { key: Some(vec![0, 1].into()), headers, offset: 7, ..Record::default() };
        let variables = of(&Job { topic: "jobs".into(), attempt: 2, record: Some(record), ..Job::default() });
        let shown: Vec<_> =
            variables.iter().map(|(name, value)| format!("{name}={}", value.display())).collect();
        assert_eq!(
            shown.join(" "),
            "ATTEMPT=2 HEADER_A_B_=c HEADER_TRACE_ID=$(b) IS_INCOMPLETE=true KEY_BASE64=AAE= OFFSET=7 PARTITION=0 \
             TIMESTAMP=-1 TOPIC=jobs"
        );
    }
}
