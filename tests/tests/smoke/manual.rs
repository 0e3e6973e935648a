//! Checks the manual against the project: links and paths resolve, every page, metric and alert is listed, and
//! the log lines that the troubleshooting page explains are in the code.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

/// The folders with the product's source code.
const SOURCES: [&str; 9] =
    ["admin", "broker", "cli", "client", "console", "controller", "crates", "raft-store", "server"];

/// These have the prefix `vltava_`, but are no metrics.
const LOG_TARGETS: [&str; 1] = ["audit"];

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").canonicalize().expect("the workspace's folder")
}

fn files_below(folder: &Path, extension: &str) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in fs::read_dir(folder).expect("a folder").map(|entry| entry.expect("an entry").path()) {
        if entry.is_dir() {
            files.extend(files_below(&entry, extension));
        } else if entry.extension().is_some_and(|found| found == extension) {
            files.push(entry);
        }
    }
    files
}

fn pages() -> Vec<(PathBuf, String)> {
    let root = root();
    let mut pages = files_below(&root.join("docs"), "md");
    pages.extend(["README.md", "ARCHITECTURE.md", "CHANGELOG.md", "SECURITY.md"].map(|name| root.join(name)));
    pages.extend(["sim", "chaos", "fuzz"].map(|tool| root.join("tests").join(tool).join("README.md")));
    pages.extend(files_below(&root.join("examples"), "md"));
    pages.into_iter().map(|path| (path.clone(), fs::read_to_string(path).expect("a page"))).collect()
}

