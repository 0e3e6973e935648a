//! The records of `_schemas`, which another registry or any producer may have written.
//!
//! Input: one record per line, with a tab between key and value. A line without a tab is a tombstone.

use vltava_registry::Registry;

pub(super) fn run(input: &[u8]) {
    let mut registry = Registry::default();
    for line in input.split(|byte| *byte == b'\n') {
        let mut parts = line.splitn(2, |byte| *byte == b'\t');
        let before = registry.counts();
        if registry.apply(parts.next().unwrap_or_default(), parts.next()).is_err() {
            assert_eq!(registry.counts(), before);
        }
    }
    let mut copy = Registry::default();
    for record in registry.export() {
        copy.apply(&record.key, record.value.as_deref()).expect("an export is readable");
    }
    assert_eq!(copy.counts(), registry.counts());
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    let records: [&[&str]; 9] = [
        &[r#"{"keytype":"SCHEMA","subject":"a","version":1,"magic":1}"#, r#"{"id":1,"schema":"x"}"#],
        &[
            r#"{"subject":"b","version":2,"keytype":"SCHEMA"}"#,
            r#"{"id":2,"schema":"y","references":[{"name":"n","subject":"a","version":1}]}"#,
        ],
        &[
            r#"{"keytype":"SCHEMA","subject":":.c:a","version":1}"#,
            r#"{"id":1,"schema":"z","metadata":{"properties":{"k":1}},"vltavaFingerprints":"1,2,3"}"#,
        ],
        &[r#"{"keytype":"CONFIG","subject":null}"#, r#"{"compatibilityLevel":"FULL"}"#],
        &[r#"{"keytype":"MODE","subject":"a"}"#, r#"{"mode":"IMPORT"}"#],
        &[r#"{"keytype":"CONTEXT","context":".c"}"#, "{}"],
        &[r#"{"keytype":"DELETE_SUBJECT","subject":"b"}"#, r#"{"version":2,"vltavaHighestId":9}"#],
        &[r#"{"keytype":"CLEAR_SUBJECT","subject":"b"}"#, "{}"],
        &[r#"{"keytype":"SCHEMA","subject":"a","version":1}"#],
    ];
    let lines = records.map(|parts| parts.join("\t"));
    [3, 7, 9].map(|count| lines[..count].join("\n").into_bytes()).into()
}
