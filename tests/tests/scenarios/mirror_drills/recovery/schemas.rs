//! Avro schemas that differ only in the name of their field, so that a record decodes with any of them and shows which
//! one was used.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use vltava_tests::fixtures::registry_cluster::{call, get, register, schema};

use super::site::Site;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Schema {
    pub id: u32,
    pub field: String,
}

impl Schema {
    /// The schema id, followed by the number as a zigzag varint.
    pub fn encode(&self, number: u32) -> Vec<u8> {
        let mut bytes = [&[0][..], &self.id.to_be_bytes()].concat();
        prost::encoding::encode_varint(u64::from(number) << 1, &mut bytes);
        bytes
    }

    /// What `consume` prints for the encoded number.
    pub fn to_json(&self, number: u32) -> String {
        json!({ &self.field: number }).to_string()
    }

    pub fn is_used_by(&self, json: &str) -> bool {
        json.contains(&format!("\"{}\"", self.field))
    }

    pub fn delete_permanently(&self, site: &Site, topic: &str) {
        let subject = format!("/subjects/{topic}-value");
        let found = call(&site.cluster, 1, "POST", &subject, &json!({"schema": schema(&self.field)})).body;
        for query in ["", "?permanent=true"] {
            let path = format!("{subject}/versions/{}{query}", found["version"]);
            let response = call(&site.cluster, 1, "DELETE", &path, &Value::Null);
            assert_eq!(response.status, 200, "{response:?}");
        }
    }
}

/// Every id that a producer has received from any cluster, including lost and deleted ones.
#[derive(Clone, Default)]
pub struct AssignedIds {
    fields: BTreeMap<u32, String>,
}

impl AssignedIds {
    pub fn register_new(&mut self, site: &Site, topic: &str) -> Schema {
        let field = format!("field{}", self.fields.len());
        let id = register(&site.cluster, 1, &format!("{topic}-value"), &field);
        eprintln!("  {}: {field} of {topic} has id {id}", site.name);
        if let Some(earlier) = self.fields.insert(id, field.clone()) {
            panic!("{} assigned id {id} to {field}, but it already stands for {earlier}", site.name);
        }
        Schema { id, field }
    }
}

/// Asserts that `action` changes none of the versions that producers and compatibility checks use.
#[track_caller]
pub fn assert_keeps_live_versions(site: &Site, action: impl FnOnce()) {
    let before = get(&site.cluster, 1, "/schemas");
    action();
    let after = get(&site.cluster, 1, "/schemas");
    assert!(before == after, "the live schema versions have changed from {before} to {after}");
}