/// The text without code blocks.
fn prose(page: &str) -> String {
    let outside = |(number, part): (usize, &'_ str)| (number % 2 == 0).then(|| part.to_owned());
    page.split("```").enumerate().filter_map(outside).collect()
}

/// The inline code spans of a text.
fn spans(text: &str) -> impl Iterator<Item = &str> {
    text.split('`').skip(1).step_by(2)
}

/// The anchors of a page's headings, as GitHub makes them.
fn anchors(page: &str) -> BTreeSet<String> {
    let headings = page.lines().filter(|line| line.starts_with('#'));
    let is_kept = |c: &char| c.is_alphanumeric() || matches!(c, ' ' | '-' | '_');
    headings
        .map(|line| line.trim_start_matches('#').trim().to_lowercase())
        .map(|heading| heading.chars().filter(is_kept).collect::<String>().replace(' ', "-"))
        .collect()
}

#[test]
fn links_resolve() {
    let pages = pages();
    let mut broken = Vec::new();
    for (path, page) in &pages {
        // Inline code, such as a Kerberos rule, may look like a link.
        let text: String = prose(page).split('`').step_by(2).collect();
        for target in text.split("](").skip(1).filter_map(|rest| rest.split(')').next()) {
            let (file, anchor) = target.split_once('#').unwrap_or((target, ""));
            if file.contains("://") {
                continue;
            }
            let linked = match file {
                "" => path.clone(),
                _ => path.parent().expect("a folder").join(file),
            };
            let has_anchor =
                || fs::read_to_string(&linked).is_ok_and(|page| anchors(&prose(&page)).contains(anchor));
            if !linked.exists() || !anchor.is_empty() && !has_anchor() {
                broken.push(format!("{}: {target}", path.display()));
            }
        }
    }
    assert!(broken.is_empty(), "{broken:#?}");
}

#[test]
fn folders_and_files_of_the_code_are_where_the_manual_says() {
    let root = root();
    let tops: Vec<String> = fs::read_dir(&root)
        .expect("a folder")
        .map(|entry| entry.expect("an entry"))
        .filter(|entry| entry.path().is_dir())
        .map(|entry| format!("{}/", entry.file_name().to_string_lossy()))
        .filter(|name| name != "target/")
        .collect();
    let mut missing = Vec::new();
    for page in ["ARCHITECTURE.md", "docs/contributing/contributing.md"] {
        let text = prose(&fs::read_to_string(root.join(page)).expect("a page"));
        let named = spans(&text).filter(|span| tops.iter().any(|top| span.starts_with(top.as_str())));
        let paths = named.filter_map(|span| span.split(' ').next());
        missing.extend(paths.filter(|path| !root.join(path).exists()).map(|path| format!("{page}: {path}")));
    }
    assert!(missing.is_empty(), "{missing:#?}");
}

/// The product's source code without tests, with each string literal joined into one line.
fn code() -> String {
    code_of(|_| true)
}

fn code_of(is_included: impl Fn(&Path) -> bool) -> String {
    let root = root();
    let mut code = String::new();
    let sources = SOURCES.iter().flat_map(|source| files_below(&root.join(source), "rs"));
    for source in sources.filter(|source| is_included(source) && !source.to_string_lossy().contains("/tests"))
    {
        let text = fs::read_to_string(source).expect("a source");
        let product = text.split("#[cfg(test)]\nmod tests").next().unwrap_or_default();
        // A backslash at the end of a line continues a string literal.
        let mut parts = product.split("\\\n");
        code.push_str(parts.next().unwrap_or_default());
        parts.for_each(|part| code.push_str(part.trim_start()));
    }
    code
}

#[test]
fn every_metric_is_explained() {
    let page = fs::read_to_string(root().join("docs/reference/metrics.md")).expect("the page");
    let is_name = |text: &&str| !text.is_empty() && text.chars().all(|c| c.is_ascii_lowercase() || c == '_');
    let names = |text: &str, quote: char| -> BTreeSet<String> {
        let beginning = format!("{quote}vltava_");
        let begun = text.split(&beginning).skip(1).filter_map(|rest| rest.split([quote, '{']).next());
        begun.filter(is_name).filter(|name| !LOG_TARGETS.contains(name)).map(str::to_owned).collect()
    };
    let explained = names(&page, '`');
    // The internal SQL functions and the loggers have the same prefix.
    let others = ["admin/query", "crates/nodes/node/src/telemetry"].map(|folder| root().join(folder));
    let counted = names(&code_of(|source| !others.iter().any(|folder| source.starts_with(folder))), '"');
    let differ: Vec<_> = explained.symmetric_difference(&counted).collect();
    assert!(differ.is_empty(), "either in the code or on the page: {differ:#?}");
}

#[test]
fn explained_log_lines_exist_in_the_code() {
    let code = code();
    let page = fs::read_to_string(root().join("docs/operating/troubleshooting.md")).expect("the page");
    let headings = page.lines().filter(|line| line.starts_with("### "));
    let lines: Vec<&str> = headings.map(|line| line.trim_matches(['#', ' ', '`'])).collect();
    assert!(!lines.is_empty());
    let is_printed = |line: &&&str| line.split('…').all(|part| code.contains(part.trim()));
    let unknown: Vec<_> = lines.iter().filter(|line| !is_printed(line)).collect();
    assert!(unknown.is_empty(), "no such line is in the code: {unknown:#?}");
}

fn alert_rules() -> String {
    fs::read_to_string(root().join("deploy/prometheus/vltava-alerts.yml")).expect("the rules")
}

#[test]
fn pages_named_in_messages_and_alerts_exist() {
    let text = [code(), alert_rules()].join("\n");
    let missing: BTreeSet<&str> = text
        .lines()
        .filter(|line| !line.trim_start().starts_with("//"))
        .flat_map(|line| line.split(|c: char| !c.is_ascii_alphanumeric() && !"/-.".contains(c)))
        .map(|word| word.trim_end_matches('.'))
        .filter(|word| word.starts_with("docs/") && !root().join(word).exists())
        .collect();
    assert!(missing.is_empty(), "{missing:#?}");
}

#[test]
fn the_index_links_to_every_page() {
    let docs = root().join("docs");
    let index = fs::read_to_string(docs.join("README.md")).expect("the index");
    let sections = ["getting-started", "concepts", "developing", "operating", "reference", "contributing"];
    let unlisted: Vec<String> = sections
        .iter()
        .flat_map(|section| files_below(&docs.join(section), "md"))
        .map(|page| format!("({})", page.strip_prefix(&docs).expect("a page of the manual").display()))
        .filter(|link| !index.contains(link))
        .collect();
    assert!(unlisted.is_empty(), "{unlisted:#?}");
}

#[test]
fn every_alert_is_explained() {
    let rules = alert_rules();
    let page = prose(&fs::read_to_string(root().join("docs/operating/alerts.md")).expect("the page"));
    let defined: BTreeSet<&str> =
        rules.lines().filter_map(|line| line.trim().strip_prefix("- alert: ")).collect();
    let explained: BTreeSet<&str> = spans(&page).filter(|span| span.starts_with("Vltava")).collect();
    assert_eq!(defined, explained);
}
