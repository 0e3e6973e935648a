//! Backups, restores and failovers.

use super::*;
use crate::{ErrorCode, Mode, NUMBER_MAX};

fn source() -> Log {
    let mut log = Log::default();
    for subject in ["live", "soft", "hard", ":.test:live"] {
        log.register(subject, subject).unwrap();
    }
    log.delete("soft", Deletion::Soft);
    log.purge("hard");
    log.append(log.registry.set_mode(&Subject::new("live"), Mode::ReadOnly, false).unwrap());
    log
}

#[test]
fn a_restore_keeps_ids_and_skips_a_range_once() {
    let backup = Log::of(source().registry.export()).registry;
    let records = Registry::default().merge(&backup, 100).unwrap();
    for written in 0..=records.len() {
        let mut target = Log::of(records[..written].to_vec());
        target.append(target.registry.merge(&backup, 100).unwrap());
        assert_eq!(target.records, records);
    }
    let mut target = Log::of(records).compacted();
    assert!(target.registry.has_id("soft", 2));
    assert_eq!(target.numbers("soft", Visibility::Deleted), [1]);
    assert_eq!(target.registry.mode(&Subject::new("live")), Some(Mode::ReadOnly));
    assert_eq!(target.register("new", "x").unwrap().id, 104);
    assert_eq!(target.register(":.test:new", "x").unwrap().id, 102);
}

#[test]
fn a_restore_refuses_conflicting_ids_and_versions() {
    let mut target = Log::default();
    target.register("other", "x").unwrap();
    let error = target.registry.merge(&source().registry, 0).unwrap_err();
    assert!(error.message.contains(r#"the id 1 of subject "live""#), "{error}");

    let mut target = Log::of(Registry::default().skip_ids(50));
    target.register("live", "x").unwrap();
    let error = target.registry.merge(&source().registry, 0).unwrap_err();
    assert!(error.message.contains("the id 1 in the backup and 51 here"), "{error}");
}

#[test]
fn ids_do_not_wrap_around() {
    let mut log = source();
    log.append(log.registry.skip_ids(u32::MAX));
    assert_eq!(log.registry.highest_id(".test"), NUMBER_MAX);
    assert_eq!(log.register("new", "x").unwrap_err().code, ErrorCode::NOT_PERMITTED);
}
