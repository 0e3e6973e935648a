//! This crate has no code. Its manifest enables every feature that any crate of the workspace uses.
//!
//! Cargo chooses features by the selected packages, so `cargo run`, `cargo test -p NAME` and `cargo test --workspace` would each
//! compile other variants of most crates. This crate is a default member and a dev-dependency of all others, so those commands
//! share one build. A release, `cargo install` and programs that use the client never select it, and get no test features.
//! `cargo xtask check` names the features that the manifest lacks.
