//! The file of contexts. It has addresses and paths, and no secrets.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use vltava_storage::{RealStorage, replace_file_without_reserve};

use crate::exit::{CliError, CliResult, Failure};
use crate::global_flags::server_address;
use crate::home::Home;
use crate::text::one_line;
use crate::{files, output};

const NAME_CHARS_MAX: usize = 64;

#[derive(Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Contexts {
    /// Chosen by `vltava context use`.
    pub current: Option<String>,
    pub contexts: BTreeMap<String, Connection>,
}

/// How a cluster is reached.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Connection {
    pub servers: Vec<String>,
    pub command_config: Option<PathBuf>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub schema_registry: Option<String>,
}

impl Contexts {
    /// Empty without a file, and for a user who may not enter its directory, as after `su` without `-`.
    ///
    /// # Errors
    /// When the file is damaged: a command must not go to another cluster for that.
    pub fn read(home: &Home) -> CliResult<Self> {
        match home.contexts_file().filter(|path| path.exists()) {
            Some(path) => Self::read_file(&path),
            None => Ok(Self::default()),
        }
    }

    fn read_file(path: &Path) -> CliResult<Self> {
        let wrong = |why: &dyn std::fmt::Display| {
            CliError::usage(format!("{}: {why}\n  fix or delete the file, or use --server", path.display()))
        };
        let mut file: Self = serde_json::from_str(&files::read(path)?).map_err(|error| wrong(&error))?;
        for (name, connection) in &mut file.contexts {
            parse_name(name).map_err(|error| wrong(&error))?;
            if connection.servers.is_empty() {
                return Err(wrong(&format_args!("context {name} has no servers")));
            }
            for server in &mut connection.servers {
                *server = server_address(server).map_err(|error| wrong(&error))?;
            }
        }
        Ok(file)
    }

    /// Reads the file, changes it and replaces it. Other commands that do so wait meanwhile.
    pub fn change(home: &Home, change: &mut dyn FnMut(&mut Self) -> CliResult) -> CliResult {
        let homeless = || CliError::usage("cannot locate the contexts file: set HOME or VLTAVA_HOME");
        let path = home.contexts_file().ok_or_else(homeless)?;
        let directory = path.parent().ok_or_else(homeless)?;
        let failed = |error| CliError::failed(format!("{} can't be written: {error}", path.display()));
        fs::create_dir_all(directory).map_err(failed)?;
        let lock = File::open(directory).map_err(failed)?;
        lock.lock().map_err(failed)?;
        let mut contexts = Self::read(home)?;
        change(&mut contexts)?;
        let text = output::json(&contexts)?;
        replace_file_without_reserve(&*RealStorage::shared(), &path, &[text.as_bytes()]).map_err(failed)
    }

    pub fn get(&self, name: &str) -> CliResult<&Connection> {
        self.contexts.get(name).ok_or_else(|| {
            let known: Vec<&str> = self.contexts.keys().map(String::as_str).collect();
            let remedy = match known.is_empty() {
                true => "`vltava context add` makes one".to_owned(),
                false => format!("there are {}", known.join(", ")),
            };
            CliError::new(Failure::NotFound, format!("there is no context '{}': {remedy}", one_line(name)))
        })
    }
}

/// Names go into prompts, file names and commands to copy, so they need no quoting anywhere.
pub fn parse_name(text: &str) -> Result<String, String> {
    let is_plain = text.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c));
    match is_plain && text.starts_with(|c: char| c.is_ascii_alphanumeric()) && text.len() <= NAME_CHARS_MAX {
        true => Ok(text.to_owned()),
        false => Err(format!(
            "`{}` is not a valid context name: begin with a letter or digit, and use at most {NAME_CHARS_MAX} of these, `.`, `_` and `-`",
            one_line(text)
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_damaged_file_is_an_error_that_names_it() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("contexts.json");
        let read = |text: &str| {
            fs::write(&path, text).unwrap();
            Contexts::read_file(&path).map_err(|error| error.to_string())
        };
        let good = r#"{"contexts": {"a": {"servers": ["h:1"]}}}"#;
        assert_eq!(read(&format!("\u{feff}{good}")).unwrap().contexts["a"].servers, ["h:1"]);
        for (text, why) in [
            (String::new(), "line 1"),
            (good.replace("h:1", "h"), "has no port"),
            (good.replace("\"h:1\"", ""), "has no servers"),
            (good.replace("\"a\"", "\"../a\""), "not a valid context name"),
        ] {
            let error = read(&text).unwrap_err();
            assert!(error.contains("contexts.json") && error.contains(why), "{error}");
        }
    }
}
