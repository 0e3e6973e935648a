//! The schema registry as the commands, the console and backups use it.

mod backups;
mod benchmarks;
mod copied_records;
mod files;
mod import;
mod permissions;
