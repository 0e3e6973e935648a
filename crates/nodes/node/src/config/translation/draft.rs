//! The properties of a setup while they are translated. Each step takes the ones that it understands, and sets
//! their replacements.

use std::collections::BTreeMap;

use crate::config::error::ConfigError;
use crate::config::{ListenerName, Setting, names};

/// Kafka treats any other empty value as unset, or refuses it.
const MAY_BE_EMPTY: [&str; 3] =
    ["ssl.endpoint.identification.algorithm", "log.cleanup.policy", "sasl.oauthbearer.principal.prefix"];

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Source {
    Line(usize),
    Variable(String),
    Override,
    /// The translation has supplied the value.
    Derived,
}

impl Source {
    pub fn line(&self) -> Option<usize> {
        match self {
            Self::Line(line) => Some(*line),
            _ => None,
        }
    }
}

#[derive(Clone)]
pub(super) struct Entry {
    /// Text, unless the translation has supplied a list.
    pub value: Setting,
    pub source: Source,
}

impl Entry {
    pub fn text(&self) -> &str {
        match &self.value {
            Setting::Text(text) => text,
            _ => "",
        }
    }
}

/// Whose conventions a setup follows.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Dialect {
    File,
    /// The Apache and Confluent images.
    Apache,
    Bitnami,
}

impl Dialect {
    pub fn spelling(self, name: &str) -> String {
        let variable = name.replace('_', "__").replace('-', "___").replace('.', "_").to_ascii_uppercase();
        match self {
            Self::File => name.to_owned(),
            Self::Apache => format!("KAFKA_{variable}"),
            Self::Bitnami => format!("KAFKA_CFG_{variable}"),
        }
    }
}

pub(super) struct Draft {
    origin: String,
    pub dialect: Dialect,
    pub entries: BTreeMap<String, Entry>,
    pub errors: Vec<ConfigError>,
    pub warnings: Vec<String>,
}

impl Draft {
    pub fn new(origin: &str) -> Self {
        Self {
            origin: origin.to_owned(),
            dialect: Dialect::File,
            entries: BTreeMap::new(),
            errors: Vec::new(),
            warnings: Vec::new(),
        }
    }

    pub fn insert(&mut self, name: &str, text: &str, source: Source) {
        let text = text.trim();
        if text.is_empty() && !MAY_BE_EMPTY.contains(&name) {
            self.entries.remove(name);
        } else {
            self.entries.insert(name.to_owned(), Entry { value: text.into(), source });
        }
    }

    /// Replaces a value. Errors in the new one still point to the source of the old one.
    pub fn set(&mut self, name: &str, value: impl Into<Setting>) {
        let source = self.take(name).map_or(Source::Derived, |entry| entry.source);
        self.entries.insert(name.to_owned(), Entry { value: value.into(), source });
    }

    pub fn set_default(&mut self, name: &str, value: &str) {
        if !self.has(name) {
            self.set(name, value);
        }
    }

    /// Gives `to` the value of `from`, unless it has its own.
    pub fn copy(&mut self, from: &str, to: &str) {
        if let Some(entry) = self.entries.get(from).cloned() {
            self.entries.entry(to.to_owned()).or_insert(entry);
        }
    }

    pub fn take(&mut self, name: &str) -> Option<Entry> {
        self.entries.remove(name)
    }

    pub fn has(&self, name: &str) -> bool {
        self.entries.contains_key(name)
    }

    pub fn text(&self, name: &str) -> Option<&str> {
        self.entries.get(name).map(Entry::text)
    }

    pub fn is_true(&self, name: &str) -> bool {
        self.text(name).is_some_and(|text| text.eq_ignore_ascii_case("true"))
    }

    /// The items of a comma-separated value.
    pub fn list(&self, name: &str) -> Vec<&str> {
        let items = self.text(name).unwrap_or_default().split(',');
        items.map(str::trim).filter(|item| !item.is_empty()).collect()
    }

    /// The name under which a listener's property is set: its own, or else the general one.
    pub fn name_for(&self, listener: &ListenerName, name: &str) -> String {
        Some(names::for_listener(listener, name))
            .filter(|own| self.has(own))
            .unwrap_or_else(|| name.to_owned())
    }

    /// How the user would write a property in this setup.
    pub fn spelling(&self, name: &str) -> String {
        self.dialect.spelling(name)
    }

    /// An error about a property, at the place where it is set.
    pub fn error(&self, name: &str, problem: impl Into<String>, advice: impl Into<String>) -> ConfigError {
        let source = self.entries.get(name).map(|entry| &entry.source);
        ConfigError {
            origin: match source {
                Some(Source::Variable(variable)) => variable.clone(),
                Some(Source::Override) => "--override".to_owned(),
                _ => self.origin.clone(),
            },
            line: source.and_then(Source::line),
            key: Some(name.to_owned()),
            problem: problem.into(),
            advice: advice.into(),
        }
    }

    pub fn refuse(&mut self, name: &str, problem: impl Into<String>, advice: impl Into<String>) {
        let error = self.error(name, problem, advice);
        if !self.errors.contains(&error) {
            self.errors.push(error);
        }
    }
}
