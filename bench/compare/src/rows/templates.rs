//! The columns and defaults that several rows of the catalog share.

use super::{Column, LoadFn, Row, WarmUp};

const UNSYNCED: &[Column] = &[Column::KAFKA, Column::VLTAVA_UNSYNCED];
pub const AS_RELEASED: &[Column] = &[Column::KAFKA, Column::VLTAVA];
pub const BOTH_SYNCED: &[Column] = &[Column::KAFKA_SYNCED, Column::VLTAVA];
pub const VLTAVA_ALONE: &[Column] = &[Column::VLTAVA];
pub const SYNCED_OR_NOT: &[Column] = &[Column::KAFKA, Column::VLTAVA_UNSYNCED, Column::VLTAVA];
pub const SYNCED_TOO: &[Column] = &[Column::KAFKA, Column::KAFKA_SYNCED, Column::VLTAVA];

pub const COPIERS: &[Column] = &[Column::MIRROR_MAKER, Column::VLTAVA];

pub const fn one_node(take: LoadFn) -> Row {
    Row {
        id: "",
        about: "",
        nodes: 1,
        columns: UNSYNCED,
        figures: &[],
        settings: &[],
        warm_up: WarmUp::Load,
        take,
    }
}

pub const fn three_nodes(take: LoadFn) -> Row {
    Row { nodes: 3, columns: AS_RELEASED, ..one_node(take) }
}

/// Vltava alone, with new nodes for each load.
pub const fn new_nodes(nodes: usize, take: LoadFn) -> Row {
    Row { nodes, columns: VLTAVA_ALONE, warm_up: WarmUp::NewCluster, ..one_node(take) }
}
