//! Checks the order of the broker's modules, and that neither they nor the commands have import cycles.
//!
//! Paths are found in the source text: those that begin with `crate`, `super` or `self`, or with a module
//! that the file declares. Macro expansions are not seen. Tests may import everything.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

const LAYERED_SOURCES: [&str; 2] = ["broker/core/src", "broker/groups/src"];
/// These are checked for cycles only.
const OTHER_SOURCES: &[&str] = &[
    "broker/queues/src",
    "broker/services/src",
    "broker/kafka/src",
    "broker/grpc/src",
    "broker/gateway/src",
    "broker/registry/src",
    "broker/tiering/src",
    "broker/mirroring/src",
    "broker/src",
    "server/src",
    "cli/commands/src",
    "controller/src",
    "client/src",
];

/// The layers, lowest first. A module imports modules of its own layer and of lower ones. A submodule that is
/// listed separately is lower than the rest of its folder: it is the interface that others use to talk to the
/// rest.
const LAYERS: &[&[&str]] = &[
    &[
        "admission",
        "batch_admission",
        "channel",
        "client_metrics",
        "clock",
        "cluster_time",
        "configs",
        "connections",
        "damage_tracker",
        "directories",
        "fair_queue",
        "halted_replicas",
        "links",
        "lost_replicas",
        "metrics",
        "move_queue",
        "options",
        "peer_disks",
        "produce_window",
        "rate_limiter",
        "recent_map",
        "remote_store",
        "replication_window",
        "registration",
        "request_memory",
        "retry",
        "shard_calls",
        "slow_writes",
        "tier_state",
        "wake_set",
    ],
    &["controller_client", "peers"],
    &[
        "shard/command",
        "shard/handle",
        "shard/proposal",
        "shard/shared",
        "shard/relief",
        "shard/wake_batching",
    ],
    &["replication/follower"],
    &["state"],
    &["shard"],
    &["connectivity", "replication", "quorum"],
    &["directory_mover", "directory_upkeep", "disk_reports", "requests", "scrubber"],
    &["supervisor"],
    &["coordinators", "limits"],
    &["groups"],
    &["transactions"],
];

pub fn check(root: &Path) -> Vec<String> {
    LAYERED_SOURCES.iter().chain(OTHER_SOURCES).flat_map(|sources| check_crate(root, sources)).collect()
}

fn check_crate(root: &Path, sources: &str) -> Vec<String> {
    let mut files = BTreeMap::new();
    if let Err(error) = read(&root.join(sources), &[], &mut files) {
        return vec![format!("{sources}: {error}")];
    }
    let imports = imports(&files);
    let mut problems = cycles(&imports);
    if LAYERED_SOURCES.contains(&sources) {
        problems.extend(layer_violations(&imports, LAYERS));
    }
    problems.iter().map(|problem| format!("{sources}/{problem}")).collect()
}

/// A module's path below the crate's root.
type Module = Vec<String>;

/// For each file the files that it imports, and the names that it takes from them.
type Imports = BTreeMap<Module, BTreeMap<Module, BTreeSet<String>>>;

/// Reads all modules below a folder, except tests.
fn read(folder: &Path, parent: &[String], files: &mut BTreeMap<Module, String>) -> std::io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        let name = path.file_stem().unwrap_or_default().to_string_lossy().into_owned();
        let is_root = parent.is_empty() && matches!(name.as_str(), "lib" | "main");
        if matches!(name.as_str(), "tests" | "testing") || is_root {
            continue;
        }
        let module: Module = parent.iter().cloned().chain((name != "mod").then_some(name)).collect();
        if path.is_dir() {
            read(&path, &module, files)?;
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            files.insert(module, fs::read_to_string(&path)?);
        }
    }
    Ok(())
}

fn imports(files: &BTreeMap<Module, String>) -> Imports {
    let mut imports = Imports::new();
    for (module, text) in files {
        let imported = imports.entry(module.clone()).or_default();
        for path in paths(&tokens(text), module) {
            // The file that defines or re-exports the path's last item.
            let file =
                (1..=path.len()).rev().map(|length| &path[..length]).find(|file| files.contains_key(*file));
            if let Some(file) = file.filter(|file| !is_within(file, module) && !is_within(module, file)) {
                let name = path.get(file.len()).cloned().unwrap_or_else(|| "self".to_owned());
                imported.entry(file.to_vec()).or_default().insert(name);
            }
        }
    }
    imports
}

/// Whether a module is `other` or a descendant of it. A folder and its submodules may import each other.
fn is_within(module: &[String], other: &[String]) -> bool {
    module.starts_with(other)
}

/// The tokens of a source file, without comments, strings, and the test module at its end.
fn tokens(text: &str) -> Vec<&str> {
    let code = text.split("\n#[cfg(test)]\nmod tests {").next().unwrap_or_default();
    let mut tokens = Vec::new();
    for line in code.lines() {
        let mut rest = line;
        while let Some(first) = rest.chars().next() {
            let is_word = |c: char| c.is_alphanumeric() || c == '_';
            let length = match first {
                _ if rest.starts_with("//") => break,
                _ if rest.starts_with("::") => 2,
                // The continuation lines of a string are read as code; they name no modules.
                '"' => rest[1..].find('"').map_or(rest.len(), |end| end + 2),
                _ if is_word(first) => rest.find(|c| !is_word(c)).unwrap_or(rest.len()),
                _ => first.len_utf8(),
            };
            let (token, after) = rest.split_at(length);
            if !token.trim().is_empty() && first != '"' {
                tokens.push(token);
            }
            rest = after;
        }
    }
    tokens
}

