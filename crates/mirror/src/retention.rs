//! Finds the configs with which a topic would lose records when it begins to follow another cluster.

use std::collections::BTreeSet;

/// Whether changing a config from `old` to `new` can delete records that would have been kept.
pub fn deletes_sooner(name: &str, old: &str, new: &str) -> bool {
    match name {
        "retention.ms"
        | "retention.bytes"
        | "retention.until.consumed.max.bytes"
        | "delete.retention.ms"
        | "min.compaction.lag.ms" => limit(new) < limit(old),
        "cleanup.policy" => !items(new).is_subset(&items(old)),
        "retention.until.consumed" => !items(old).is_subset(&items(new)),
        _ => false,
    }
}

/// Whether a config decides which records are deleted, and has another value than the one that keeps the most.
pub fn can_delete(name: &str, value: &str) -> bool {
    match name {
        "cleanup.policy" | "retention.until.consumed" => true,
        _ => deletes_sooner(name, "-1", value),
    }
}

/// A negative value is unlimited.
fn limit(value: &str) -> u64 {
    value.trim().parse().unwrap_or(u64::MAX)
}

fn items(list: &str) -> BTreeSet<&str> {
    list.split(',').map(str::trim).filter(|item| !item.is_empty()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_stricter_value_deletes_sooner() {
        for (name, lenient, strict) in [
            ("retention.ms", "-1", "20000"),
            ("retention.bytes", "1000", "999"),
            ("cleanup.policy", "compact", "delete, compact"),
            ("retention.until.consumed", "a,b", "b"),
        ] {
            assert!(deletes_sooner(name, lenient, strict) && can_delete(name, strict), "{name}");
            assert!(
                !deletes_sooner(name, strict, lenient) && !deletes_sooner(name, strict, strict),
                "{name}"
            );
        }
        assert!(deletes_sooner("cleanup.policy", "delete", "compact"));
        assert!(!can_delete("segment.ms", "1") && !can_delete("retention.ms", "-1"));
    }
}
