//! Tests of the config table, of validation, and of the precedence of layers.

use std::collections::BTreeMap;

use proptest::prelude::*;

use super::*;
use crate::batch::{Compression, TimestampType};

const SCOPES: [ConfigScope; 3] = [ConfigScope::Topic, ConfigScope::Broker, ConfigScope::Cluster];

fn layer<'v>(values: &BTreeMap<&str, &'v str>) -> impl Fn(&str) -> Option<&'v str> {
    |name| values.get(name).copied()
}

#[test]
fn every_name_is_found_once_and_every_default_is_legal() {
    for scope in SCOPES {
        let names: Vec<_> = all(scope).into_iter().map(|(name, _)| name).collect();
        assert!(names.windows(2).all(|pair| pair[0] < pair[1]), "{scope}: {names:?}");
        for (name, key) in all(scope) {
            assert_eq!(find(scope, name), Ok(key));
            assert!(validate(scope, name, key.default).is_ok(), "{name}");
            assert!(key.doc.ends_with('.') && !key.doc.contains("  "), "{name}");
        }
    }
    assert_eq!(TopicConfig::default().retention_ms, Some(604_800_000));
    assert_eq!(ClusterConfig::default().leader_imbalance_check_interval_ms, 5_000);
}

#[test]
fn topics_have_the_configs_that_are_promised() {
    let names: Vec<_> = all(ConfigScope::Topic).into_iter().map(|(name, _)| name).collect();
    let promised = [
        "cleanup.policy",
        "compression.gzip.level",
        "compression.lz4.level",
        "compression.type",
        "compression.zstd.level",
        "confluent.key.schema.validation",
        "confluent.key.subject.name.strategy",
        "confluent.value.schema.validation",
        "confluent.value.subject.name.strategy",
        "delete.protection",
        "delete.retention.ms",
        "deliver.after.ms",
        "deliver.set.by",
        "deliver.to",
        "errors.deadletterqueue.group.enable",
        "file.delete.delay.ms",
        "flush.messages",
        "flush.ms",
        "follower.replication.throttled.replicas",
        "index.interval.bytes",
        "leader.preferred.racks",
        "leader.replication.throttled.replicas",
        "local.retention.bytes",
        "local.retention.ms",
        "max.compaction.lag.ms",
        "max.message.bytes",
        "message.downconversion.enable",
        "message.format.version",
        "message.timestamp.after.max.ms",
        "message.timestamp.before.max.ms",
        "message.timestamp.difference.max.ms",
        "message.timestamp.type",
        "min.cleanable.dirty.ratio",
        "min.compaction.lag.ms",
        "min.insync.racks",
        "min.insync.replicas",
        "preallocate",
        "remote.copy.lag.bytes",
        "remote.copy.lag.ms",
        "remote.log.copy.disable",
        "remote.log.delete.on.disable",
        "remote.storage.enable",
        "restore.in.progress",
        "restore.source",
        "retention.bytes",
        "retention.ms",
        "retention.until.consumed",
        "retention.until.consumed.max.bytes",
        "schema.registry.owner",
        "segment.bytes",
        "segment.index.bytes",
        "segment.jitter.ms",
        "segment.ms",
        "unclean.leader.election.enable",
        "unsafe.leader.acks.enable",
        "unsafe.partition.growth.enable",
        "unsafe.redrive.enable",
    ];
    assert_eq!(names, promised);
}

#[test]
fn unknown_names_get_the_nearest_known_one() {
    let error_text = |scope, name| find(scope, name).unwrap_err().to_string();
    assert_eq!(
        error_text(ConfigScope::Topic, "retention.mss"),
        "Unknown topic config name: retention.mss; did you mean \"retention.ms\"?"
    );
    // The config's name in the other scope, however different.
    assert!(error_text(ConfigScope::Topic, "log.roll.ms").contains("\"segment.ms\""));
    assert!(error_text(ConfigScope::Cluster, "flush.messages").contains("\"log.flush.interval.messages\""));
    assert_eq!(error_text(ConfigScope::Topic, "colour"), "Unknown topic config name: colour");
    // In another unit, under either name.
    for name in ["log.retention.hours", "retention.hours"] {
        assert!(
            error_text(ConfigScope::Topic, name).ends_with("write \"retention.ms\" instead, in milliseconds")
        );
    }
    assert!(error_text(ConfigScope::Topic, "confluent.placement.constraints").contains("leave it out: "));
    // A cluster-wide config can't be set on one broker.
    assert!(error_text(ConfigScope::Broker, "num.partitions").contains("set it for the cluster"));
    assert!(find(ConfigScope::Broker, "log.retention.ms").is_ok());
    // And the other way round.
    assert!(error_text(ConfigScope::Cluster, "cordoned.log.dirs").contains("set on single brokers"));
    assert!(find(ConfigScope::Broker, "cordoned.log.dirs").is_ok());
    assert!(find(ConfigScope::Topic, "").is_err());
}

