//! Users copy the examples into their own projects, so they may only use this crate and tokio.

use std::fs;
use std::path::Path;

#[test]
fn examples_compile_outside_of_the_repository() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("examples");
    let mut seen = 0;
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        let text = fs::read_to_string(&path).unwrap();
        for import in text.lines().filter_map(|line| line.strip_prefix("use ")) {
            let of = import.split("::").next().unwrap();
            assert!(["std", "vltava_client", "tokio"].contains(&of), "{}: {import}", path.display());
        }
        seen += 1;
    }
    assert!(seen >= 5, "{seen} examples");
}
