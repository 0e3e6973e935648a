//! The house rules that can be checked mechanically: file headers, file sizes, and markers of unfinished
//! work.

use std::fs;
use std::path::{Path, PathBuf};

/// The most lines that a file may have before its tests.
const LINES_MAX: usize = 800;

/// Folders that are not ours to check.
const SKIP: &[&str] = &["target", ".git"];

/// Checks every source file below `root`.
pub fn check(root: &Path) -> Vec<String> {
    source_files(root).iter().flat_map(|path| check_file(path)).collect()
}

/// The Rust files below a folder, in order.
pub fn source_files(folder: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    collect(folder, &mut files);
    files.sort();
    files
}

fn collect(dir: &Path, files: &mut Vec<PathBuf>) {
    let Ok(entries) = fs::read_dir(dir) else { return };
    for entry in entries.flatten() {
        let path = entry.path();
        let name = entry.file_name();
        if path.is_dir() {
            if !SKIP.iter().any(|skip| name == *skip) {
                collect(&path, files);
            }
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            files.push(path);
        }
    }
}

fn check_file(path: &Path) -> Vec<String> {
    match fs::read_to_string(path) {
        Ok(text) => {
            check_text(&text).into_iter().map(|problem| format!("{}: {problem}", path.display())).collect()
        }
        Err(error) => vec![format!("{}: {error}", path.display())],
    }
}

fn check_text(text: &str) -> Vec<String> {
    let mut problems = Vec::new();
    if !text.starts_with("//!") {
        problems.push("opens without a `//!` header that says why it exists".to_owned());
    }
    let lines = text.lines().take_while(|line| !line.starts_with("#[cfg(test)]")).count();
    if lines > LINES_MAX {
        problems.push(format!("has {lines} lines without tests, the limit is {LINES_MAX}"));
    }
    for (number, line) in text.lines().enumerate() {
        let is_unfinished = ["TODO", "FIXME", "XXX"].iter().any(|word| line.contains(&format!("// {word}")));
        if is_unfinished {
            problems.push(format!("line {}: unfinished work belongs in an issue", number + 1));
        }
    }
    problems
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sources_are_tidy() {
        assert_eq!(check(&crate::root()), Vec::<String>::new());
    }

    #[test]
    fn untidiness_is_found() {
        assert_eq!(check_text("//! Fine.\nfn f() {}\n"), Vec::<String>::new());
        assert_eq!(check_text("fn f() {}\n").len(), 1);
        assert_eq!(check_text(&format!("//! Long.\n{}", "x\n".repeat(900))).len(), 1);
        assert_eq!(check_text(&format!("//! Left.\n// {}: later\n", "TODO")).len(), 1);
    }
}