#[test]
fn values_out_of_range_are_refused_with_the_range() {
    let bad = [
        ("retention.ms", "-2"),
        ("retention.ms", "7d"),
        ("retention.ms", "1_000"),
        ("retention.ms", "1.0"),
        ("retention.ms", ""),
        ("retention.ms", "+5"),
        ("retention.ms", "9223372036854775808"),
        ("segment.bytes", "-1"),
        ("segment.bytes", "100"),
        ("segment.bytes", "2147483648"),
        ("min.insync.replicas", "0"),
        ("flush.messages", "0"),
        ("preallocate", "yes"),
        ("cleanup.policy", "compress"),
        ("cleanup.policy", "delete,"),
        ("min.cleanable.dirty.ratio", "1.1"),
        ("min.cleanable.dirty.ratio", "-0"),
        ("min.cleanable.dirty.ratio", "50%"),
        ("min.cleanable.dirty.ratio", "NaN"),
        ("min.cleanable.dirty.ratio", "."),
        ("compression.type", "none"),
        ("message.timestamp.type", "createtime"),
    ];
    for (name, value) in bad {
        let error = validate(ConfigScope::Topic, name, value).unwrap_err();
        assert!(matches!(error, ConfigError::InvalidValue { .. }), "{name}={value}");
    }
    let error_text = |name, value| validate(ConfigScope::Topic, name, value).unwrap_err().to_string();
    assert_eq!(
        error_text("segment.bytes", "1"),
        "Invalid value 1 for configuration segment.bytes: it takes an integer from 16384 to 2147483647"
    );
    assert_eq!(
        error_text("retention.ms", "x\n"),
        "Invalid value x\\n for configuration retention.ms: it takes an integer of at least 0, or -1 for no limit"
    );
    assert!(error_text("cleanup.policy", "both").contains("delete, compact, or several of these"));
    assert!(error_text("retention.ms", &"9".repeat(1 << 20)).len() < 500);
    let of_broker = validate(ConfigScope::Broker, "cordoned.log.dirs", "/data/1").unwrap_err().to_string();
    assert_eq!(of_broker, "Invalid value /data/1 for configuration cordoned.log.dirs: it takes * or nothing");
}

/// Infrastructure-as-code tools set every config that they read from a Kafka topic, including defaults: one
/// rejection fails the topic's creation.
#[test]
fn all_of_kafkas_topic_defaults_are_accepted() {
    let defaults = include_str!("kafka-defaults.txt").lines().filter(|line| !line.starts_with('#'));
    for line in defaults {
        let (name, value) = line.split_once('=').expect("a name and its value");
        assert!(validate(ConfigScope::Topic, name, value).is_ok(), "{line}");
    }
}

#[test]
fn unsupported_features_are_refused_with_a_remedy() {
    let error_text = |name, value| validate(ConfigScope::Topic, name, value).unwrap_err().to_string();
    assert!(
        error_text("message.timestamp.difference.max.ms", "5")
            .contains("write message.timestamp.before.max.ms")
    );
    let is_taken = |release| validate(ConfigScope::Topic, "message.format.version", release).is_ok();
    assert!(["0.11.0", "0.11.0-IV2", "1.0", "2.8-IV1", "3.9-IV0"].into_iter().all(is_taken));
    assert!(!["0.10.2-IV0", "3", "", "3.x", "3.0-IV", "-1.0", "3.0.x"].into_iter().any(is_taken));
    for (scope, name) in
        [(ConfigScope::Broker, "log.cleaner.threads"), (ConfigScope::Cluster, "num.replica.fetchers")]
    {
        assert!(validate(scope, name, "4").is_ok() && validate(scope, name, "many").is_err(), "{name}");
    }
}

#[test]
fn kafkas_tools_name_throttled_replicas_by_partition_and_broker() {
    let is_taken = |text| validate(ConfigScope::Topic, "leader.replication.throttled.replicas", text).is_ok();
    assert!(["", "*", "0:1", "0:1,0:2,17:1", " 0:1 , 1:2 "].into_iter().all(is_taken));
    assert!(!["0", "0:", ":1", "0:1,", "0:-1", "0:1:2", "*,0:1", "none"].into_iter().any(is_taken));
}

