//! Clients' regular expressions in RE2's dialect, matched against whole names.

mod re2;

use regex::bytes::{Regex, RegexBuilder};
use vltava_model::{ErrorCode, Refusal};

/// Memory limit of one compiled expression, in bytes.
const MAX_MEMORY: usize = 1 << 20;
/// Length limit in bytes: Kafka's formats can't store longer strings.
const MAX_LENGTH: usize = i16::MAX as usize;

#[derive(Clone, Debug)]
pub struct Expression(Regex);

impl Expression {
    /// Compiles an expression. Matching takes time linear in the name's length, for any expression.
    ///
    /// # Errors
    /// `INVALID_REGULAR_EXPRESSION`
    pub fn new(text: &str) -> Result<Self, Refusal> {
        let invalid = |why: String| Refusal::new(ErrorCode::InvalidRegularExpression, why);
        if text.len() > MAX_LENGTH {
            return Err(invalid(format!(
                "a regular expression of {} bytes exceeds the limit of {MAX_LENGTH}",
                text.len()
            )));
        }
        let build = |text: &str| {
            RegexBuilder::new(text).unicode(false).size_limit(MAX_MEMORY).dfa_size_limit(MAX_MEMORY).build()
        };
        let text = &re2::translate(text).map_err(|error| invalid(error.to_string()))?;
        // Compile it alone first: the added anchors must not turn an invalid expression into a valid one. The
        // newline ends a trailing comment.
        let whole = build(text)
            .and_then(|_| build(&format!("^(?:{text})$")).or_else(|_| build(&format!("^(?:{text}\n)$"))));
        whole.map(Self).map_err(|error| invalid(format!("the regular expression can't be used: {error}")))
    }

    /// Whether it matches the whole name.
    pub fn matches(&self, name: &str) -> bool {
        self.0.is_match(name.as_bytes())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_expression_matches_whole_names() {
        let matches = |text: &str, name: &str| Expression::new(text).unwrap().matches(name);
        assert!(matches("orders.*", "orders-eu") && matches("a|b", "b") && matches("(?x) a # comment", "a"));
        assert!(!matches("orders", "orders-eu") && !matches("a|b", "ab") && !matches("b", "ab"));
    }

    #[test]
    fn expressions_are_read_as_re2_reads_them() {
        for (text, matched, others) in [
            // Java's `Pattern.quote`.
            (r"\Qorders.eu\E", &["orders.eu"][..], &["ordersxeu"][..]),
            (r"\Qa.b\E.*|\Qc", &["a.b", "a.bc", "c"], &["axb", "cc"]),
            (r"\p{L}+", &["orders"], &["orders1", "a-b"]),
            (r"\pL\pN", &["a1"], &["11", "aa"]),
            (r"\p{Lu}\P{Lu}\p{^Lu}", &["Ab1"], &["AB1", "abc"]),
            (r"[\p{Nd}_]+", &["1_2"], &["a"]),
            (r"[^\p{L}]+", &["1-2"], &["1a"]),
            (r"\p{Greek}|\p{Latin}", &["a"], &["1"]),
            (r"\P{Greek}+", &["a1"], &[]),
            (r"[[:alpha:]-]+", &["a-b"], &["a1"]),
            (r"[[a&&b]+", &["ab"], &["c"]),
            (r"[a-c&-]+", &["a-b"], &["d"]),
            (r"[]a.]+", &["a."], &["b"]),
            (r"[\w-.]+", &["a-b."], &["a,b"]),
            (r"[\w.]+\C", &["a.b-"], &["-"]),
            (r"[\x{61}-\x63]+", &["abc"], &["d"]),
            (r"orders(?:-eu)?\d{2,}", &["orders-eu12"], &["orders1"]),
        ] {
            let expression = Expression::new(text).unwrap_or_else(|error| panic!("{text}: {error}"));
            assert!(matched.iter().all(|name| expression.matches(name)), "{text} matches {matched:?}");
            assert!(!others.iter().any(|name| expression.matches(name)), "{text} does not match {others:?}");
        }
        for (text, cause) in
            [(r"\p{Grek}", "Grek"), (r"\p", "a letter"), ("[a", "no closing ]"), (r"\p{L", "braces")]
        {
            let refusal = Expression::new(text).unwrap_err();
            assert!(refusal.message.contains(cause), "{text}: {refusal}");
        }
    }

    #[test]
    fn invalid_or_oversized_expressions_are_rejected() {
        let long = "x".repeat(MAX_LENGTH + 1);
        for text in ["(", "a)(b", "(a", r"(.*)\1", "((a{1000}){1000}){1000}", &long] {
            let code = Expression::new(text).map(drop).map_err(|refusal| refusal.code);
            assert_eq!(code, Err(ErrorCode::InvalidRegularExpression));
        }
    }
}
