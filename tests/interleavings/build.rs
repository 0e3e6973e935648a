//! Copies the product's source files, and replaces their locks, atomics, threads and clock with ones that a test
//! can schedule. It also inserts the mutants, which are inactive by default. Line numbers stay the same.

#[path = "src/mutants.rs"]
#[allow(dead_code)]
mod mutants;

use std::path::{Path, PathBuf};
use std::{env, fs, io};

/// Each module's name, and its root file. The files next to a `lib.rs` or `mod.rs` are copied too.
const MODULES: &[(&str, &str)] = &[
    ("vltava_threads", "crates/foundations/threads/src/lib.rs"),
    ("durability", "crates/logs/commitlog/src/durability/mod.rs"),
    ("relief", "broker/core/src/shard/relief.rs"),
    ("threads", "broker/core/src/shard/worker/threads.rs"),
    ("published_offsets", "broker/core/src/shard/shared/published_offsets.rs"),
];

/// Shuttle treats every atomic as sequentially consistent, so it would not notice a weaker ordering in these.
const SEQUENTIALLY_CONSISTENT: &[&str] = &["src/notifier.rs", "src/queue.rs", "shard/relief.rs"];

fn main() -> io::Result<()> {
    let out = PathBuf::from(env::var_os("OUT_DIR").expect("Cargo sets it"));
    for (module, root) in MODULES {
        let root = Path::new("../..").join(root);
        let copy_of = |file: &Path| out.join(module).join(file.file_name().unwrap_or_default());
        fs::create_dir_all(out.join(module))?;
        for file in files_of(&root)? {
            println!("cargo::rerun-if-changed={}", file.display());
            fs::write(copy_of(&file), rewrite(&file, &fs::read_to_string(&file)?))?;
        }
        let declaration = format!("#[allow(warnings)] #[path = {:?}] pub mod {module};", copy_of(&root));
        fs::write(out.join(format!("{module}.rs")), declaration)?;
    }
    Ok(())
}

fn files_of(root: &Path) -> io::Result<Vec<PathBuf>> {
    if !root.ends_with("lib.rs") && !root.ends_with("mod.rs") {
        return Ok(vec![root.to_owned()]);
    }
    let entries = fs::read_dir(root.with_file_name(""))?.collect::<io::Result<Vec<_>>>()?;
    Ok(entries.iter().map(fs::DirEntry::path).filter(|path| path.is_file()).collect())
}

fn rewrite(file: &Path, source: &str) -> String {
    if SEQUENTIALLY_CONSISTENT.iter().any(|name| file.ends_with(name)) {
        let mut orderings = source.split("Ordering::").skip(1);
        assert!(orderings.all(|rest| rest.starts_with("SeqCst")), "{} must use SeqCst", file.display());
    }
    let mut text = source
        .replace("#[cfg(test)]", "#[cfg(false)]")
        .replace("std::thread", "shuttle::thread")
        .replace("vltava_threads::", "crate::vltava_threads::");
    if file.starts_with("../../crates/foundations/threads") {
        text = text.replace("crate::", "super::");
    }
    for (number, mutant) in mutants::ALL.iter().enumerate().filter(|(_, it)| file.ends_with(it.file)) {
        let mutants::Mutant { correct, broken, .. } = mutant;
        assert_eq!(text.matches(correct).count(), 1, "update the mutant of `{correct}` in src/mutants.rs");
        text = text.replace(
            correct,
            &format!("(if crate::is_mutated({number}) {{ {broken} }} else {{ {correct} }})"),
        );
    }
    match file.file_name().and_then(|name| name.to_str()) {
        Some("published_offsets.rs") => text.replace("std::sync", "loom::sync"),
        // Statics outlive an execution, and counters would only add irrelevant thread switches.
        Some("simulator.rs" | "idle_hook.rs" | "metrics.rs") => text,
        _ => text
            .replace("std::sync", "crate::sync")
            .replace("thread::park_timeout", "crate::clock::park_timeout")
            .replace("Instant::now()", "crate::clock::now()"),
    }
}