#[test]
fn values_are_read() {
    let read = |name, value| validate(ConfigScope::Topic, name, value).unwrap();
    assert_eq!(read("retention.ms", "-1"), ConfigValue::NoLimit);
    assert_eq!(read("retention.ms", " 0 "), ConfigValue::Integer(0));
    assert_eq!(read("preallocate", "True"), ConfigValue::Boolean(true));
    assert_eq!(read("message.timestamp.type", "LogAppendTime"), ConfigValue::Word("LogAppendTime"));
    for (text, millionths) in [("0.5", 500_000), ("1", 1_000_000), ("0", 0), (".01", 10_000)] {
        assert_eq!(read("min.cleanable.dirty.ratio", text), ConfigValue::Ratio(millionths));
    }
}

#[test]
fn an_empty_policy_keeps_all_records_of_a_topic() {
    assert!(validate(ConfigScope::Topic, "cleanup.policy", " ").is_ok());
    assert!(validate(ConfigScope::Cluster, "log.cleanup.policy", "").is_err());
    for (is_tiered, cleanup) in [("false", CleanupPolicy::KEEP), ("true", CleanupPolicy::DELETE)] {
        let set = [("cleanup.policy", ""), ("retention.bytes", "1"), ("remote.storage.enable", is_tiered)];
        let config = TopicConfig::resolve(&layer(&BTreeMap::from(set)), &[]).unwrap();
        assert_eq!((config.cleanup, config.retention_ms, config.retention_bytes), (cleanup, None, None));
    }
}

#[test]
fn policies_come_in_any_order() {
    for (text, delete, compact) in [
        ("delete", true, false),
        ("compact", false, true),
        ("compact,delete", true, true),
        (" delete , compact ", true, true),
        ("compact,compact", false, true),
    ] {
        let set = BTreeMap::from([("cleanup.policy", text)]);
        let config = TopicConfig::resolve(&layer(&set), &[]).unwrap();
        assert_eq!(config.cleanup, CleanupPolicy { delete, compact }, "{text}");
    }
}

#[test]
fn no_record_must_be_compacted_before_it_may_be() {
    let set = BTreeMap::from([("min.compaction.lag.ms", "5000"), ("max.compaction.lag.ms", "1000")]);
    assert_eq!(TopicConfig::resolve(&layer(&set), &[]).unwrap().max_compaction_lag_ms, 5_000);
}

#[test]
fn the_topics_own_value_goes_first_then_layer_by_layer() {
    let topic = BTreeMap::from([("retention.ms", "1"), ("message.timestamp.type", "LogAppendTime")]);
    let broker = BTreeMap::from([("log.retention.ms", "2"), ("log.segment.bytes", "20000")]);
    let cluster = BTreeMap::from([
        ("log.retention.ms", "3"),
        ("log.segment.bytes", "30000"),
        ("log.roll.ms", "4"),
        // A topic's name means nothing here.
        ("segment.index.bytes", "5"),
        ("log.retention.bytes", "-1"),
        ("unclean.leader.election.enable", "true"),
    ]);
    let topic = layer(&topic);
    let broker = layer(&broker);
    let cluster = layer(&cluster);
    let layers: [Layer<'_, '_>; 2] = [&broker, &cluster];
    let config = TopicConfig::resolve(&topic, &layers).unwrap();
    let expected = TopicConfig {
        retention_ms: Some(1),
        segment_bytes: 20_000,
        segment_ms: 4,
        timestamp_type: TimestampType::LogAppendTime,
        unclean_leader_election: true,
        ..TopicConfig::default()
    };
    assert_eq!(config, expected);
    // And a topic does not read a cluster's names.
    assert_eq!(TopicConfig::resolve(&broker, &[]), Ok(TopicConfig::default()));
}

#[test]
fn every_codec_has_kafkas_name_but_that_of_none() {
    for (value, expected) in [
        ("producer", None),
        ("uncompressed", Some(Compression::None)),
        ("gzip", Some(Compression::Gzip)),
        ("snappy", Some(Compression::Snappy)),
        ("lz4", Some(Compression::Lz4)),
        ("zstd", Some(Compression::Zstd)),
    ] {
        let set = BTreeMap::from([("compression.type", value)]);
        assert_eq!(TopicConfig::resolve(&layer(&set), &[]).unwrap().compression, expected, "{value}");
    }
}

