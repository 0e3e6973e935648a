//! Which of a primary's topics are stopped for a reversal.

use std::collections::BTreeMap;
use std::sync::Arc;

use vltava_metadata::TopicImage;
use vltava_mirror::cutover::stops::StopPurpose;
use vltava_model::Refusal;
use vltava_proto::v1::{MirrorState, MirrorTopicsRequest, MirrorTransition, MirroredTopicRecord};

use crate::mirror_control::source::Lineage;
use crate::mirror_control::view::{MirrorView, blocked, id_bytes};

pub struct Demotion {
    pub topics: Vec<Arc<TopicImage>>,
    /// The stops of the topics that are still writable, by name.
    pub attachments: BTreeMap<String, MirrorTransition>,
    /// Take over the stops that an undo has claimed.
    pub claims: Vec<MirrorTransition>,
}

/// Makes a writable topic a stopped topic of the mirror. `copy` is its counterpart in the other cluster.
pub fn attachment(topic: &TopicImage, copy: &MirroredTopicRecord) -> MirrorTransition {
    MirrorTransition {
        topic_id: id_bytes(topic.id),
        state: MirrorState::Stopped.into(),
        reason: StopPurpose::Switch.reason().to_owned(),
        attach: true,
        source_topic_id: copy.topic_id.clone(),
        ..MirrorTransition::default()
    }
}

/// `lineages` are the other cluster's.
pub fn plan(
    view: &MirrorView,
    request: &MirrorTopicsRequest,
    lineages: &BTreeMap<String, Lineage>,
) -> Result<Demotion, Refusal> {
    let mut topics = Vec::new();
    let mut attachments = BTreeMap::new();
    let mut claims = Vec::new();
    for name in request.topics.iter().map(|topic| &topic.name) {
        let topic = view.image.topic_named(name).ok_or_else(|| Refusal::unknown_topic(name))?;
        let copy = lineages.get(name).filter(|it| it.record.source_topic_id == id_bytes(topic.id));
        let copy =
            copy.ok_or_else(|| blocked(format!("the other cluster does not mirror topic {name} from here")))?;
        if !view.image.mirrors().is_read_only(topic.id) {
            // If the reversal is undone, the schema registry must still know that it may lack ids.
            let failover = view.image.mirrors().topic(topic.id).is_some_and(|record| record.is_failover);
            attachments
                .insert(name.clone(), MirrorTransition { failover, ..attachment(topic, &copy.record) });
        } else if let Some(stopped) = view.topics.get(name.as_str()).filter(|topic| topic.record.is_demoted) {
            claims.extend(StopPurpose::Switch.claim(&stopped.record.to_record()));
        } else {
            return Err(blocked(format!(
                "topic {name} is itself mirrored, so this cluster is not its primary"
            )));
        }
        topics.push(topic.clone());
    }
    Ok(Demotion { topics, attachments, claims })
}

#[cfg(test)]
mod tests {
    use vltava_model::MirrorState::{Following, Promoted, Stopped};

    use super::*;
    use crate::mirror_control::decide::testing::*;

    fn demote(local: Local) -> Result<Demotion, Refusal> {
        plan(&local.view(), &request(&["orders"]), &copied_from_here("orders", Following, &[]))
    }

    #[test]
    fn only_the_primary_of_the_other_clusters_copy_is_stopped() {
        let primary = || Local::mirroring(&[".*"]).ordinary("orders");
        let stop = &demote(primary()).unwrap().attachments["orders"];
        assert_eq!(
            (stop.attach, stop.failover, &stop.source_topic_id),
            (true, false, &source_id("orders").to_wire())
        );

        assert_refused(demote(Local::mirroring(&[".*"])), "does not exist");
        assert_refused(demote(Local::mirroring(&[".*"]).copy("orders", Following)), "is itself mirrored");
        let mut other = copied_from_here("orders", Following, &[]);
        other.get_mut("orders").unwrap().record.source_topic_id = local_id("earlier").to_wire();
        assert_refused(
            plan(&primary().view(), &request(&["orders"]), &other),
            "does not mirror topic orders from here",
        );
    }

    #[test]
    fn a_stop_remembers_an_earlier_failover() {
        let failed_over = Local::mirroring(&[".*"]).copy_with("orders", Promoted, |it| it.is_failover = true);
        assert!(demote(failed_over).unwrap().attachments["orders"].failover);
    }

    #[test]
    fn a_repeated_demotion_changes_only_a_stop_that_an_undo_has_claimed() {
        for (purpose, claims) in [(StopPurpose::Switch, 0), (StopPurpose::Undo, 1)] {
            let stopped = Local::mirroring(&[".*"]).copy_with("orders", Stopped, |topic| {
                topic.is_demoted = true;
                topic.reason = purpose.reason().to_owned();
            });
            let demotion = demote(stopped).unwrap();
            assert_eq!((demotion.attachments.len(), demotion.claims.len()), (0, claims));
        }
    }
}