/// All paths from the crate's root that a file names.
fn paths(tokens: &[&str], module: &[String]) -> Vec<Module> {
    let declared: BTreeSet<&str> = tokens
        .windows(3)
        .filter(|tokens| tokens[0] == "mod" && tokens[2] == ";")
        .map(|tokens| tokens[1])
        .collect();
    let mut found = Vec::new();
    for (start, token) in tokens.iter().enumerate() {
        let is_inner = start > 0 && tokens[start - 1] == "::";
        if is_inner || tokens.get(start + 1) != Some(&"::") {
            continue;
        }
        let base = match *token {
            "crate" => Vec::new(),
            "self" => module.to_vec(),
            "super" => module[..module.len().saturating_sub(1)].to_vec(),
            child if declared.contains(child) => module.iter().cloned().chain([child.to_owned()]).collect(),
            _ => continue,
        };
        branches(&tokens[start + 2..], base, &mut found);
    }
    found
}

/// Follows one path and each of its branches in braces; returns the number of tokens consumed.
fn branches(tokens: &[&str], mut base: Module, found: &mut Vec<Module>) -> usize {
    let mut read = 0;
    loop {
        match tokens.get(read) {
            Some(&"{") => {
                read += 1;
                while let Some(token) = tokens.get(read).filter(|token| **token != "}") {
                    read +=
                        if *token == "," { 1 } else { branches(&tokens[read..], base.clone(), found).max(1) };
                }
                return read + 1;
            }
            Some(&"super") => _ = base.pop(),
            Some(&"self") => {}
            Some(name) => base.push((*name).to_owned()),
            None => break,
        }
        read += 1;
        if tokens.get(read) != Some(&"::") {
            break;
        }
        read += 1;
    }
    found.push(base);
    // Skip `as` and the alias.
    if tokens.get(read) == Some(&"as") { read + 2 } else { read }
}

fn layer_violations(imports: &Imports, layers: &[&[&str]]) -> Vec<String> {
    let position = |path: &str| layers.iter().position(|layer| layer.contains(&path));
    // The layer of the longest listed prefix.
    let layer =
        |module: &Module| (1..=module.len()).rev().find_map(|length| position(&module[..length].join("/")));
    let mut problems = Vec::new();
    for (module, imported) in imports {
        let Some(own) = layer(module) else {
            problems.push(format!("{}: no layer in xtask/src/modules.rs has it", file(module)));
            continue;
        };
        for (other, names) in imported {
            if layer(other).is_some_and(|other| other > own) {
                problems.push(format!(
                    "{}: may not import from {}: {}",
                    file(module),
                    file(other),
                    list(names)
                ));
            }
        }
    }
    problems
}

/// The imports that are part of a cycle.
fn cycles(imports: &Imports) -> Vec<String> {
    let reached: BTreeMap<&Module, BTreeSet<&Module>> =
        imports.keys().map(|module| (module, reachable(imports, module))).collect();
    let mut problems = Vec::new();
    for (module, imported) in imports {
        for (other, names) in imported.iter().filter(|(other, _)| reached[other].contains(module)) {
            problems.push(format!("{}: a cycle with {}: {}", file(module), file(other), list(names)));
        }
    }
    problems
}

fn reachable<'a>(imports: &'a Imports, from: &Module) -> BTreeSet<&'a Module> {
    let mut reached = BTreeSet::new();
    let mut open: Vec<&Module> = imports[from].keys().collect();
    while let Some(module) = open.pop() {
        if reached.insert(module) {
            open.extend(imports[module].keys());
        }
    }
    reached
}

fn file(module: &Module) -> String {
    module.join("/")
}

fn list(names: &BTreeSet<String>) -> String {
    names.iter().map(String::as_str).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn files(files: &[(&str, &str)]) -> BTreeMap<Module, String> {
        let module = |name: &str| name.split('/').map(str::to_owned).collect();
        files.iter().map(|(name, text)| (module(name), (*text).to_owned())).collect()
    }

    #[test]
    fn the_broker_keeps_its_layers() {
        assert_eq!(check(&crate::root()), Vec::<String>::new());
    }

    #[test]
    fn imports_are_found_however_they_are_written() {
        let all = files(&[
            (
                "a",
                "use crate::{b::{self as other, B}, c::d::*};\nmod e;\nfn f() { e::f(); /* */ super::b::g() }",
            ),
            ("a/e", "use super::super::c::C; // crate::x::X\nconst TEXT: &str = \"crate::b\";"),
            ("b", ""),
            ("c", ""),
            ("c/d", "//! D.\n#[cfg(test)]\nmod tests {\n    use crate::a::A;\n}"),
        ]);
        let found: Vec<_> = imports(&all)
            .iter()
            .flat_map(|(from, to)| {
                to.iter().map(|(to, names)| format!("{} {}: {}", from.join("/"), to.join("/"), list(names)))
            })
            .collect();
        assert_eq!(found, ["a b: B, g, self", "a c/d: *", "a/e c: C"]);
    }

    #[test]
    fn upward_imports_and_cycles_are_reported() {
        let all = files(&[
            ("low", "use crate::high::High;"),
            ("high", "use crate::middle::Middle;"),
            ("middle", "use crate::low::Low;"),
            ("alone", "use crate::low::Low;"),
        ]);
        let imports = imports(&all);
        let upwards = layer_violations(&imports, &[&["low", "alone"], &["middle", "high"]]);
        assert_eq!(upwards, ["low: may not import from high: High"]);
        assert_eq!(cycles(&imports).len(), 3);
        assert_eq!(layer_violations(&imports, &[&["low", "high", "middle"]]).len(), 1, "one has no layer");
    }
}