#[test]
fn groups_are_named_with_commas_between_them() {
    let read = |text: &str| {
        let set = BTreeMap::from([("retention.until.consumed", text)]);
        let config = TopicConfig::resolve(&layer(&set), &[]).ok()?;
        Some(config.retention_until_consumed.iter().map(ToString::to_string).collect::<Vec<_>>().join("|"))
    };
    let named = ["billing", " billing , audit log ", "", ",", "billing,"].map(read);
    let expected = [Some("billing"), Some("billing|audit log"), Some(""), None, None];
    assert_eq!(named.each_ref().map(Option::as_deref), expected);
}

#[test]
fn an_invalid_recorded_value_is_an_error() {
    let topic = BTreeMap::from([("retention.ms", "soon")]);
    assert!(TopicConfig::resolve(&layer(&topic), &[]).is_err());
    let cluster = BTreeMap::from([("num.partitions", "0")]);
    assert!(ClusterConfig::resolve(&[&layer(&cluster)]).is_err());
}

#[test]
fn acknowledged_records_survive_one_loss_by_default() {
    let config = TopicConfig::default();
    assert!(config.is_synced());
    assert!(!config.unclean_leader_election);
    assert_eq!([1, 2, 3, 5].map(|replicas| config.min_in_sync(replicas)), [1, 2, 2, 2]);
}

#[test]
fn timestamps_are_checked_against_both_bounds() {
    let config =
        TopicConfig { timestamp_before_max_ms: 10, timestamp_after_max_ms: 5, ..TopicConfig::default() };
    let accepted = [-2, -1, 89, 90, 100, 105, 106].map(|timestamp| config.accepts_timestamp(timestamp, 100));
    assert_eq!(accepted, [false, true, false, true, true, true, false], "-1 is none");
    assert!(!config.accepts_timestamp(i64::MAX, i64::MIN) && !config.accepts_timestamp(i64::MIN, i64::MAX));
    let default = TopicConfig::default();
    assert!(default.accepts_timestamp(-1, 1_700_000_000_000));
    assert!(!default.accepts_timestamp(1_700_000_000_000_000, 1_700_000_000_000), "microseconds are noticed");
}

proptest! {
    #![proptest_config(crate::testing::same_every_run())]

    #[test]
    fn any_name_and_value_is_validated_without_panic(name: String, value: String) {
        for scope in SCOPES {
            if let Err(error) = validate(scope, &name, &value) {
                let _ = error.to_string();
            }
            for (known, _) in all(scope) {
                let _ = validate(scope, known, &value);
            }
        }
    }

    #[test]
    fn what_is_accepted_resolves(value in prop_oneof![any::<i64>().prop_map(|n| n.to_string()), "-?[0-9]{1,12}"]) {
        for (name, _) in all(ConfigScope::Topic).into_iter().filter(|(_, key)| key.has_effect) {
            let accepted = validate(ConfigScope::Topic, name, &value).is_ok();
            let mut set = prerequisites(name);
            set.insert(name, &value);
            prop_assert_eq!(TopicConfig::resolve(&layer(&set), &[]).is_ok(), accepted);
        }
    }
}

/// The configs without which this one is not read.
fn prerequisites<'a>(name: &str) -> BTreeMap<&'a str, &'a str> {
    match name {
        "deliver.after.ms" | "deliver.set.by" => BTreeMap::from([("deliver.to", "orders")]),
        "confluent.key.subject.name.strategy" => {
            BTreeMap::from([("confluent.key.schema.validation", "true")])
        }
        "confluent.value.subject.name.strategy" => {
            BTreeMap::from([("confluent.value.schema.validation", "true")])
        }
        "drained.leave.isr" => BTreeMap::from([("drained", "true")]),
        "local.retention.ms"
        | "local.retention.bytes"
        | "remote.copy.lag.ms"
        | "remote.copy.lag.bytes"
        | "remote.log.copy.disable" => {
            BTreeMap::from([("remote.storage.enable", "true"), ("retention.ms", "-1")])
        }
        _ => BTreeMap::new(),
    }
}

