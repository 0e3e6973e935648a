//! The fields and parameters that change a result.

use vltava_registry::{Config, Subject};

use super::*;

fn pii(path: &str) -> Value {
    json!([{ "schemaEntity": { "entityPath": path, "entityType": "sr_field" }, "tags": ["PII"] }])
}

#[tokio::test]
async fn tags_are_added_and_propagated_and_never_dropped_silently() {
    let client = Client::new();
    client.register("s", record(&["ssn"])).await.ok();
    let tagging = with(record(&["ssn"]), json!({ "schemaTagsToAdd": pii("Item.ssn") }));
    let evolved = |names: &[&str]| with(record(names), json!({ "propagateSchemaTags": true }));
    for (id, body) in [(2, tagging), (3, evolved(&["ssn", "age?"]))] {
        for _retry in 0..2 {
            assert_eq!(client.register("s", body.clone()).await.ok()["id"], id);
        }
        assert_eq!(
            client.get(&format!("/schemas/ids/{id}?findTags=PII")).await.ok()["schemaTags"],
            pii("Item.ssn")
        );
    }
    assert!(client.register("s", evolved(&["renamed?"])).await.fails(42201).contains("schemaTagsToRemove"));
    client
        .register("s", with(evolved(&["renamed?"]), json!({ "schemaTagsToRemove": pii("Item.ssn") })))
        .await
        .ok();
    client.register("s", json!({ "schemaTagsToAdd": pii("Item.typo") })).await.fails(42201);
}

#[tokio::test]
async fn another_registrys_validate_fields_is_enforced_once_it_is_set_again() {
    let client = Client::new();
    let reserving = |names: &str| {
        with(record(&["a"]), json!({ "metadata": { "properties": { "confluent:reserved": names } } }))
    };
    let unenforced = Config { validate_fields: Some(true), ..Config::default() };
    let mut registry = client.store.leader.lock().await;
    for record in registry.update_config(&Subject::new(""), unenforced).unwrap() {
        registry.apply(&record.key, record.value.as_deref()).unwrap();
    }
    drop(registry);
    client.put("/config", json!({ "compatibility": "NONE" })).await.ok();
    client.register("old", reserving("a")).await.ok();

    client.put("/config", json!({ "validateFields": true })).await.ok();
    assert_eq!(
        client.put("/config", json!({})).await.ok(),
        json!({ "compatibility": "NONE", "validateFields": true })
    );
    assert!(client.register("s", reserving("b, a")).await.fails(409).contains("reserved field a"));
    client.register("s", reserving("b")).await.ok();
    client.register("s", record(&["b"])).await.fails(409);
    assert!(client.register("s", reserving("c")).await.fails(409).contains("b removed"));
}

#[tokio::test]
async fn lists_apply_their_filters() {
    let client = Client::new();
    client.register(":.eu:s", record(&[])).await.ok();
    client.register("s", with(record(&[]), json!({ "ruleSet": {} }))).await.ok();
    client
        .register("s", json!({ "ruleSet": { "domainRules": [{ "name": "r", "type": "CEL" }] } }))
        .await
        .ok();
    assert_eq!(client.post("/subjects/s", record(&[])).await.ok()["version"], 2);
    client.put("/config/other", json!({ "alias": "s" })).await.ok();
    assert_eq!(client.get("/contexts?contextPrefix=.e").await.ok(), json!([".eu"]));
    assert_eq!(client.get("/schemas?ruleType=CEL").await.ok()[0]["version"], 2);
    assert_eq!(
        client.get("/schemas?subjectPrefix=o&aliases=true").await.ok()[1]["aliases"],
        json!(["other"])
    );
    assert_eq!(client.get("/schemas?resourceType=topic").await.ok(), json!([]));
    client.delete("/subjects/s/versions/1").await.ok();
    assert_eq!(client.get("/subjects/s/versions?deletedAsNegative=true").await.ok(), json!([-1, 2]));
}

#[tokio::test]
async fn modes_are_removed_recursively_or_by_null() {
    let client = Client::new();
    for url in ["/mode/s", "/mode/:.eu:s"] {
        client.put(url, json!({ "mode": "READONLY" })).await.ok();
    }
    client.delete("/mode?recursive=true").await.ok();
    client.get("/mode/s").await.fails(40409);
    client.put("/mode/:.eu:s", json!({ "mod": "READONLY" })).await.fails(42204);
    client.get("/mode/:.eu:s").await.ok();
    client.put("/mode/:.eu:s", json!({ "mode": null })).await.ok();
    client.get("/mode/:.eu:s").await.fails(40409);
}

#[tokio::test]
async fn what_is_not_implemented_is_refused() {
    let client = Client::new();
    client.post("/subjects/s/versions?format=logical", record(&[])).await.fails(422);
    client.register("s", with(record(&[]), json!({ "draftReferences": [] }))).await.fails(42201);
    client.put("/config/s", json!({ "aliasForDeks": "t" })).await.fails(42203);
    assert!(client.get("/dek-registry/v1/keks/k").await.fails(404).contains("encryption"));
    assert_eq!(client.store.writes.load(Ordering::Relaxed), 0);
}

#[tokio::test]
async fn propagation_finds_a_version_from_before_the_tagged_field() {
    let client = Client::new();
    let old = with(record(&[]), json!({ "propagateSchemaTags": true }));
    client.register("s", old.clone()).await.ok();
    client.register("s", with(record(&["ssn?"]), json!({ "schemaTagsToAdd": pii("Item.ssn") }))).await.ok();
    assert_eq!(client.register("s", old).await.ok()["id"], 1);
}

#[tokio::test]
async fn a_repeated_removal_keeps_the_tags_of_a_renumbered_branch() {
    let union = |titles: &[&str]| {
        let branches = titles.iter().map(
            |title| json!({ "type": "object", "title": title, "properties": { "id": { "type": "string" } } }),
        );
        json!({ "schemaType": "JSON", "schema": json!({ "oneOf": Vec::from_iter(branches) }).to_string() })
    };
    let first = pii("oneof.0.object.id");
    let additions = json!({ "schemaTagsToAdd": [first[0], pii("oneof.1.object.id")[0]] });
    let removal = json!({ "propagateSchemaTags": true, "schemaTagsToRemove": first });
    for normalize in [false, true] {
        let client = Client::new();
        client.put("/config", json!({ "compatibility": "NONE", "normalize": normalize })).await.ok();
        client.register("s", with(union(&["a", "b", "c"]), additions.clone())).await.ok();
        let request = with(union(&["b", "c"]), removal.clone());
        for _retry in 0..2 {
            assert_eq!(client.register("s", request.clone()).await.ok()["id"], 2);
        }
        client.delete("/subjects/s/versions/1").await.ok();
        assert_eq!(client.register("s", request).await.ok()["id"], 2);
        assert_eq!(client.get("/schemas/ids/2?findTags=PII").await.ok()["schemaTags"], first);
        assert_eq!(client.register("s", removal.clone()).await.ok()["id"], 3);
    }
}
