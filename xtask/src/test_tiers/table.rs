//! The table that assigns tests to tiers. Its own header describes the format.

use std::collections::BTreeSet;

pub const TABLE: &str = ".ci/test-tiers";

/// Any other tier is the path of the file that runs its tests.
pub const RUNNABLE_TIERS: [&str; 2] = ["ci", "extended"];

pub struct Test {
    /// Its crate's folder, relative to the workspace.
    pub folder: String,
    pub name: String,
    pub is_ignored: bool,
    pub is_in_default_program: bool,
}

impl Test {
    fn runs_by_default(&self) -> bool {
        self.is_in_default_program && !self.is_ignored
    }
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Rule<'a> {
    tier: &'a str,
    folder: &'a str,
    prefix: &'a str,
}

impl Rule<'_> {
    fn matches(&self, test: &Test) -> bool {
        let is_eligible = if RUNNABLE_TIERS.contains(&self.tier) {
            // A new benchmark must not join the tier of its module unnoticed.
            !(test.is_ignored && !test.is_in_default_program && self.prefix.ends_with("::"))
        } else {
            test.is_ignored
        };
        is_eligible
            && !test.runs_by_default()
            && test.folder == self.folder
            && test.name.starts_with(self.prefix)
    }
}

/// The scenarios that a change to some folders can affect.
pub struct Feature {
    pub folders: Vec<String>,
    pub scenarios: Vec<String>,
}

pub struct Table<'a> {
    rules: Vec<Rule<'a>>,
    pub features: Vec<Feature>,
}

impl<'a> Table<'a> {
    pub fn parse(text: &'a str) -> Result<Self, String> {
        let mut rules = Vec::new();
        let mut features = Vec::new();
        for line in text.lines().filter(|line| !line.trim().is_empty() && !line.starts_with('#')) {
            let words: Vec<&str> = line.split_whitespace().collect();
            let [tier, folder, _, ..] = words[..] else {
                return Err(format!("{TABLE}: '{line}' is not TIER CRATE PREFIX..."));
            };
            if tier == "feature" {
                let folders = folder.split(',').map(str::to_owned).collect();
                features.push(Feature {
                    folders,
                    scenarios: words[2..].iter().map(ToString::to_string).collect(),
                });
                continue;
            }
            rules.extend(words[2..].iter().map(|word| Rule {
                tier,
                folder,
                prefix: word.trim_end_matches('*'),
            }));
        }
        Ok(Self { rules, features })
    }

    /// `None` for a test of the default tier, or of none.
    pub fn tier_of(&self, test: &Test) -> Option<&str> {
        self.rule_of(test).map(|rule| rule.tier)
    }

    fn rule_of(&self, test: &Test) -> Option<&Rule<'a>> {
        self.rules.iter().filter(|rule| rule.matches(test)).max_by_key(|rule| rule.prefix.len())
    }

    /// Reports tests without a rule, rules without a test, and files that do not run the tests assigned to them.
    pub fn check<'t>(
        &self,
        tests: impl Iterator<Item = &'t Test>,
        read: impl Fn(&str) -> Result<String, String>,
    ) -> Vec<String> {
        let mut problems = Vec::new();
        let mut unused: BTreeSet<&Rule> = self.rules.iter().collect();
        let mut unused_filters: BTreeSet<&String> =
            self.features.iter().flat_map(|it| &it.scenarios).collect();
        for test in tests {
            unused_filters.retain(|filter| test.folder != "tests" || !test.name.starts_with(*filter));
            if test.runs_by_default() {
                continue;
            }
            if let Some(rule) = self.rule_of(test) {
                unused.remove(rule);
            } else {
                problems.push(format!(
                    "{}: the test {} belongs to no tier: add it to {TABLE}",
                    test.folder, test.name
                ));
            }
        }
        problems.extend(
            unused_filters
                .iter()
                .map(|it| format!("{TABLE}: a feature's '{it}' selects no scenario: correct or remove it")),
        );
        for Rule { tier, folder, prefix } in unused {
            problems
                .push(format!("{TABLE}: '{tier} {folder} {prefix}' selects no test: correct or remove it"));
        }
        for Rule { tier, prefix, .. } in self.rules.iter().filter(|rule| !RUNNABLE_TIERS.contains(&rule.tier))
        {
            let filter = prefix.trim_end_matches("::").rsplit("::").next().unwrap_or(prefix);
            match read(tier) {
                Ok(script) if script.contains(filter) => {}
                Ok(_) => {
                    problems.push(format!("{TABLE} assigns {prefix} to {tier}, which does not mention it"))
                }
                Err(error) => {
                    problems.push(format!("{TABLE}: a tier is `ci`, `extended` or a file: {error}"))
                }
            }
        }
        problems
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn scenario(name: &str) -> Test {
        Test { folder: "tests".into(), name: name.into(), is_ignored: false, is_in_default_program: false }
    }

    fn problems(table: &str, tests: &[Test]) -> String {
        Table::parse(table).unwrap().check(tests.iter(), |_| Ok("measure speed".into())).join("\n")
    }

    #[test]
    fn the_longest_prefix_in_the_same_crate_decides() {
        let table = Table::parse("extended tests kills::slow\nci tests kills::\nci other *").unwrap();
        assert_eq!(table.tier_of(&scenario("kills::quick")), Some("ci"));
        assert_eq!(table.tier_of(&scenario("kills::slow_one")), Some("extended"));
        assert_eq!(table.tier_of(&scenario("more_kills::quick")), None);
        assert_eq!(table.tier_of(&Test { is_in_default_program: true, ..scenario("kills::quick") }), None);
    }

    #[test]
    fn tests_that_nothing_runs_and_stale_rules_are_found() {
        let tests = [scenario("kills::one"), Test { is_ignored: true, ..scenario("kills::speed") }];
        assert_eq!(problems("ci tests kills::\nscript tests kills::speed", &tests), "");
        assert!(problems("ci tests kills::", &tests).contains("kills::speed belongs to no tier"));
        assert!(problems("script tests kills::", &tests).contains("kills::one belongs to no tier"));
        assert!(problems("script tests kills::", &tests).contains("does not mention it"));
        assert!(problems("ci tests kills:: gone::", &tests[..1]).contains("gone::' selects no test"));
        assert!(
            problems("ci tests kills::\nfeature a,b kills:: gone::", &tests[..1])
                .starts_with(".ci/test-tiers: a feature's 'gone::'")
        );
        assert!(Table::parse("ci tests").is_err());
    }
}
