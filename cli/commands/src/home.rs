//! Where the command line keeps a user's files: contexts, the offsets from before a reset, past queries, and the
//! mount points of the user's nodes.

use std::ffi::OsString;
use std::path::PathBuf;

/// The default has no directories, so only a real process gets at the user's files, and no unit test.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Home {
    config: Option<PathBuf>,
    state: Option<PathBuf>,
}

impl Home {
    pub fn of_process() -> Self {
        Self::of(|name| std::env::var_os(name))
    }

    /// `VLTAVA_HOME`, or else the directories of the XDG specification.
    fn of(variable: impl Fn(&str) -> Option<OsString>) -> Self {
        let path = |name: &str| variable(name).filter(|value| !value.is_empty()).map(PathBuf::from);
        let directory = |xdg: &str, default: &str| {
            let base =
                || path(xdg).filter(|path| path.is_absolute()).or_else(|| Some(path("HOME")?.join(default)));
            path("VLTAVA_HOME").or_else(|| Some(base()?.join("vltava")))
        };
        Self {
            config: directory("XDG_CONFIG_HOME", ".config"),
            state: directory("XDG_STATE_HOME", ".local/state"),
        }
    }

    pub fn contexts_file(&self) -> Option<PathBuf> {
        Some(self.config.as_ref()?.join("contexts.json"))
    }

    pub fn query_history_file(&self) -> Option<PathBuf> {
        Some(self.state.as_ref()?.join("query-history"))
    }

    pub fn offsets_directory(&self) -> Option<PathBuf> {
        Some(self.state.as_ref()?.join("offsets"))
    }

    pub fn mount_notes_directory(&self) -> Option<PathBuf> {
        Some(self.state.as_ref()?.join("mounts"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn paths(variables: &[(&str, &str)]) -> [String; 2] {
        let home = Home::of(|name| variables.iter().find(|it| it.0 == name).map(|it| it.1.into()));
        [home.contexts_file(), home.offsets_directory()]
            .map(|path| path.unwrap_or_default().display().to_string())
    }

    #[test]
    fn the_own_variable_goes_before_those_of_xdg_and_they_before_home() {
        let defaults = ["/h/.config/vltava/contexts.json", "/h/.local/state/vltava/offsets"];
        assert_eq!(paths(&[("HOME", "/h"), ("VLTAVA_HOME", ""), ("XDG_STATE_HOME", "relative")]), defaults);
        assert_eq!(paths(&[("XDG_CONFIG_HOME", "/c")]), ["/c/vltava/contexts.json", ""]);
        let all = [("HOME", "/h"), ("XDG_CONFIG_HOME", "/c"), ("VLTAVA_HOME", "/v")];
        assert_eq!(paths(&all), ["/v/contexts.json", "/v/offsets"]);
    }
}