/// A legal value that is not the default; `None` where there is no other.
fn another(key: &ConfigKey) -> Option<String> {
    let candidates = match key.kind {
        ConfigKind::Integer { min: -1, max: i64::MAX } => vec![0, 1],
        ConfigKind::Integer { min, max } => vec![min, max],
        ConfigKind::Limit { min } | ConfigKind::Rate { min } => vec![min, min + 1],
        ConfigKind::Boolean => return Some((key.default == "false").to_string()),
        ConfigKind::Groups | ConfigKind::Items | ConfigKind::Racks => return Some("billing".to_owned()),
        ConfigKind::Replicas => return Some("*".to_owned()),
        ConfigKind::Word(words) => {
            return words.iter().find(|word| **word != key.default).map(|word| (*word).to_owned());
        }
        ConfigKind::List(words) => return Some(words.join(",")),
        ConfigKind::Ratio => return Some("0.123".to_owned()),
        ConfigKind::RecordFormat => return Some("1.0".to_owned()),
        ConfigKind::OffsetReset => return Some("earliest".to_owned()),
        ConfigKind::Text if key.name() == table::RESTORE_SOURCE.name() => {
            return Some(format!("backup-1:{}", crate::TopicId::new(7)));
        }
        ConfigKind::TopicName | ConfigKind::Text => return Some("dlq.billing".to_owned()),
    };
    candidates.into_iter().map(|value| value.to_string()).find(|value| value != key.default)
}

/// Each config changes a typed value, or its description says that it has no effect.
#[test]
fn every_config_has_a_reader() {
    let ours = [
        table::KEYS,
        table::RACK_KEYS,
        table::COPY_KEYS,
        table::LIMIT_KEYS,
        table::BROKER_KEYS,
        table::TOPIC_KEYS,
    ];
    let kafkas = [kafka::TOPIC_KEYS, kafka::FORMER_TOPIC_KEYS, kafka::BROKER_KEYS];
    for key in ours.into_iter().chain(kafkas).flatten() {
        let value = another(key).expect("a config with one value is none");
        let set = BTreeMap::from([(key.cluster_name, value.as_str())]);
        let cluster = ClusterConfig::resolve(&[&layer(&set)]).unwrap() != ClusterConfig::default()
            || HealingConfig::resolve(&[&layer(&set)]).unwrap() != HealingConfig::default();
        let mut own = prerequisites(key.name());
        let broker_unset = BrokerConfig::resolve(&[&layer(&own)]).unwrap();
        let broker = BrokerConfig::resolve(&[&layer(&set), &layer(&own)]).unwrap() != broker_unset
            || RegistryConfig::resolve(&[&layer(&set)]).unwrap() != RegistryConfig::resolve(&[]).unwrap()
            || BrokerLimits::resolve(&[&layer(&set)]).unwrap() != BrokerLimits::default();
        let unset = TopicConfig::resolve(&layer(&own), &[]).unwrap();
        let topics = TopicConfig::resolve(&layer(&own), &[&layer(&set)]).unwrap() != unset;
        assert_eq!(key.has_effect, !key.doc.starts_with("Has no effect"), "{}", key.name());
        let expected = if key.has_effect {
            (key.topic_name.is_none(), key.topic_name.is_some())
        } else {
            (false, false)
        };
        assert_eq!((cluster != broker, topics), expected, "{}", key.name());
        if let Some(name) = key.topic_name.filter(|_| key.has_effect) {
            own.insert(name, &value);
            assert_ne!(TopicConfig::resolve(&layer(&own), &[]).unwrap(), unset, "{name}");
        }
    }
}

#[test]
fn every_config_of_share_groups_has_a_reader() {
    let default = share::ShareConfig::default();
    for key in share::KEYS {
        let value = another(key).expect("a config with one value is none");
        let set = BTreeMap::from([(key.cluster_name, value.as_str())]);
        let is_read = share::ShareConfig::resolve(&[&layer(&set)]).unwrap() != default;
        assert!(is_read, "{}", key.name());
    }
}

#[test]
fn only_kafkas_doubles_may_have_an_exponent() {
    let rate = &table::LOG_CLEANER_IO_MAX_BYTES_PER_SECOND;
    assert_eq!(rate.parse("1.0E8"), Ok(ConfigValue::Integer(100_000_000)));
    assert_eq!(rate.parse("1.7976931348623157E308"), Ok(ConfigValue::Integer(i64::MAX)));
    for invalid in ["NaN", "inf", "1E999", "-1.5", "1E3"] {
        assert!(rate.parse(invalid).unwrap_err().to_string().ends_with("-1 for an automatic value"));
    }
    assert_eq!(table::MIN_CLEANABLE_DIRTY_RATIO.parse("1.0E-4"), Ok(ConfigValue::Ratio(100)));
    assert!(table::RETENTION_MS.parse("1.0E8").is_err());
}
