//! The files of a support bundle, and what is missing in it.

use std::collections::BTreeMap;

use crate::exit::CliError;

#[derive(Default)]
pub struct Bundle {
    /// By path.
    pub files: BTreeMap<String, Vec<u8>>,
    /// What could not be had, or not all of it, with the reason.
    pub missing: Vec<(String, CliError)>,
}

impl FromIterator<Self> for Bundle {
    fn from_iter<T: IntoIterator<Item = Self>>(parts: T) -> Self {
        let mut bundle = Self::default();
        for part in parts {
            bundle.files.extend(part.files);
            bundle.missing.extend(part.missing);
        }
        bundle
    }
}
