//! Why a request or an object is of no use.

/// A store may answer with a whole page, or with a line for each of a thousand objects.
const CAUSE_CHARS_MAX: usize = 400;

/// Each names its object by its whole address.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum StoreError {
    #[error("{0} is missing")]
    Missing(String),
    #[error("{0} exists already")]
    Exists(String),
    #[error("{object} is damaged: {reason}")]
    Damaged { object: String, reason: &'static str },
    #[error("{0} was written by a later release: start a newer one")]
    NewerFormat(String),
    #[error(
        "the store refuses access to {object}: check the credentials in the environment and their permissions ({cause})"
    )]
    Denied { object: String, cause: String },
    #[error("the store can't {verb} {object}: {cause}")]
    Failed { verb: &'static str, object: String, cause: String },
    #[error(
        "{0} replaces an object that was to be created only if it did not exist, so two leaders could overwrite each \
         other: use a store or a bucket that supports conditional writes"
    )]
    IgnoresConditions(String),
}

/// An error with its causes, on one short line, without the queries of addresses: they may hold a signature.
pub(super) fn describe(error: &dyn std::error::Error) -> String {
    let mut text = String::new();
    for error in std::iter::successors(Some(error), |error| error.source()) {
        let cause = error.to_string();
        if !text.contains(&cause) {
            text = if text.is_empty() { cause } else { format!("{text}: {cause}") };
        }
    }
    let words = text.split_whitespace().map(|word| match word.split_once('?') {
        Some((address, _)) if address.contains("://") => address,
        _ => word,
    });
    let line = words.collect::<Vec<_>>().join(" ");
    let mut short: String = line.chars().filter(|it| !it.is_control()).take(CAUSE_CHARS_MAX).collect();
    if line.chars().nth(CAUSE_CHARS_MAX).is_some() {
        short.push('…');
    }
    short
}

#[cfg(test)]
mod tests {
    use std::io::Error;

    use super::*;

    #[test]
    fn causes_are_short_and_have_no_signatures() {
        let signed = Error::other("GET https://example.com/a?sig=secret failed\n\u{1b}badly");
        assert_eq!(describe(&signed), "GET https://example.com/a failed badly");
        assert_eq!(describe(&Error::other("ž ".repeat(1 << 20))).chars().count(), CAUSE_CHARS_MAX + 1);
    }
}
