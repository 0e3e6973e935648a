//! Suggests the known name that is most similar to a mistyped one.

/// Longer names are not compared: the cost is the product of both lengths.
const MAX_LEN: usize = 100;

/// The candidate that differs least from `name`, if no more than a third of it, or two characters, differ.
pub fn nearest<'a>(name: &str, candidates: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    if name.len() > MAX_LEN {
        return None;
    }
    let allowed = (name.len() / 3).max(2);
    candidates
        .into_iter()
        .map(|candidate| (strsim::levenshtein(name, candidate), candidate))
        .filter(|(distance, _)| *distance <= allowed)
        .min()
        .map(|(_, candidate)| candidate)
}

/// The known config in milliseconds for a `name` in another unit, such as Kafka's `log.retention.hours`.
pub fn in_millis<T>(name: &str, find: impl Fn(&str) -> Option<T>) -> Option<T> {
    let (stem, unit) = name.rsplit_once('.')?;
    ["seconds", "minutes", "hours", "days"].contains(&unit).then(|| find(&format!("{stem}.ms")))?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_units_mean_milliseconds() {
        let known = |name: &str| ["log.retention.ms", "log.roll.ms"].into_iter().find(|known| *known == name);
        assert_eq!(in_millis("log.retention.hours", known), Some("log.retention.ms"));
        assert_eq!(in_millis("log.retention.weeks", known), None);
        assert_eq!(in_millis("log.retention", known), None);
        assert_eq!(in_millis("hours", known), None);
    }

    #[test]
    fn what_is_too_far_or_too_long_has_no_nearest() {
        assert_eq!(nearest("retention.m", ["retention.ms", "segment.ms"]), Some("retention.ms"));
        assert_eq!(nearest("colour", ["retention.ms"]), None);
        assert_eq!(nearest(&"r".repeat(1 << 20), ["retention.ms"]), None);
    }
}
