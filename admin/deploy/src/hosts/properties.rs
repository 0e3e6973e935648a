//! A node's config file as names and values. Only the deployed release can validate them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use toml::{Table, Value};

pub const CONFIG_DIR: &str = "/etc/vltava";
/// A diff hides the values of properties whose names contain one of these.
const SECRET_WORDS: [&str; 7] = ["server.users", "password", "secret", "jaas", "user.info", ".key", ".url"];

#[derive(Clone, PartialEq, Debug, Default)]
pub struct Properties(BTreeMap<String, Value>);

pub struct Endpoint {
    pub listener: String,
    pub host: String,
    pub port: u16,
}

impl Endpoint {
    fn parse(text: &str) -> Option<Self> {
        let (listener, address) = text.split_once("://")?;
        let (host, port) = address.rsplit_once(':')?;
        Some(Self { listener: listener.to_uppercase(), host: host.to_owned(), port: port.parse().ok()? })
    }
}

impl Properties {
    pub fn parse(text: &str) -> Result<Self, toml::de::Error> {
        let mut properties = Self::default();
        properties.flatten("", text.parse()?);
        Ok(properties)
    }

    fn flatten(&mut self, prefix: &str, table: Table) {
        for (key, value) in table {
            match value {
                Value::Table(inner) if !inner.is_empty() => self.flatten(&format!("{prefix}{key}."), inner),
                value => self.set(&format!("{prefix}{key}"), value),
            }
        }
    }

    pub fn set(&mut self, name: &str, value: impl Into<Value>) {
        self.0.insert(name.to_owned(), value.into());
    }

    pub fn override_with(&mut self, other: &Self) {
        self.0.extend(other.0.clone());
    }

    pub fn text(&self, name: &str) -> Option<String> {
        self.0.get(name).map(plain_text)
    }

    /// Accepts an array or comma-separated text, as the node does.
    pub fn list(&self, name: &str) -> Vec<String> {
        match self.0.get(name) {
            Some(Value::Array(items)) => items.iter().map(plain_text).collect(),
            Some(value) => plain_text(value).split(',').map(|item| item.trim().to_owned()).collect(),
            None => Vec::new(),
        }
    }

    pub fn has_role(&self, role: &str) -> bool {
        let roles = self.list("process.roles");
        roles.is_empty() || roles.iter().any(|name| name.eq_ignore_ascii_case(role))
    }

    /// Omits malformed entries, which `vltava server --check` explains better.
    pub fn endpoints(&self, name: &str) -> Vec<Endpoint> {
        self.list(name).iter().filter_map(|text| Endpoint::parse(text)).collect()
    }

    pub fn has_grpc_tls(&self) -> bool {
        let protocols = self.list("listener.security.protocol.map");
        protocols.iter().any(|entry| ["GRPC:SSL", "GRPC:SASL_SSL"].contains(&entry.to_uppercase().as_str()))
    }

    pub fn log_dirs(&self) -> Vec<PathBuf> {
        self.list("log.dirs").iter().map(|dir| Path::new(CONFIG_DIR).join(dir)).collect()
    }

    pub fn metadata_dir(&self) -> Option<PathBuf> {
        let explicit = self.text("metadata.log.dir").map(|dir| Path::new(CONFIG_DIR).join(dir));
        explicit
            .or_else(|| Some(self.log_dirs().first()?.join("__metadata")))
            .filter(|_| self.has_role("controller"))
    }

    pub fn data_dirs(&self) -> Vec<PathBuf> {
        self.log_dirs().into_iter().chain(self.metadata_dir()).collect()
    }

    pub fn to_toml(&self) -> String {
        let lines = self.0.iter().map(|(name, value)| {
            // TOML would otherwise take `max.connections` for the table of `max.connections.per.ip`.
            let is_prefix = self.0.keys().any(|other| other.starts_with(&format!("{name}.")));
            let is_bare = name.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c));
            let key =
                if is_bare && !is_prefix { name.clone() } else { Value::from(name.as_str()).to_string() };
            format!("{key} = {value}\n")
        });
        lines.collect()
    }

    /// Returns the lines that turn `self` into `new`.
    pub fn diff(&self, new: &Self) -> Vec<String> {
        let names: BTreeSet<_> = self.0.keys().chain(new.0.keys()).collect();
        let changed = names.into_iter().filter(|name| self.0.get(*name) != new.0.get(*name));
        changed.flat_map(|name| [self.diff_line('-', name), new.diff_line('+', name)]).flatten().collect()
    }

    fn diff_line(&self, sign: char, name: &str) -> Option<String> {
        let value = self.0.get(name)?;
        let is_secret = !name.ends_with(".location") && SECRET_WORDS.iter().any(|word| name.contains(word));
        Some(if is_secret { format!("{sign} {name} = (hidden)") } else { format!("{sign} {name} = {value}") })
    }
}

fn plain_text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rendering_keeps_every_property() {
        let text = "\"max.connections\" = 5\nmax.connections.per.ip = 2\n[log]\ndirs = [\n'/a',\n]";
        let properties = Properties::parse(text).unwrap();
        assert_eq!(properties.data_dirs(), ["/a", "/a/__metadata"].map(PathBuf::from));
        assert_eq!(Properties::parse(&properties.to_toml()).unwrap(), properties);
    }

    #[test]
    fn a_diff_has_the_changes_and_no_secrets() {
        let old = Properties::parse("a = 1\nb = 2").unwrap();
        let new = Properties::parse("b = 3\na = 1\nfirst.user.password = 'x'").unwrap();
        assert_eq!(old.diff(&new), ["- b = 2", "+ b = 3", "+ first.user.password = (hidden)"]);
        let users = Properties::parse("sasl.server.users = ['a:x']").unwrap();
        assert_eq!(Properties::default().diff(&users), ["+ sasl.server.users = (hidden)"]);
    }
}
