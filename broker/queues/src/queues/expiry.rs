//! Whether a record's time to live is over.

use vltava_broker_core::clock::Clock;
use vltava_model::batch::{NO_TIMESTAMP, Record};
use vltava_model::configs::share::ShareConfig;

/// A record's time to live, in milliseconds. Other programs use this header name too, so a value that is no number is ignored.
const TTL_HEADER: &str = "ttl";

#[derive(Clone, Copy)]
pub struct Expiry {
    ttl_ms: u64,
    now_ms: i64,
}

impl Expiry {
    /// `None` without `share.record.ttl.ms`, and while the time is in doubt.
    pub fn of(config: &ShareConfig, clock: &Clock) -> Option<Self> {
        Some(Self { ttl_ms: config.record_ttl_ms?, now_ms: clock.certain_ms().ok()? })
    }

    pub fn is_over(self, record: &Record) -> bool {
        let header = record.headers.iter().rfind(|header| header.key == TTL_HEADER);
        let own_ms =
            header.and_then(|it| std::str::from_utf8(it.value.as_deref()?).ok()?.trim().parse().ok());
        let ttl_ms = own_ms.map_or(self.ttl_ms, |own_ms: u64| own_ms.min(self.ttl_ms));
        record.timestamp_ms != NO_TIMESTAMP
            && record.timestamp_ms.saturating_add_unsigned(ttl_ms) < self.now_ms
    }
}

#[cfg(test)]
mod tests {
    use vltava_model::Offset;
    use vltava_model::batch::RecordHeader;

    use super::*;

    fn is_over(timestamp_ms: i64, header: Option<&'static str>) -> bool {
        let headers =
            header.map(|value| RecordHeader::new(TTL_HEADER, Some(value.into()))).into_iter().collect();
        let record = Record { offset: Offset::ZERO, timestamp_ms, key: None, value: None, headers };
        Expiry { ttl_ms: 1000, now_ms: 5000 }.is_over(&record)
    }

    #[test]
    fn the_header_only_shortens_the_time() {
        assert!(!is_over(4000, None) && is_over(3999, None));
        assert!(!is_over(4900, Some("100")) && is_over(4899, Some("100")));
        assert!(is_over(3999, Some("9000")));
        assert!(!is_over(4000, Some("-1")) && !is_over(4000, Some("5s")));
        assert!(!is_over(NO_TIMESTAMP, Some("1")), "its age is not known");
    }
}
