//! Checks the sources and licences of the lock file's dependencies. Works offline, so it checks no
//! advisories.

use std::path::Path;

use serde_json::Value;

use crate::cargo;

/// Licences that a binary under Apache-2.0 may carry, as SPDX names them.
const ALLOWED: &[&str] = &[
    "Apache-2.0",
    "Apache-2.0 WITH LLVM-exception",
    "MIT",
    "BSD-2-Clause",
    "BSD-3-Clause",
    "0BSD",
    "ISC",
    "Zlib",
    "Unicode-3.0",
    "Unlicense",
    // Boost's, which asks less than MIT: the clipboard of the prompt, which only builds for Windows have.
    "BSL-1.0",
    // For data, without conditions on what uses them: a list of root certificates that only builds for WebAssembly have.
    "CDLA-Permissive-2.0",
    // Its copyleft covers only the library's own files.
    "MPL-2.0",
    "MPL-2.0+",
];

/// Checks every package of the lock file and returns the problems.
pub fn check(root: &Path) -> Vec<String> {
    let output = cargo::command(root).args(["metadata", "--format-version", "1", "--locked"]).output();
    let output = match output {
        Ok(output) if output.status.success() => output.stdout,
        Ok(output) => return vec![String::from_utf8_lossy(&output.stderr).into_owned()],
        Err(error) => return vec![format!("cargo metadata: {error}")],
    };
    match serde_json::from_slice::<Value>(&output) {
        Ok(metadata) => problems(&metadata),
        Err(error) => vec![format!("cargo metadata: {error}")],
    }
}

fn problems(metadata: &Value) -> Vec<String> {
    let packages = metadata["packages"].as_array().into_iter().flatten();
    let found: Vec<String> = packages.flat_map(problems_of).collect();
    let is_empty = metadata["packages"].as_array().is_none_or(Vec::is_empty);
    if is_empty { vec!["cargo metadata names no package".to_owned()] } else { found }
}

fn problems_of(package: &Value) -> Vec<String> {
    let text = |field: &str| package[field].as_str().unwrap_or_default();
    let named = format!("{} {}", text("name"), text("version"));
    // A package of this workspace has no source.
    let Some(source) = package["source"].as_str() else { return Vec::new() };
    let mut problems = Vec::new();
    if !source.starts_with("registry+") {
        problems.push(format!(
            "{named} comes from {source}: only released versions from the registry may be used"
        ));
    }
    let licence = text("license");
    if !LicenceParser::new(licence).evaluate() {
        problems.push(format!(
            "{named} is under {licence:?}, which is not on the list in xtask/src/dependencies.rs"
        ));
    }
    problems
}

/// A parser for SPDX expressions; older packages write `/` for OR.
struct LicenceParser {
    tokens: Vec<String>,
    next: usize,
}

impl LicenceParser {
    fn new(expression: &str) -> Self {
        let spaced = expression.replace('/', " OR ").replace('(', " ( ").replace(')', " ) ");
        let mut tokens: Vec<String> = Vec::new();
        let mut words = spaced.split_whitespace();
        while let Some(word) = words.next() {
            match (word, tokens.last_mut()) {
                ("WITH", Some(last)) => *last = format!("{last} WITH {}", words.next().unwrap_or_default()),
                _ => tokens.push(word.to_owned()),
            }
        }
        Self { tokens, next: 0 }
    }

    fn evaluate(mut self) -> bool {
        let allowed = self.parse_or();
        allowed && self.next == self.tokens.len()
    }

    fn take(&mut self, token: &str) -> bool {
        let is_next = self.tokens.get(self.next).is_some_and(|next| next == token);
        self.next += usize::from(is_next);
        is_next
    }

    fn parse_or(&mut self) -> bool {
        let mut allowed = self.parse_and();
        while self.take("OR") {
            allowed |= self.parse_and();
        }
        allowed
    }

    fn parse_and(&mut self) -> bool {
        let mut allowed = self.parse_term();
        while self.take("AND") {
            allowed &= self.parse_term();
        }
        allowed
    }

    fn parse_term(&mut self) -> bool {
        if self.take("(") {
            let allowed = self.parse_or();
            return self.take(")") && allowed;
        }
        let Some(name) = self.tokens.get(self.next) else {
            // The expression ends early: a position that never equals the length rejects it.
            self.next = usize::MAX;
            return false;
        };
        self.next += 1;
        ALLOWED.contains(&name.as_str())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn spdx_expressions_are_evaluated() {
        let allowed = |text: &str| LicenceParser::new(text).evaluate();
        for fine in [
            "MIT",
            "MIT/Apache-2.0",
            "MIT OR GPL-3.0",
            "GPL-3.0 OR MIT",
            "(MIT OR GPL-3.0) AND Unicode-3.0",
            "Apache-2.0 WITH LLVM-exception OR GPL-2.0",
        ] {
            assert!(allowed(fine), "{fine}");
        }
        for wrong in [
            "",
            "GPL-3.0",
            "MIT AND GPL-3.0",
            "(MIT",
            "MIT)",
            "MIT MIT",
            "MIT OR",
            "MIT WITH nothing",
            "AND MIT",
        ] {
            assert!(!allowed(wrong), "{wrong}");
        }
    }

    #[test]
    fn foreign_sources_and_licences_are_reported() {
        let package = |source: Value, licence: &str| json!({"name": "p", "version": "1.0.0", "source": source, "license": licence});
        let found = |packages: Vec<Value>| problems(&json!({ "packages": packages })).len();
        assert_eq!(found(vec![package(json!("registry+x"), "MIT"), package(Value::Null, "")]), 0);
        assert_eq!(found(vec![package(json!("git+x"), "MIT"), package(json!("registry+x"), "GPL-3.0")]), 2);
        assert_eq!(found(vec![]), 1);
    }

    #[test]
    fn the_lock_file_brings_in_nothing_unexpected() {
        assert_eq!(check(&crate::root()), Vec::<String>::new());
    }
}
