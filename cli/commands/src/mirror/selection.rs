//! The topics that a command applies to.

use std::collections::BTreeSet;

use clap::Args;
use vltava_proto::v1::{MirrorDescription, MirrorProblemKind, MirrorTopicEnds, MirrorTopicsRequest};

use crate::exit::{CliError, CliResult, Failure};

#[derive(Args, Debug)]
pub struct TopicArgs {
    /// The mirror
    pub name: String,
    /// Only this topic; can be repeated [default: all]
    #[arg(long = "topic", value_name = "TOPIC", value_delimiter = ',')]
    pub topics: Vec<String>,
    /// Show what would happen, and change nothing
    #[arg(long)]
    pub dry_run: bool,
}

impl TopicArgs {
    pub fn request<'a>(&self, topics: impl IntoIterator<Item = &'a String>) -> MirrorTopicsRequest {
        MirrorTopicsRequest {
            name: self.name.clone(),
            topics: topics
                .into_iter()
                .map(|name| MirrorTopicEnds { name: name.clone(), ..MirrorTopicEnds::default() })
                .collect(),
            dry_run: self.dry_run,
            ..MirrorTopicsRequest::default()
        }
    }

    /// The topics of a cutover; never empty. A scheduled topic and its target always move together.
    pub fn for_cutover(&self, mirror: &MirrorDescription) -> CliResult<BTreeSet<String>> {
        check_known(mirror, &self.topics)?;
        let all: BTreeSet<String> = mirror.topics.iter().map(|topic| topic.name.clone()).collect();
        if self.topics.is_empty() {
            return match mirror.hidden_topics {
                0 if all.is_empty() => Err(CliError::failed(format!("mirror {} has no topics", self.name))),
                0 => Ok(all),
                hidden => Err(CliError::failed(format!(
                    "you may not describe {hidden} of the mirror's topics: get that permission, or use --topic"
                ))),
            };
        }
        let mut names: BTreeSet<String> = self.topics.iter().cloned().collect();
        while let Some(scheduled) = mirror.topics.iter().find(|topic| {
            all.contains(&topic.deliver_to)
                && names.contains(&topic.name) != names.contains(&topic.deliver_to)
        }) {
            names.extend([scheduled.name.clone(), scheduled.deliver_to.clone()]);
        }
        Ok(names)
    }
}

pub fn check_known(mirror: &MirrorDescription, names: &[String]) -> CliResult {
    match names.iter().find(|name| !mirror.topics.iter().any(|topic| topic.name == **name)) {
        Some(name) => Err(CliError::new(
            Failure::NotFound,
            format!("the mirror has no topic {name:?}: see `vltava mirror status`"),
        )),
        None => Ok(()),
    }
}

/// Why selected topics of the source are missing here, or lack their configs.
pub fn uncopied_topics(mirror: &MirrorDescription) -> Vec<String> {
    let problems =
        mirror.problems.iter().filter(|it| it.kind() == MirrorProblemKind::NotCopied && !it.topic.is_empty());
    problems.map(|problem| format!("topic {} is not copied: {}", problem.topic, problem.cause)).collect()
}

#[cfg(test)]
mod tests {
    use vltava_proto::v1::MirrorTopicStatus;

    use super::*;

    #[test]
    fn a_chain_of_scheduled_topics_moves_together() {
        let topics = [("a", "b"), ("b", "c"), ("c", ""), ("d", "")].map(|(name, target)| MirrorTopicStatus {
            name: name.into(),
            deliver_to: target.into(),
            ..MirrorTopicStatus::default()
        });
        let mirror = MirrorDescription { topics: topics.into(), ..MirrorDescription::default() };
        let select = |topic: &str| {
            let args = TopicArgs { name: "m".into(), topics: vec![topic.into()], dry_run: false };
            args.for_cutover(&mirror).map(String::from_iter).ok()
        };
        assert_eq!(
            ["a", "c", "d", "e"].map(select),
            [Some("abc".into()), Some("abc".into()), Some("d".into()), None]
        );
    }
}
