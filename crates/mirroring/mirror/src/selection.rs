//! Selects topics or groups by regular expressions that match whole names.

use vltava_coordinator::Expression;
use vltava_model::{Refusal, topic_name};

/// Kafka's brokers keep their own state in these, in addition to the topics that Vltava reserves.
const KAFKA_BROKER_TOPICS: [&str; 2] = ["__cluster_metadata", "__remote_log_metadata"];

#[derive(Clone, Debug)]
pub struct Selection {
    include: Vec<Expression>,
    exclude: Vec<Expression>,
}

impl Selection {
    /// Stands in a pattern for a name that its reader may not describe. No topic can have this name.
    pub const HIDDEN: &str = "<hidden>";

    /// Hides each alternative of a pattern that is a plain name, as in `orders|payroll`.
    pub fn hide_names(pattern: &str, may_describe: impl Fn(&str) -> bool) -> String {
        let shown = pattern.split('|').map(|part| {
            let bare =
                part.trim_start_matches(['^', '(']).trim_start_matches("?:").trim_end_matches(['$', ')']);
            let name = bare.replace("\\.", ".");
            let is_name = !name.is_empty() && !name.contains(|it| r"\*+?()[]{}^$".contains(it));
            if is_name && !may_describe(&name) { part.replace(bare, Self::HIDDEN) } else { part.to_owned() }
        });
        Vec::from_iter(shown).join("|")
    }

    /// # Errors
    /// `INVALID_REGULAR_EXPRESSION`, with the pattern.
    pub fn new(include: &[String], exclude: &[String]) -> Result<Self, Refusal> {
        Ok(Self { include: compile(include)?, exclude: compile(exclude)? })
    }

    pub fn matches(&self, name: &str) -> bool {
        self.include.iter().any(|pattern| pattern.matches(name))
            && !self.exclude.iter().any(|pattern| pattern.matches(name))
    }

    /// Like [`Self::matches`], but never selects the brokers' internal topics.
    pub fn matches_topic(&self, name: &str) -> bool {
        !topic_name::RESERVED.contains(&name) && !KAFKA_BROKER_TOPICS.contains(&name) && self.matches(name)
    }
}

fn compile(patterns: &[String]) -> Result<Vec<Expression>, Refusal> {
    let compiled = patterns.iter().map(|pattern| {
        Expression::new(pattern).map_err(|refusal| {
            let what =
                format!("invalid pattern {pattern:?} (to match every name, write '.*'): {}", refusal.message);
            Refusal::new(refusal.code, what)
        })
    });
    compiled.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_names_in_a_pattern_are_hidden() {
        let shown = Selection::hide_names(r"orders|pay\.roll|logs-.*|audit", |name| name == "orders");
        assert_eq!(shown, "orders|<hidden>|logs-.*|<hidden>");
        assert!(Selection::new(&[shown], &[]).unwrap().matches("orders"));
        assert_eq!(Selection::hide_names("^(?:a|b)$|(c)", |_| false), "^(?:<hidden>|<hidden>)$|(<hidden>)");
    }

    #[test]
    fn patterns_match_whole_names_and_no_internal_topic() {
        let selection = Selection::new(&["orders".into(), "_.*".into()], &[".*-tmp".into()]).unwrap();
        let names =
            ["orders", "orders-2", "_schemas", "_a-tmp", "__consumer_offsets", "__remote_log_metadata"];
        assert_eq!(names.map(|name| selection.matches_topic(name)), [true, false, true, false, false, false]);
        assert!(Selection::new(&["*".into()], &[]).unwrap_err().message.contains("'.*'"));
    }
}
