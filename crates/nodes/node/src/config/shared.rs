//! Properties that can also be changed while the cluster runs: the configs of `vltava_model::configs`, by
//! their names on brokers. The file sets their defaults; `vltava configs alter` has precedence.

use vltava_model::configs::table::KERBEROS_PRINCIPAL_RULES;
use vltava_model::configs::{self, ConfigKey, ConfigKind, ConfigValue};
use vltava_security::principal::KerberosRules;

use super::error::ValueError;
use super::property::{Fallback, Property, PropertyGroup, PropertyKind, Value};
use super::source::Setting;
use super::units;

pub(super) fn properties() -> impl Iterator<Item = Property> {
    configs::in_files().into_iter().map(|(name, key)| Property {
        name,
        kind: PropertyKind::Shared(key),
        default: Fallback::Value(key.default),
        group: group(name, key),
        doc: key.doc,
        example: key.example,
        per_listener: *key == KERBEROS_PRINCIPAL_RULES,
    })
}

/// Describes the values of such a property.
pub(super) fn describe(key: &ConfigKey) -> String {
    let values = key.kind.to_string();
    match unit(key) {
        None => values,
        Some(Unit::Millis) => format!("{values}, or a duration as in \"30s\""),
        Some(Unit::Bytes) => format!("{values}, or a size as in \"64MiB\""),
    }
}

/// Checks a value like the cluster does.
pub(super) fn check(key: &'static ConfigKey, setting: &Setting) -> Result<Value, ValueError> {
    let number = is_number(key);
    let text = match setting {
        Setting::Integer(value) if number => value.to_string(),
        Setting::Boolean(value) if key.kind == ConfigKind::Boolean => value.to_string(),
        Setting::Text(text) if number => match with_unit(key, text) {
            Some(value) => value.to_string(),
            None if text.trim_ascii().parse::<i64>().is_ok() => {
                return Err(ValueError::new("is text", format!("write {} without quotes", text.trim())));
            }
            None => return Err(mismatch(key, setting)),
        },
        Setting::Integer(value) if key.kind == ConfigKind::Ratio => value.to_string(),
        Setting::Fraction(text) if number || key.kind == ConfigKind::Ratio => text.clone(),
        Setting::Text(text) if !matches!(key.kind, ConfigKind::Boolean | ConfigKind::Ratio) => text.clone(),
        // A config for a single word also accepts a list with one word.
        Setting::List(items) if !number => {
            let text = |item: &Setting| match item {
                Setting::Text(text) => Ok(text.clone()),
                _ => Err(mismatch(key, setting)),
            };
            items.iter().map(text).collect::<Result<Vec<_>, _>>()?.join(",")
        }
        _ => return Err(mismatch(key, setting)),
    };
    if *key == KERBEROS_PRINCIPAL_RULES {
        text.parse::<KerberosRules>().map_err(|error| ValueError::new(error.to_string(), ""))?;
    }
    match key.parse(&text) {
        Ok(ConfigValue::Integer(value)) => Ok(Value::Integer(value)),
        Ok(ConfigValue::NoLimit) => Ok(Value::Integer(-1)),
        Ok(ConfigValue::Boolean(value)) => Ok(Value::Boolean(value)),
        Ok(ConfigValue::Word(word)) => Ok(Value::Text(word.into())),
        Ok(
            ConfigValue::List(_)
            | ConfigValue::Ratio(_)
            | ConfigValue::Groups
            | ConfigValue::Replicas
            | ConfigValue::OffsetReset(_)
            | ConfigValue::Text,
        ) => Ok(Value::Text(text.trim().to_owned())),
        Err(_) => Err(mismatch(key, setting)),
    }
}

fn mismatch(key: &ConfigKey, setting: &Setting) -> ValueError {
    ValueError::new(format!("is {}", setting.describe()), format!("write {}", describe(key)))
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Unit {
    Millis,
    Bytes,
}

fn is_number(key: &ConfigKey) -> bool {
    matches!(key.kind, ConfigKind::Integer { .. } | ConfigKind::Limit { .. } | ConfigKind::Rate { .. })
}

fn unit(key: &ConfigKey) -> Option<Unit> {
    let ends_with = |suffix| is_number(key) && key.cluster_name.ends_with(suffix);
    match () {
        () if ends_with(".ms") => Some(Unit::Millis),
        () if ends_with(".bytes") || ends_with(".rate") || ends_with(".bytes.per.second") => {
            Some(Unit::Bytes)
        }
        () => None,
    }
}

fn with_unit(key: &ConfigKey, text: &str) -> Option<i64> {
    match unit(key)? {
        Unit::Millis => units::millis(text),
        Unit::Bytes => units::bytes(text),
    }
}

fn group(name: &str, key: &ConfigKey) -> PropertyGroup {
    match name.split('.').next() {
        _ if key.topic_name.is_some() => PropertyGroup::Topics,
        Some("log") if configs::table::LIMIT_KEYS.contains(&key) => PropertyGroup::Storage,
        Some("max" | "producer" | "telemetry") => PropertyGroup::Limits,
        Some("sasl") => PropertyGroup::Security,
        Some("broker") => PropertyGroup::Brokers,
        Some("replica") => PropertyGroup::Replication,
        Some("leader") => PropertyGroup::Controllers,
        Some("auto") if name.starts_with("auto.leader") => PropertyGroup::Controllers,
        _ => PropertyGroup::Topics,
    }
}
