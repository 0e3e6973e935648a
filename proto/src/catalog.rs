//! Assembles a catalog from its separately exported parts.

use std::collections::HashSet;

use crate::v1::{Catalog, CatalogGroup};

impl Catalog {
    /// Adds groups without their positions in omitted topics, and none that has no other positions.
    pub fn add_groups(&mut self, groups: Vec<CatalogGroup>) {
        let omitted: HashSet<_> = self.omitted_topic_ids.iter().collect();
        for mut group in groups {
            group.positions.retain(|position| !omitted.contains(&position.topic_id));
            if !group.positions.is_empty() {
                self.groups.push(group);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::v1::GroupPosition;

    #[test]
    fn positions_in_omitted_topics_are_dropped() {
        let position = |id: &u8| GroupPosition { topic_id: vec![*id].into(), ..Default::default() };
        let group =
            |ids: &[u8]| CatalogGroup { positions: ids.iter().map(position).collect(), ..Default::default() };
        let mut catalog = Catalog { omitted_topic_ids: vec![vec![2].into()], ..Default::default() };
        catalog.add_groups(vec![group(&[1, 2]), group(&[2])]);
        assert_eq!(catalog.groups, [group(&[1])]);
    }
}
