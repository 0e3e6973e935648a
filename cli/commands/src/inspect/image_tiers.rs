//! The remote store and the tiered partitions in `vltava inspect image`.

use serde::Serialize;
use vltava_metadata::Image;
use vltava_model::tier::{TierAdoption, TierProgress};

use crate::output::{Rows, or_dash};
use crate::text::one_line;

#[derive(Serialize)]
pub struct TiersView {
    remote_store: Option<Store>,
    tiered_partitions: Vec<Tier>,
}

#[derive(Serialize)]
struct Store {
    store_id: String,
    url: String,
}

#[derive(Serialize)]
struct Tier {
    topic: String,
    topic_id: String,
    partition: u32,
    manifest: u64,
    leader_epoch: u32,
    log_start_offset: u64,
    end_offset: u64,
    last_segment: String,
    adoption: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    lost_below: Option<u64>,
}

impl From<&Image> for TiersView {
    fn from(image: &Image) -> Self {
        let tiers = image.stored_partitions().filter_map(|(id, _)| {
            let progress = image.tiers().progress(id).filter(|it| *it != TierProgress::default());
            let TierProgress { manifest, adoption } = progress?;
            Some(Tier {
                topic: image.stored_topic(id.topic)?.name.to_string(),
                topic_id: id.topic.to_string(),
                partition: id.partition.get(),
                manifest: manifest.number,
                leader_epoch: manifest.leader_epoch.get(),
                log_start_offset: manifest.log_start.get(),
                end_offset: manifest.end.get(),
                last_segment: format!("{:016x}", manifest.last_segment),
                adoption: adoption.map(adoption_text),
                lost_below: Some(image.tiers().lost_below(id).get()).filter(|offset| *offset > 0),
            })
        });
        let store = image.tiers().store();
        Self {
            remote_store: store.map(|it| Store { store_id: it.id.to_string(), url: it.url.to_string() }),
            tiered_partitions: tiers.collect(),
        }
    }
}

fn adoption_text(adoption: TierAdoption) -> String {
    match adoption {
        TierAdoption::Continue => "the local log continues the manifest".to_owned(),
        TierAdoption::ResumeAtEnd { log_end_max } => {
            format!("a local log that ends by offset {log_end_max} restarts at the manifest's end")
        }
        TierAdoption::Supersede { from } => format!("the local log replaces the store from offset {from}"),
    }
}

impl TiersView {
    pub fn text(&self) -> String {
        let Some(store) = &self.remote_store else { return String::new() };
        let heading = format!("\nRemote store: {}  Recorded at: {}\n", store.store_id, one_line(&store.url));
        if self.tiered_partitions.is_empty() {
            return heading;
        }
        let mut rows =
            Rows::new(&["tiered topic", "id", "partition", "manifest", "epoch", "start", "end", "adoption"]);
        for tier in &self.tiered_partitions {
            rows.add([
                tier.topic.clone(),
                tier.topic_id.clone(),
                tier.partition.to_string(),
                tier.manifest.to_string(),
                tier.leader_epoch.to_string(),
                tier.log_start_offset.to_string(),
                tier.end_offset.to_string(),
                or_dash(tier.adoption.as_ref()),
            ]);
        }
        format!("{heading}\n{}", rows.render())
    }
}
